//! Files with variables, such as `.env`, as `docker compose` reads them. A value without quotes is
//! the rest of its line. Values in quotes may have several lines: `"..."` has escapes such as `\n`,
//! `\"` and `\$`, and in `'...'` a `$` is an ordinary character.
//!
//! A value may be a password, so no message contains one.

use std::collections::BTreeMap;

use super::interpolate::{self, Interpolation};
use super::tree::{Diagnostic, Node, Place};
use super::{Source, Variables, yaml};

/// The variables of files.
#[derive(Debug, Clone, Default)]
pub struct EnvFiles {
    /// The value of each variable; later lines replace earlier ones.
    pub values: BTreeMap<String, String>,
    /// Values that may not be what the user meant.
    pub warnings: Vec<Diagnostic>,
}

impl EnvFiles {
    /// Reads one more file. Its values can use variables of `environment`, and those that were read
    /// before.
    ///
    /// # Errors
    ///
    /// The first invalid line, without its content.
    pub fn read(
        &mut self,
        source: Source<'_>,
        environment: Variables<'_>,
    ) -> Result<(), Diagnostic> {
        let file = source.name.into();
        let text = yaml::text(&file, source.bytes)?;
        let (line, column) = (1, 1);
        let place = Place { file, line, column };
        let mut reader = Reader { rest: &text, place };
        let mut room = interpolate::MAX_BYTES;
        while let Some(entry) = reader.next()? {
            let value = match entry.has_variables {
                true => self.fill(&entry, environment, &mut room)?,
                false => entry.value,
            };
            self.values.insert(entry.name.to_owned(), value);
        }
        Ok(())
    }

    /// Fills in the variables of a value. `room` is the number of bytes that they may still add.
    fn fill(
        &mut self,
        entry: &Entry<'_>,
        environment: Variables<'_>,
        room: &mut usize,
    ) -> Result<String, Diagnostic> {
        let variables = |name: &str| environment(name).or_else(|| self.values.get(name).cloned());
        let mut interpolation = Interpolation::new(&variables);
        interpolation.room = *room;
        let filled = interpolation.fill_text(&entry.value, &entry.place, 0);
        *room = interpolation.room;
        let is_complete = interpolation.unset.is_empty();
        const HINT: &str =
            "write \"$$\" for a literal dollar sign, or put the value in single quotes";
        let say = |what: &str| {
            let words = format!("a \"$\" in the value of {} {what}: {HINT}", entry.name);
            Node::null(entry.place.clone()).fault(words)
        };
        if interpolation.is_full {
            let words = format!(
                "the variables expand to more than {} MiB with {}: check for values that repeat \
                 each other",
                interpolate::MAX_BYTES >> 20,
                entry.name
            );
            return Err(Diagnostic {
                is_explosive: true,
                ..Node::null(entry.place.clone()).fault(words)
            });
        }
        if !is_complete {
            let warning = say("refers to an unset variable, which defaults to an empty string");
            self.warnings.push(warning);
        }
        // The original error contains the value.
        filled.map_err(|_| say("starts an invalid variable, or a required one that is not set"))
    }
}

/// A variable as a file has it.
struct Entry<'a> {
    place: Place,
    name: &'a str,
    value: String,
    has_variables: bool,
}

/// The rest of a file, and where that begins.
struct Reader<'a> {
    rest: &'a str,
    place: Place,
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

impl<'a> Reader<'a> {
    fn fault(&self, words: &str) -> Diagnostic {
        Node::null(self.place.clone()).fault(words)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.place.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !belongs(c));
        self.take(end.unwrap_or(self.rest.len()))
    }

    fn rest_of_line(&mut self) -> &'a str {
        self.take_while(|c| c != '\n')
    }

    /// Reads the next `[export ]NAME=VALUE` or `NAME: VALUE`.
    fn next(&mut self) -> Result<Option<Entry<'a>>, Diagnostic> {
        loop {
            self.take_while(char::is_whitespace);
            let exported = self.rest.strip_prefix("export");
            if exported.is_some_and(|after| after.starts_with(is_blank)) {
                self.take("export".len());
                self.take_while(is_blank);
            }
            let place = self.place.clone();
            let name = self.take_while(|c| c.is_alphanumeric() || "_.-".contains(c));
            self.take_while(is_blank);
            let next = self.rest.chars().next();
            match next {
                None if name.is_empty() => return Ok(None),
                Some('=' | ':') if !name.is_empty() => {
                    self.take(1);
                    let (value, has_variables) = self.value()?;
                    return Ok(Some(Entry {
                        place,
                        name,
                        value,
                        has_variables,
                    }));
                }
                // A name alone means the variable of the environment, which is available anyway.
                None | Some('\n' | '#') => self.rest_of_line(),
                Some(_) => return Err(self.fault("expected NAME=VALUE or a # comment")),
            };
        }
    }

    /// Reads a value. Also returns whether its variables must be filled in.
    fn value(&mut self) -> Result<(String, bool), Diagnostic> {
        let quote = self.rest.trim_start_matches(is_blank).chars().next();
        if let Some(quote @ ('"' | '\'')) = quote {
            let value = unescaped(self.quoted(quote)?, quote);
            return Ok((value, quote == '"'));
        }
        let line = self.rest_of_line();
        // A `#` without a blank before it belongs to the value.
        let comment = [" #", "\t#"].iter().filter_map(|sign| line.find(sign));
        let (value, _) = line.split_at(comment.min().unwrap_or(line.len()));
        Ok((value.trim().to_owned(), true))
    }

    /// Reads the text between quotes, with its escapes.
    fn quoted(&mut self, quote: char) -> Result<&'a str, Diagnostic> {
        self.take_while(is_blank);
        self.take(1);
        let mut is_escaped = false;
        let end = self.rest.find(|c| {
            let is_end = c == quote && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        });
        let end = end.ok_or_else(|| self.fault("unterminated quoted value"))?;
        let inside = self.take(end);
        self.take(1);
        self.take_while(is_blank);
        match self.rest.starts_with(['\n', '#']) || self.rest.is_empty() {
            true => Ok(inside),
            false => Err(self.fault("unexpected text after the closing quote")),
        }
    }
}

/// Replaces the escapes of a text in quotes; `\$` becomes `$$`, which stands for the character `$`.
fn unescaped(text: &str, quote: char) -> String {
    let mut plain = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let escaped = if c == '\\' { chars.next() } else { None };
        match (quote, escaped) {
            (_, None) => plain.push(c),
            (_, Some(sign)) if sign == quote => plain.push(sign),
            ('"', Some('n')) => plain.push('\n'),
            ('"', Some('r')) => plain.push('\r'),
            ('"', Some('t')) => plain.push('\t'),
            ('"', Some('\\')) => plain.push('\\'),
            ('"', Some('$')) => plain.push_str("$$"),
            (_, Some(sign)) => plain.extend([c, sign]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<EnvFiles, String> {
        let mut files = EnvFiles::default();
        let source = Source {
            name: ".env",
            bytes: text.as_bytes(),
        };
        let environment = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        let read = files.read(source, &environment);
        read.map(|()| files).map_err(|error| error.to_string())
    }

    #[test]
    fn env_file_values_are_read_as_by_docker_compose() {
        for (line, value) in [
            ("X=-Xms512m -Xmx512m", "-Xms512m -Xmx512m"),
            ("X=My App\r", "My App"),
            (r"X=\d+\n", r"\d+\n"),
            ("X=a=b:c", "a=b:c"),
            ("X=", ""),
            ("X = a  # why", "a"),
            ("X= # why", ""),
            ("X=a#b", "a#b"),
            ("X=#abc", "#abc"),
            ("X: a", "a"),
            ("  export X=a", "a"),
            ("X=a 'b' \"c\"", "a 'b' \"c\""),
            (r#"X="a # \"b\"" # why"#, "a # \"b\""),
            (r#"X="a\tb\\n\d""#, "a\tb\\n\\d"),
            ("X=\"a\nb\"", "a\nb"),
            (r"X='a\nb\'$HOME${' #", r"a\nb'$HOME${"),
            ("X=$HOME/${NONE:-x}/$MY_HOST", "/root/x/db"),
            ("X=\"${MY_HOST}:1\"", "db:1"),
            (r#"X="\$HOME" "#, "$HOME"),
            ("X=a$$b", "a$b"),
            ("X=1\nX=2", "2"),
        ] {
            let files = read(&format!("# mine\n\nMY=no\nMY_HOST=db\nHOME\n{line}\nY=1")).unwrap();
            assert_eq!(files.values["X"], value, "{line}");
            assert_eq!(files.values["Y"], "1", "{line}");
            assert_eq!(files.warnings, [], "{line}");
        }
    }

    #[test]
    fn env_file_errors_have_the_place_but_not_the_value() {
        for (line, fault) in [
            ("hunter2!", "2:1: expected NAME=VALUE or"),
            ("P W=hunter2", "2:1: expected NAME=VALUE or"),
            ("=hunter2", "2:1: expected NAME=VALUE or"),
            ("X='hunter2\nY=1", "2:1: unterminated quoted value"),
            ("X=\"\nhunter2\"hunter2", "3:1: unexpected text after the"),
            ("X=hunter2$", "2:1: a \"$\" in the value of X starts an"),
            ("X=${A?hunter2}", "2:1: a \"$\" in the value of X starts an"),
        ] {
            let error = read(&format!("A_1=1\n{line}\n")).unwrap_err();
            assert!(
                error.starts_with(&format!(".env:{fault}")),
                "{line}: {error}"
            );
            assert!(!error.contains("hunter2"), "{error}");
        }
        let files = read("X=a$hunter2").unwrap();
        assert_eq!(files.values["X"], "a");
        let warning = files.warnings[0].to_string();
        assert!(
            warning.starts_with(".env:1:1: a \"$\" in the value of X refers to an unset variable")
        );
        assert!(!warning.contains("hunter2"), "{warning}");
    }

    #[test]
    fn env_file_whose_values_grow_exponentially_is_refused() {
        let double = |level: usize| format!("X{}=$X{level}$X{level}\n", level + 1);
        let text: String = (0..60).map(double).collect();
        let error = read(&format!("X0=a\n{text}")).unwrap_err();
        assert!(error.contains("more than 64 MiB with X26"), "{error}");
    }
}
