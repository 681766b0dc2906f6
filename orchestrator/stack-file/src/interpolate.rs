//! Variables in values: `$NAME`, `${NAME}`, also with an operator as in `${NAME:-default}`, and
//! `$$` for the character.

use std::collections::{BTreeMap, BTreeSet};

use super::Variables;
use super::tree::{Diagnostic, Node, Place, Value};

/// How deep defaults may be nested, as in `${A:-${B}}`.
const MAX_DEPTH: usize = 16;
/// Limit for the bytes of all values that are filled in.
pub(crate) const MAX_BYTES: usize = 64 << 20;

/// Fills in variables.
pub(crate) struct Interpolation<'a> {
    variables: Variables<'a>,
    /// Variables without a value, and where each is used first.
    pub(crate) unset: BTreeMap<String, Place>,
    /// Variables without a value that have an empty default.
    emptied: BTreeSet<String>,
    /// Bytes that values may still add.
    pub(crate) room: usize,
    /// Whether a value has needed more than that.
    pub(crate) is_full: bool,
}

impl<'a> Interpolation<'a> {
    pub(crate) fn new(variables: Variables<'a>) -> Self {
        Self {
            variables,
            unset: BTreeMap::new(),
            emptied: BTreeSet::new(),
            room: MAX_BYTES,
            is_full: false,
        }
    }

    /// Fills in the variables of all values in a tree.
    pub(crate) fn fill(&mut self, node: &mut Node) -> Result<(), Diagnostic> {
        match &mut node.value {
            Value::Text { text, .. } if text.contains('$') => {
                match self.fill_text(text, &node.place, 0) {
                    Ok(filled) => *text = filled,
                    Err(words) => return Err(node.fault(words)),
                }
            }
            Value::Null | Value::Text { .. } => {}
            Value::List(items) => items.iter_mut().try_for_each(|item| self.fill(item))?,
            Value::Map(map) => map.values_mut().try_for_each(|value| self.fill(value))?,
        }
        Ok(())
    }

    /// Fills in the variables of a text.
    pub(crate) fn fill_text(
        &mut self,
        text: &str,
        place: &Place,
        depth: usize,
    ) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err("variables are nested too deeply".to_owned());
        }
        let mut filled = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            filled += before;
            if let Some(after) = after.strip_prefix('$') {
                filled.push('$');
                rest = after;
            } else if let Some(after) = after.strip_prefix('{') {
                let closed = close(after);
                let open = || format!("a variable is not closed with \"}}\": ${{{after}");
                let (inside, after) = closed.ok_or_else(open)?;
                filled += &self.fill_braced(inside, place, depth)?;
                rest = after;
            } else {
                let (name, after) = split_name(after);
                if name.is_empty() {
                    let words =
                        "\"$\" starts a variable name: write \"$$\" for a literal dollar sign";
                    return Err(words.to_owned());
                }
                filled += &self.value_or_nothing(name, place)?;
                rest = after;
            }
        }
        Ok(filled + rest)
    }

    /// Fills in what is between the braces: a name, and what to do with the variable's value.
    fn fill_braced(&mut self, inside: &str, place: &Place, depth: usize) -> Result<String, String> {
        let (name, rest) = split_name(inside);
        if name.is_empty() {
            return Err(format!("\"${{{inside}}}\" has no variable name"));
        }
        if rest.is_empty() {
            return self.value_or_nothing(name, place);
        }
        // With a colon, an empty value counts as none.
        let (empty_counts, rest) = match rest.strip_prefix(':') {
            Some(rest) => (false, rest),
            None => (true, rest),
        };
        let value = self.value(name)?;
        let value = value.filter(|value| empty_counts || !value.is_empty());
        let mut chars = rest.chars();
        let operator = chars.next();
        if rest == "-" && value.is_none() {
            self.emptied.insert(name.to_owned());
        }
        let mut fill = |text: &str| match has_bare_dollar(text) {
            // Kept as it is, like in `docker stack`: it may be the hash of a password.
            true => Ok(text.to_owned()),
            false => self.fill_text(text, place, depth + 1),
        };
        match (operator, value) {
            (Some('-' | '?'), Some(value)) => Ok(value),
            (Some('-'), None) | (Some('+'), Some(_)) => fill(chars.as_str()),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => {
                let words = fill(chars.as_str())?;
                let colon = if words.is_empty() { "" } else { ": " };
                Err(format!(
                    "required variable {name} is missing a value{colon}{words}"
                ))
            }
            _ => Err(format!(
                "\"${{{inside}}}\": a variable name can only be followed by :-, -, :?, ?, :+ or +"
            )),
        }
    }

    fn value(&mut self, name: &str) -> Result<Option<String>, String> {
        let value = (self.variables)(name);
        let length = value.as_ref().map_or(0, String::len);
        let room = self.room.checked_sub(length);
        self.is_full |= room.is_none();
        self.room = room.ok_or("the interpolated values are too long")?;
        Ok(value)
    }

    fn value_or_nothing(&mut self, name: &str, place: &Place) -> Result<String, String> {
        let value = self.value(name)?;
        if value.is_none() && !self.unset.contains_key(name) {
            self.unset.insert(name.to_owned(), place.clone());
        }
        Ok(value.unwrap_or_default())
    }
}

/// The variables in a tree that leave a blank if they are not set, because they have no default.
pub fn variables_without_default(node: &Node) -> BTreeSet<String> {
    match &node.value {
        Value::Null => BTreeSet::new(),
        Value::Text { text, .. } => {
            let mut interpolation = Interpolation::new(&|_| None);
            // Whoever fills them in reports the error.
            drop(interpolation.fill_text(text, &node.place, 0));
            let unset = interpolation.unset.into_keys();
            unset.chain(interpolation.emptied).collect()
        }
        Value::List(items) => items.iter().flat_map(variables_without_default).collect(),
        Value::Map(map) => map.values().flat_map(variables_without_default).collect(),
    }
}

/// Whether the text has a "$" that begins no variable.
fn has_bare_dollar(text: &str) -> bool {
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('$') {
        rest = match after.strip_prefix(['$', '{']) {
            Some(after) => after,
            None if split_name(after).0.is_empty() => return true,
            None => after,
        };
    }
    false
}

/// Splits off the variable's name that a text begins with.
fn split_name(text: &str) -> (&str, &str) {
    let is_in_name = |c: char| c == '_' || c.is_ascii_alphanumeric();
    let end = text.find(|c| !is_in_name(c)).unwrap_or(text.len());
    match text.starts_with(|c: char| c.is_ascii_digit()) {
        true => ("", text),
        false => text.split_at(end),
    }
}

/// Splits at the brace that closes a variable, which can contain others with their own braces.
fn close(text: &str) -> Option<(&str, &str)> {
    let mut open = 1_usize;
    let mut before = ' ';
    for (index, c) in text.char_indices() {
        match c {
            '{' if before == '$' => open += 1,
            '}' => open -= 1,
            _ => {}
        }
        if open == 0 {
            let (inside, rest) = text.split_at(index);
            return Some((inside, rest.strip_prefix('}')?));
        }
        before = c;
    }
    None
}
