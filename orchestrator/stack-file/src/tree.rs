//! The content of files as one tree, in which every value has its place.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A place in a file; lines and columns count from 1.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The file's name.
    pub file: Arc<str>,
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// An error or warning about a place in a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {words}")]
pub struct Diagnostic {
    /// The place.
    pub place: Place,
    /// What is wrong, and what the user can do.
    pub words: String,
    /// Whether the input expands to more data than any reader should accept.
    pub is_explosive: bool,
}

/// Limit for the bytes of a key: YAML requires a `?` before long ones.
const MAX_KEY: usize = 500;

/// The keys of a map and their values.
pub type Map = BTreeMap<String, Node>;

/// A value and its place. In a map, that is the place of the key.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Its place in the file.
    pub place: Place,
    /// The value itself.
    pub value: Value,
    /// How it is merged with the value of an earlier file.
    pub(crate) merging: Merging,
}

/// A value in a file.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// No value.
    Null,
    /// Text, a number or a boolean; the reader of a field decides which.
    Text {
        /// The text; numbers as [`crate::scalar`] writes them.
        text: String,
        /// Whether it is written without quotes.
        plain: bool,
    },
    /// Values in their order.
    List(Vec<Node>),
    /// Values by their names.
    Map(Map),
}

/// How a value is merged with that of an earlier file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Merging {
    /// Maps and lists are combined.
    #[default]
    Grow,
    /// `!override`: only the later one counts.
    Replace,
    /// `!reset`: both are removed.
    Remove,
}

/// Whether a character looks like a space, but is not one in YAML.
pub(crate) fn is_odd_space(c: char) -> bool {
    c.is_whitespace() && !c.is_ascii()
}

/// The message about such a character.
pub(crate) fn odd_space(c: char) -> String {
    let kind = match c {
        '\u{a0}' => "a no-break space",
        _ => "a non-ASCII space",
    };
    format!("found {kind} (U+{:04X}): use ordinary spaces", u32::from(c))
}

impl Node {
    pub(crate) fn new(place: Place, value: Value) -> Self {
        let merging = Merging::Grow;
        Self {
            place,
            value,
            merging,
        }
    }

    /// A null value at this place.
    pub fn null(place: Place) -> Self {
        Self::new(place, Value::Null)
    }

    /// A text at this place.
    pub(crate) fn text(place: &Place, text: impl Into<String>) -> Self {
        let text = text.into();
        Self::new(place.clone(), Value::Text { text, plain: true })
    }

    /// A map at this place.
    pub(crate) fn map<const N: usize>(place: &Place, entries: [(&str, Self); N]) -> Self {
        let entries = entries
            .into_iter()
            .map(|(key, node)| (key.to_owned(), node));
        Self::new(place.clone(), Value::Map(entries.collect()))
    }

    /// The text, if this is one.
    pub fn as_text(&self) -> Option<&str> {
        match &self.value {
            Value::Text { text, .. } => Some(text),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The entries, if this is a map.
    pub fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            Value::Null | Value::Text { .. } | Value::List(_) => None,
        }
    }

    /// Like [`as_map`](Self::as_map), to change the entries.
    pub fn as_map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            Value::Null | Value::Text { .. } | Value::List(_) => None,
        }
    }

    /// The entry of a map with this key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_map()?.get(key)
    }

    /// Like [`get`](Self::get), to change the entry.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.as_map_mut()?.get_mut(key)
    }

    /// The items of a list; empty for other values.
    pub fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            Value::Null | Value::Text { .. } | Value::Map(_) => &[],
        }
    }

    /// The items of a list; empty for other values.
    pub(crate) fn items_mut(&mut self) -> &mut [Self] {
        match &mut self.value {
            Value::List(items) => items,
            Value::Null | Value::Text { .. } | Value::Map(_) => &mut [],
        }
    }

    /// Fails if `key` cannot be a key. The error has the place of this value.
    pub(crate) fn check_key(&self, key: &str) -> Result<(), Diagnostic> {
        if let Some(c) = key.chars().find(|c| is_odd_space(*c)) {
            return Err(self.fault(odd_space(c)));
        }
        match key.len() > MAX_KEY || key.contains(char::is_control) {
            true => {
                Err(self
                    .fault("invalid key: too long, or contains line breaks or special characters"))
            }
            false => Ok(()),
        }
    }

    /// An error about this value.
    pub fn fault(&self, words: impl Into<String>) -> Diagnostic {
        Diagnostic {
            place: self.place.clone(),
            words: words.into(),
            is_explosive: false,
        }
    }
}
