//! Reads the fields of a map, each with the type that its reader expects.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use super::tree::{Diagnostic, Map, Node, Place, Value};

static NOTHING: Map = Map::new();

/// The fields of a map. [`end`](Self::end) reports those that were not read.
#[derive(Debug, Clone)]
pub struct Fields<'a> {
    place: &'a Place,
    path: String,
    map: &'a Map,
    asked: BTreeSet<&'static str>,
}

impl<'a> Fields<'a> {
    /// The fields of a node. `path` names it in messages and is empty for a whole file. A node
    /// without a value counts as an empty map.
    pub fn of(node: &'a Node, path: impl Into<String>) -> Result<Self, Diagnostic> {
        let path = path.into();
        let map = match &node.value {
            Value::Map(map) => map,
            Value::Null => &NOTHING,
            Value::Text { .. } | Value::List(_) => {
                return Err(node.fault(format!("{path} must be a mapping (KEY: VALUE)")));
            }
        };
        Ok(Self {
            place: &node.place,
            path,
            map,
            asked: BTreeSet::new(),
        })
    }

    /// The map's name in messages.
    pub fn path(&self) -> &str {
        &self.path
    }

    fn path_of(&self, key: &str) -> String {
        match self.path.as_str() {
            "" => key.to_owned(),
            path => format!("{path}.{key}"),
        }
    }

    /// An error about the map as a whole.
    pub fn fault(&self, words: impl Display) -> Diagnostic {
        Diagnostic {
            place: self.place.clone(),
            words: format!("{} {words}", self.path),
            is_explosive: false,
        }
    }

    /// An error about a field.
    pub fn fault_in(&self, key: &str, words: impl Display) -> Diagnostic {
        Diagnostic {
            place: self
                .map
                .get(key)
                .map_or(self.place, |node| &node.place)
                .clone(),
            words: format!("{} {words}", self.path_of(key)),
            is_explosive: false,
        }
    }

    /// All entries, for maps whose keys are names.
    pub fn entries(&self) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.map.iter().map(|(key, node)| (key.as_str(), node))
    }

    /// A field, if it has a value.
    pub fn node(&mut self, key: &'static str) -> Option<&'a Node> {
        self.asked.insert(key);
        self.map.get(key).filter(|node| node.value != Value::Null)
    }

    /// A text, or a number as it is written.
    pub fn text(&mut self, key: &'static str) -> Result<Option<&'a str>, Diagnostic> {
        let Some(node) = self.node(key) else {
            return Ok(None);
        };
        let text = node.as_text();
        let text = text.ok_or_else(|| self.fault_in(key, "must be a string"))?;
        Ok(Some(text))
    }

    /// A text. An empty one, which a variable may leave, counts as missing, as in Docker.
    pub fn filled(&mut self, key: &'static str) -> Result<Option<&'a str>, Diagnostic> {
        Ok(self.text(key)?.filter(|text| !text.is_empty()))
    }

    /// A text that is required.
    pub fn needed(&mut self, key: &'static str) -> Result<&'a str, Diagnostic> {
        let text = self.text(key)?;
        text.ok_or_else(|| self.fault(format!("is missing \"{key}\"")))
    }

    /// A text that must be one of `known`, in any case, unless it is [empty](Self::filled).
    pub fn word<'w>(
        &mut self,
        key: &'static str,
        known: &[&'w str],
    ) -> Result<Option<&'w str>, Diagnostic> {
        let Some(text) = self.filled(key)? else {
            return Ok(None);
        };
        let same = known.iter().find(|word| word.eq_ignore_ascii_case(text));
        let unknown = || {
            let words = format!("is \"{text}\", but must be one of {}", known.join(", "));
            self.fault_in(key, words)
        };
        same.copied().map(Some).ok_or_else(unknown)
    }

    /// A text that is parsed as a `T`.
    pub fn parsed<T: FromStr<Err: Display>>(
        &mut self,
        key: &'static str,
    ) -> Result<Option<T>, Diagnostic> {
        let Some(text) = self.text(key)? else {
            return Ok(None);
        };
        let wrong = |error| self.fault_in(key, format!("is \"{text}\": {error}"));
        text.parse().map(Some).map_err(wrong)
    }

    /// A boolean, in any of YAML's forms.
    pub fn flag(&mut self, key: &'static str) -> Result<Option<bool>, Diagnostic> {
        let Some(node) = self.node(key) else {
            return Ok(None);
        };
        let text = node.as_text().map(str::to_ascii_lowercase);
        match text.as_deref() {
            Some("true" | "yes" | "y" | "on") => Ok(Some(true)),
            Some("false" | "no" | "n" | "off") => Ok(Some(false)),
            _ => Err(self.fault_in(key, "must be true or false")),
        }
    }

    /// A list; empty if the field is missing.
    pub fn list(&mut self, key: &'static str) -> Result<&'a [Node], Diagnostic> {
        match self.node(key).map(|node| &node.value) {
            None => Ok(&[]),
            Some(Value::List(items)) => Ok(items),
            Some(Value::Null | Value::Text { .. } | Value::Map(_)) => {
                Err(self.fault_in(key, "must be a list (- VALUE)"))
            }
        }
    }

    /// A list of texts.
    pub fn texts(&mut self, key: &'static str) -> Result<Vec<&'a str>, Diagnostic> {
        let items = self.list(key)?.iter().enumerate();
        let texts = items.map(|(index, item)| {
            let wrong = || item.fault(format!("{}[{index}] must be a string", self.path_of(key)));
            item.as_text().ok_or_else(wrong)
        });
        texts.collect()
    }

    /// A map of names to texts, or to nothing.
    pub fn pairs(
        &mut self,
        key: &'static str,
    ) -> Result<Vec<(&'a str, Option<&'a str>)>, Diagnostic> {
        let Some(fields) = self.fields(key)? else {
            return Ok(Vec::new());
        };
        let pairs = fields.entries().map(|(name, node)| match &node.value {
            Value::Null => Ok((name, None)),
            Value::Text { text, .. } => Ok((name, Some(text.as_str()))),
            Value::List(_) | Value::Map(_) => Err(fields.fault_in(name, "must be a string")),
        });
        pairs.collect()
    }

    /// The fields of a map inside this one.
    pub fn fields(&mut self, key: &'static str) -> Result<Option<Self>, Diagnostic> {
        let path = self.path_of(key);
        self.node(key).map(|node| Self::of(node, path)).transpose()
    }

    /// Like [`fields`](Self::fields), but empty if the map is missing.
    pub fn section(&mut self, key: &'static str) -> Result<Self, Diagnostic> {
        let nothing = Self {
            place: self.place,
            path: self.path_of(key),
            map: &NOTHING,
            asked: BTreeSet::new(),
        };
        Ok(self.fields(key)?.unwrap_or(nothing))
    }

    /// The fields of all maps in a list.
    pub fn items(&mut self, key: &'static str) -> Result<Vec<Self>, Diagnostic> {
        let items = self.list(key)?.iter().enumerate();
        let items =
            items.map(|(index, node)| Self::of(node, format!("{}[{index}]", self.path_of(key))));
        items.collect()
    }

    /// The fields of all maps in a map, by their names.
    pub fn named(&mut self, key: &'static str) -> Result<Vec<(&'a str, Self)>, Diagnostic> {
        let Some(all) = self.fields(key)? else {
            return Ok(Vec::new());
        };
        let named = all.entries().map(|(name, node)| {
            let fields = Self::of(node, all.path_of(name))?;
            Ok((name, fields))
        });
        named.collect()
    }

    /// Marks fields as read that have no effect here; returns those that have a value.
    pub fn skip(&mut self, keys: &[&'static str]) -> Vec<&'static str> {
        let keys = keys.iter().copied();
        keys.filter(|key| self.node(key).is_some()).collect()
    }

    /// Fails if a field was not read, unless it is the user's own (`x-...`).
    pub fn end(self) -> Result<(), Diagnostic> {
        let is_known = |key: &str| self.asked.contains(key) || key.starts_with("x-");
        let Some(key) = self.map.keys().find(|key| !is_known(key)) else {
            return Ok(());
        };
        let distance = |known: &&&str| strsim::damerau_levenshtein(known, key);
        let alike = |known: &&&str| known.len().abs_diff(key.len()) <= 2;
        let nearest = self.asked.iter().filter(alike).min_by_key(distance);
        let nearest = nearest.filter(|known| distance(known) <= 2);
        let hint = nearest.map(|known| format!(" (did you mean \"{known}\"?)"));
        let words = format!("is not a known key{}", hint.unwrap_or_default());
        Err(self.fault_in(key, words))
    }
}
