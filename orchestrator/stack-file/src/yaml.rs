//! Parses YAML files into trees. Size, memory and depth are limited, because a file may come from
//! anywhere.
//!
//! A file is parsed in Docker's dialect ([`libyaml`]), and as YAML 1.2 if that fails. Neither
//! includes the other: only Docker allows a closing `]` below its key, and only YAML 1.2 allows
//! `[:80]` or a dot in the name of an anchor.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::{DecoderResult, Encoding, UTF_8};
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};

use super::tree::{Diagnostic, Map, Merging, Node, Place, Value};
use super::{libyaml, scalar, tree};

/// Limit for the bytes of a file.
pub const MAX_BYTES: usize = 2 << 20;
/// Limit for the bytes of its values in memory, including those that aliases repeat: a few lines
/// can expand to terabytes.
const MAX_MEMORY: usize = 32 << 20;
/// How deep lists and maps may be nested.
const MAX_DEPTH: usize = 64;

const TOO_DEEP: &str = "lists and mappings are nested too deeply";

/// The first document of a file, and warnings about parts that are ignored.
type Loaded = (Node, Vec<Diagnostic>);
/// One step of either parser.
type Parsed<'a> = Result<(Event<'a>, Span), ScanError>;

/// Parses a file.
pub(crate) fn load(name: &str, bytes: &[u8]) -> Result<Loaded, Diagnostic> {
    let file = name.into();
    let text = text(&file, bytes)?;
    check_characters(&file, &text)?;
    let mut standard = Loader::new(&file, &text, Parser::new_from_str(&text));
    let Some(events) = libyaml::Events::new(&text) else {
        return standard.document();
    };
    let mut docker = Loader::new(&file, &text, events);
    docker.document().or_else(|first| {
        // The parser that got further is the one that knows the file's dialect.
        standard.document().map_err(|second| {
            let is_further =
                standard.events > docker.events && second.place.line >= first.place.line;
            if is_further { second } else { first }
        })
    })
}

/// Fails if the text has a character that YAML does not allow.
fn check_characters(file: &Arc<str>, text: &str) -> Result<(), Diagnostic> {
    let is_wrong = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{85}');
    match text.char_indices().find(|(_, c)| is_wrong(*c)) {
        None => Ok(()),
        Some((index, c)) => {
            let words = format!("character U+{:04X} is not allowed in YAML", u32::from(c));
            Err(fault_after(file, &text.as_bytes()[..index], &words))
        }
    }
}

/// Decodes a file. UTF-16 must begin with a byte-order mark, which PowerShell writes. If the file
/// has no line feed, carriage returns end its lines.
pub(crate) fn text(file: &Arc<str>, bytes: &[u8]) -> Result<String, Diagnostic> {
    if bytes.len() > MAX_BYTES {
        let words = format!("the file is larger than {} MiB", MAX_BYTES >> 20);
        return Err(fault_after(file, &[], &words));
    }
    if let [0, _, ..] | [_, 0, ..] = bytes {
        let words = "invalid UTF-8 (UTF-16?): save the file as UTF-8";
        return Err(fault_after(file, &[], words));
    }
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let room = decoder.max_utf8_buffer_length(bytes.len());
    let mut text = String::with_capacity(room.unwrap_or_default());
    let (outcome, _) =
        decoder.decode_to_string_without_replacement(&bytes[mark..], &mut text, true);
    if outcome != DecoderResult::InputEmpty {
        let name = if encoding == UTF_8 { "UTF-8" } else { "UTF-16" };
        let words = format!("invalid {name}: save the file as UTF-8");
        return Err(fault_after(file, text.as_bytes(), &words));
    }
    Ok(match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    })
}

/// An error about what follows the bytes `before` in a file.
fn fault_after(file: &Arc<str>, before: &[u8], words: &str) -> Diagnostic {
    let line_start = before.iter().rposition(|byte| *byte == b'\n');
    let in_line = &before[line_start.map_or(0, |index| index + 1)..];
    let place = Place {
        file: Arc::clone(file),
        line: before.iter().filter(|byte| **byte == b'\n').count() + 1,
        column: String::from_utf8_lossy(in_line).chars().count() + 1,
    };
    Node::null(place).fault(words)
}

struct Loader<'a, P> {
    file: Arc<str>,
    text: &'a str,
    parser: P,
    /// The number of events read so far.
    events: usize,
    warnings: Vec<Diagnostic>,
    /// The values that aliases can repeat, by the parser's numbers.
    anchors: BTreeMap<usize, Node>,
    /// Bytes that all values need so far, including those that aliases repeat.
    memory: usize,
}

/// The meaning of a value's tag.
enum Tagged {
    /// How it is merged.
    Merging(Merging),
    /// The value is text, even if it looks like a number.
    Text,
    /// The value is text in base 64.
    Binary,
    /// The type follows from the value's form.
    Nothing,
}

impl<'a, 'e, P: Iterator<Item = Parsed<'e>>> Loader<'a, P> {
    fn new(file: &Arc<str>, text: &'a str, parser: P) -> Self {
        Self {
            file: Arc::clone(file),
            text,
            parser,
            events: 0,
            warnings: Vec::new(),
            anchors: BTreeMap::new(),
            memory: 0,
        }
    }

    fn place(&self, span: Span) -> Place {
        Place {
            file: Arc::clone(&self.file),
            line: span.start.line().max(1),
            column: span.start.col() + 1,
        }
    }

    fn fault(&self, span: Span, words: impl Into<String>) -> Diagnostic {
        Node::null(self.place(span)).fault(words)
    }

    /// An error about a character that looks like a space but is not one in YAML, if it explains an
    /// error in this line. Text from web pages may have some, and they are invisible. It is in this
    /// line or the one before it, or earlier between a key and its value, which then both became a
    /// text that goes on for some lines.
    fn odd_space(&self, line: usize) -> Option<Diagnostic> {
        let near = line.saturating_sub(2);
        let lines: Vec<&str> = self.text.lines().take(line).collect();
        let lines = lines.into_iter().enumerate().rev();
        let mut explained = lines.filter_map(|(index, text)| {
            let is_near = |before: &str| index >= near || ends_a_key(before);
            let mut odd = text.char_indices().filter(|(_, c)| tree::is_odd_space(*c));
            let (at, c) = odd.find(|(at, _)| is_near(&text[..*at]))?;
            let place = Place {
                file: Arc::clone(&self.file),
                line: index + 1,
                column: text[..at].chars().count() + 1,
            };
            Some(Node::null(place).fault(tree::odd_space(c)))
        });
        explained.next()
    }

    /// Fails if a text in the place of a map begins with a key, a colon and a character that only
    /// looks like a space.
    fn check_no_key(&self, node: &Node, span: Span) -> Result<(), Diagnostic> {
        let Value::Text { text, plain: true } = &node.value else {
            return Ok(());
        };
        match text.char_indices().find(|(_, c)| tree::is_odd_space(*c)) {
            Some((at, _)) if ends_a_key(&text[..at]) => {
                let odd = self.odd_space(span.start.line());
                Err(odd.unwrap_or_else(|| self.fault(span, "a space is missing after the colon")))
            }
            _ => Ok(()),
        }
    }

    fn next(&mut self) -> Result<(Event<'e>, Span), Diagnostic> {
        self.events += 1;
        match self.parser.next() {
            Some(Ok(next)) => Ok(next),
            Some(Err(error)) => {
                let span = Span::empty(*error.marker());
                let line = self.text.lines().nth(span.start.line().saturating_sub(1));
                let fault = match line.and_then(|line| line.chars().nth(span.start.col())) {
                    Some('\t') => {
                        self.fault(span, "tabs cannot be used for indentation: use spaces")
                    }
                    _ => self.fault(span, format!("invalid YAML: {}", error.info())),
                };
                Err(self.odd_space(fault.place.line).unwrap_or(fault))
            }
            None => Ok((Event::StreamEnd, Span::default())),
        }
    }

    fn document(&mut self) -> Result<Loaded, Diagnostic> {
        let mut root = None;
        loop {
            let (event, span) = self.next()?;
            match event {
                Event::StreamEnd => break,
                Event::Nothing
                | Event::StreamStart
                | Event::DocumentStart(_)
                | Event::DocumentEnd => {}
                begun @ (Event::Alias(_)
                | Event::Scalar(..)
                | Event::SequenceStart(..)
                | Event::SequenceEnd
                | Event::MappingStart(..)
                | Event::MappingEnd) => {
                    if root.is_some() {
                        if let Event::Scalar(text, ..) = &begun
                            && scalar::plain(text) == Value::Null
                        {
                            continue;
                        }
                        let words = "only the first document is read: use one file for each";
                        self.warnings.push(self.fault(span, words));
                        break;
                    }
                    let node = self.node(begun, span, 0)?;
                    self.check_no_key(&node, span)?;
                    root = Some(node);
                }
            }
        }
        let empty = || Node::null(self.place(Span::default()));
        Ok((
            root.unwrap_or_else(empty),
            std::mem::take(&mut self.warnings),
        ))
    }

    /// Reads the value that begins with an event.
    fn node(&mut self, begun: Event<'e>, span: Span, depth: usize) -> Result<Node, Diagnostic> {
        if depth > MAX_DEPTH {
            return Err(self.fault(span, TOO_DEEP));
        }
        let place = self.place(span);
        let (value, anchor, tag) = match begun {
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor);
                let known = known.ok_or_else(|| self.fault(span, "this alias refers to itself"))?;
                if depth + height(known) > MAX_DEPTH {
                    return Err(self.fault(span, TOO_DEEP));
                }
                let node = Node::new(place, known.value.clone());
                self.count(memory(&node), span)?;
                return Ok(node);
            }
            Event::Scalar(text, style, anchor, tag) => {
                let tag = self.tagged(tag.as_deref(), span);
                let decoded = matches!(tag, Tagged::Binary).then(|| from_base64(&text));
                let text = decoded.flatten().map_or(text, Cow::Owned);
                if text.contains('\0') {
                    return Err(self.fault(span, "the character U+0000 is not allowed"));
                }
                let is_plain =
                    style == ScalarStyle::Plain && !matches!(tag, Tagged::Text | Tagged::Binary);
                let value = match is_plain {
                    true => scalar::plain(&text),
                    false => scalar::quoted(text),
                };
                (value, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let tag = self.tagged(tag.as_deref(), span);
                (Value::List(self.list(depth)?), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => {
                let tag = self.tagged(tag.as_deref(), span);
                (Value::Map(self.map(depth)?), anchor, tag)
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::SequenceEnd
            | Event::MappingEnd => return Err(self.fault(span, "a value is missing here")),
        };
        let mut node = Node::new(place, value);
        self.count(own_memory(&node), span)?;
        if anchor > 0 {
            self.count(memory(&node), span)?;
            self.anchors.insert(anchor, node.clone());
        }
        if let Tagged::Merging(merging) = tag {
            node.merging = merging;
        }
        Ok(node)
    }

    fn tagged(&mut self, tag: Option<&Tag>, span: Span) -> Tagged {
        let Some(tag) = tag else {
            return Tagged::Nothing;
        };
        match (tag.handle.as_str(), tag.suffix.as_str()) {
            ("!", "reset") => Tagged::Merging(Merging::Remove),
            ("!", "override") => Tagged::Merging(Merging::Replace),
            ("" | "!", "" | "!") => Tagged::Text,
            (_, "str") if tag.is_yaml_core_schema() => Tagged::Text,
            (_, "binary") if tag.is_yaml_core_schema() => Tagged::Binary,
            _ if tag.is_yaml_core_schema() => Tagged::Nothing,
            _ => {
                // The tag is not shown, because it may be an unquoted password.
                let words = "unknown tag is ignored: use !reset or !override, or quote a value \
                             that begins with \"!\"";
                self.warnings.push(self.fault(span, words));
                Tagged::Text
            }
        }
    }

    fn count(&mut self, more: usize, span: Span) -> Result<(), Diagnostic> {
        self.memory = self.memory.saturating_add(more);
        if self.memory > MAX_MEMORY {
            let words = "the file expands to too much data: check for nested aliases";
            return Err(Diagnostic {
                is_explosive: true,
                ..self.fault(span, words)
            });
        }
        Ok(())
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Node>, Diagnostic> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        }
    }

    /// Reads a key as it is written, also if it looks like a number.
    fn key(&mut self, begun: Event<'e>, span: Span) -> Result<String, Diagnostic> {
        if let Event::Scalar(text, _, anchor, _) = &begun {
            let key = text.to_string();
            if *anchor > 0 {
                self.node(begun, span, 0)?;
            }
            return Ok(key);
        }
        if let Event::Alias(anchor) = begun
            && let Some(key) = self.anchors.get(&anchor).and_then(Node::as_text)
        {
            return Ok(key.to_owned());
        }
        Err(self.fault(span, "a key must be a string"))
    }

    fn map(&mut self, depth: usize) -> Result<Map, Diagnostic> {
        let mut map = Map::new();
        let mut repeated = Vec::new();
        loop {
            let (begun, key_span) = self.next()?;
            if begun == Event::MappingEnd {
                break;
            }
            let is_plain = matches!(begun, Event::Scalar(_, ScalarStyle::Plain, ..));
            let key = self.key(begun, key_span)?;
            self.count(key.len(), key_span)?;
            let (event, span) = self.next()?;
            let mut node = self.node(event, span, depth + 1)?;
            if span.start.line() > key_span.start.line() {
                self.check_no_key(&node, span)?;
            }
            if key == "<<" && (is_plain || matches!(node.value, Value::Map(_) | Value::List(_))) {
                repeated.push(node);
                continue;
            }
            node.place = self.place(key_span);
            node.check_key(&key)?;
            if let Some(first) = map.get(&key) {
                let words = format!("\"{key}\" is already defined at line {}", first.place.line);
                return Err(node.fault(words));
            }
            map.insert(key, node);
        }
        for node in repeated {
            take_over(&mut map, node)?;
        }
        Ok(map)
    }
}

fn from_base64(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text.replace('\n', "")).ok()?).ok()
}

/// Whether a line is a key and its colon up to here.
fn ends_a_key(before: &str) -> bool {
    let key = before.strip_suffix(':').unwrap_or_default();
    let key = key.trim_start_matches([' ', '-']);
    !key.is_empty() && !key.contains([' ', '#', ':'])
}

/// How many levels of values are below this one.
fn height(node: &Node) -> usize {
    let below = match &node.value {
        Value::Null | Value::Text { .. } => None,
        Value::List(items) => items.iter().map(height).max(),
        Value::Map(map) => map.values().map(height).max(),
    };
    below.map_or(0, |below| below + 1)
}

/// Bytes that a value needs without the values inside it.
fn own_memory(node: &Node) -> usize {
    size_of::<Node>() + node.as_text().map_or(0, str::len)
}

/// Bytes that a value needs with all values inside it.
fn memory(node: &Node) -> usize {
    let inner: usize = match &node.value {
        Value::Null | Value::Text { .. } => 0,
        Value::List(items) => items.iter().map(memory).sum(),
        Value::Map(map) => map.iter().map(|(key, node)| key.len() + memory(node)).sum(),
    };
    own_memory(node) + inner
}

/// `<<`: adds the entries of other maps that this one does not have itself.
fn take_over(map: &mut Map, node: Node) -> Result<(), Diagnostic> {
    let wrong = node.fault("only mappings can be merged with \"<<\"");
    match node.value {
        Value::Map(other) => {
            for (key, node) in other {
                map.entry(key).or_insert(node);
            }
            Ok(())
        }
        Value::List(others) => others.into_iter().try_for_each(|node| match &node.value {
            Value::Map(_) => take_over(map, node),
            Value::Null | Value::Text { .. } | Value::List(_) => Err(wrong.clone()),
        }),
        Value::Null | Value::Text { .. } => Err(wrong),
    }
}
