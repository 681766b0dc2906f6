//! Parses the YAML dialect of Docker's clients, whose parser (go-yaml) descends from libyaml.
//!
//! `libyaml-safer` does the parsing. It refuses two forms that go-yaml reads, and panics on two
//! others. [`mask`] hides these behind placeholders, one for one so that positions stay correct.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::Cursor;

use libyaml_safer::{self as libyaml, Encoding, EventData, Mark};
use saphyr_parser::{Event, Marker, ScalarStyle, ScanError, Span, Tag};

// The placeholders are noncharacters, which Unicode reserves for a program's internal use.
/// The backslash of `\'`, which is an escape sequence only in go-yaml.
const BACKSLASH: char = '\u{fdd0}';
/// The colon in `[remote:, b]`, which is part of the string in go-yaml.
const COLON: char = '\u{fdd1}';
/// A `!` before a comma in the same word. The library panics if that is a tag.
const BANG: char = '\u{fdd2}';
/// Ends the last line, because the library panics at the end of input inside a scalar. Unlike
/// other line breaks it is not normalized, so it can be removed from a block scalar again.
const LAST_BREAK: char = '\u{2028}';

/// The prefix that `!!` stands for.
const CORE_SCHEMA: &str = "tag:yaml.org,2002:";

/// The events of a file, in the same form as those of the YAML 1.2 parser.
pub(crate) struct Events {
    parser: libyaml::Parser<Cursor<String>>,
    /// Length of the parser's input, in bytes.
    length: u64,
    /// The number of each anchor, from 1. A redefined anchor keeps its number.
    anchors: HashMap<String, usize>,
    /// For each open collection, whether it is a map.
    open: Vec<bool>,
}

impl Events {
    /// `None` if the text may itself contain a placeholder, literally or escaped.
    pub(crate) fn new(text: &str) -> Option<Self> {
        let lower = text.to_ascii_lowercase();
        let is_escaped = lower.contains("\\ufdd") || lower.contains("\\u0000fdd");
        if is_escaped || text.contains([BACKSLASH, COLON, BANG]) {
            return None;
        }
        let masked = mask(text);
        let length = masked.len() as u64;
        let mut parser = libyaml::Parser::new();
        parser.set_encoding(Encoding::Utf8);
        parser.set_input(Cursor::new(masked));
        Some(Self {
            parser,
            length,
            anchors: HashMap::new(),
            open: Vec::new(),
        })
    }

    fn define(&mut self, anchor: Option<String>) -> usize {
        let next = self.anchors.len() + 1;
        anchor.map_or(0, |name| *self.anchors.entry(name).or_insert(next))
    }

    fn convert(&mut self, event: libyaml::Event) -> Result<Event<'static>, &'static str> {
        let tagged = |tag: Option<String>| tag.map(|tag| Cow::Owned(split_tag(&tag)));
        Ok(match event.data {
            EventData::StreamStart { .. } => Event::StreamStart,
            EventData::StreamEnd => Event::StreamEnd,
            EventData::DocumentStart { implicit, .. } => Event::DocumentStart(!implicit),
            EventData::DocumentEnd { .. } => Event::DocumentEnd,
            EventData::Alias { anchor } => {
                Event::Alias(*self.anchors.get(&anchor).ok_or("found unknown anchor")?)
            }
            EventData::Scalar {
                anchor,
                tag,
                mut value,
                style,
                ..
            } => {
                if event.end_mark.index == self.length && value.ends_with(LAST_BREAK) {
                    value.pop();
                }
                let text = unmask(&value, style).into();
                let style = match style == libyaml::ScalarStyle::Plain {
                    true => self.check_plain(&value).map(|()| ScalarStyle::Plain)?,
                    // The other styles all mean the same: a string.
                    false => ScalarStyle::DoubleQuoted,
                };
                Event::Scalar(text, style, self.define(anchor), tagged(tag))
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                self.open.push(false);
                Event::SequenceStart(self.define(anchor), tagged(tag))
            }
            EventData::MappingStart { anchor, tag, .. } => {
                self.open.push(true);
                Event::MappingStart(self.define(anchor), tagged(tag))
            }
            EventData::SequenceEnd => {
                self.open.pop();
                Event::SequenceEnd
            }
            EventData::MappingEnd => {
                self.open.pop();
                Event::MappingEnd
            }
        })
    }

    /// Fails if a placeholder has hidden syntax: a tag, or the colon after a key as in `{a:, b:}`.
    fn check_plain(&self, masked: &str) -> Result<(), &'static str> {
        if masked.starts_with(BANG) {
            Err("a space is missing after the tag")
        } else if masked.ends_with(COLON) && self.open.last() == Some(&true) {
            Err("a space is missing after the colon")
        } else {
            Ok(())
        }
    }
}

impl Iterator for Events {
    type Item = Result<(Event<'static>, Span), ScanError>;

    fn next(&mut self) -> Option<Self::Item> {
        let parsed = self.parser.next()?.map_err(|error| syntax_error(&error));
        Some(parsed.and_then(|event| {
            let start = marker(event.start_mark);
            let event = self.convert(event);
            let event = event.map_err(|problem| ScanError::new_str(start, problem))?;
            Ok((event, Span::empty(start)))
        }))
    }
}

fn mask(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    for word in text.split_inclusive([' ', '\t', '\r', '\n']) {
        let last_comma = word.rfind(',').unwrap_or(0);
        let mut escapes_next = false;
        for (at, c) in word.char_indices() {
            escapes_next = c == '\\' && !escapes_next;
            masked.push(match (c, word.as_bytes().get(at + 1)) {
                ('\\', Some(b'\'')) if escapes_next => BACKSLASH,
                (':', Some(b',' | b']')) => COLON,
                // libyaml would take the rest of `&app:v1` for the value. This way it fails.
                (':', Some(b'!'..)) if word.starts_with('&') => COLON,
                ('!', _) if at < last_comma => BANG,
                _ => c,
            });
        }
    }
    if !masked.ends_with('\n') {
        masked.push(LAST_BREAK);
    }
    masked
}

fn unmask(masked: &str, style: libyaml::ScalarStyle) -> String {
    let original = |c| match c {
        BACKSLASH => (style != libyaml::ScalarStyle::DoubleQuoted).then_some('\\'),
        COLON => Some(':'),
        BANG => Some('!'),
        _ => Some(c),
    };
    masked.chars().filter_map(original).collect()
}

fn split_tag(tag: &str) -> Tag {
    let handle = [CORE_SCHEMA, "!"]
        .into_iter()
        .find(|handle| tag.starts_with(handle));
    let (handle, suffix) = tag.split_at(handle.map_or(0, str::len));
    Tag {
        handle: handle.to_owned(),
        suffix: suffix.to_owned(),
    }
}

fn marker(mark: Mark) -> Marker {
    Marker::new(
        mark.index as usize,
        mark.line as usize + 1,
        mark.column as usize,
    )
}

/// Also names the line on which the construct began, such as a quote that is never closed.
fn syntax_error(error: &libyaml::Error) -> ScanError {
    let at = error.problem_mark().unwrap_or_default();
    let context = match error.context().zip(error.context_mark()) {
        Some((context, start)) if start.line != at.line => {
            format!(" {context} that begins in line {}", start.line + 1)
        }
        Some(_) | None => String::new(),
    };
    ScanError::new(marker(at), format!("{}{context}", error.problem()))
}
