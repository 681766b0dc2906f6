//! Text of a spec together with its meaning, which is parsed once.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::OptionError;

/// Options that are written as text.
pub trait Parse {
    /// The text, as it is stored.
    type Source: Clone + Default + Eq + fmt::Debug;

    /// Reads all that it can, and notes the rest in `errors`. A newer orchd may have written the
    /// text, so an option that cannot be read does not affect the others. If it may be a
    /// restriction, the strictest one applies.
    fn parse(source: &Self::Source, errors: &mut Errors) -> Self;
}

/// The first option that could not be read.
#[derive(Debug, Default)]
pub struct Errors(Option<OptionError>);

impl Errors {
    /// The value, or `None` after noting the error.
    pub(super) fn note<T>(&mut self, result: Result<T, OptionError>) -> Option<T> {
        result.map_err(|error| self.0.get_or_insert(error)).ok()
    }
}

/// Is stored, compared and changed as its text. Validation calls [`Self::check`], and everything
/// else [`Self::options`].
pub struct Parsed<T: Parse> {
    source: T::Source,
    /// Filled on first use, shared by clones, and emptied by a change of the text.
    outcome: OnceLock<Arc<(T, Errors)>>,
}

impl<T: Parse> Parsed<T> {
    /// What the text means.
    pub fn options(&self) -> &T {
        &self.outcome().0
    }

    /// The same, unless a part of the text cannot be read.
    pub fn check(&self) -> Result<&T, OptionError> {
        match self.outcome() {
            (_, Errors(Some(error))) => Err(error.clone()),
            (options, Errors(None)) => Ok(options),
        }
    }

    /// A copy of the text.
    pub fn to_source(&self) -> T::Source {
        self.source.clone()
    }

    fn outcome(&self) -> &(T, Errors) {
        self.outcome.get_or_init(|| {
            let mut errors = Errors::default();
            Arc::new((T::parse(&self.source, &mut errors), errors))
        })
    }

    fn new(source: T::Source) -> Self {
        let outcome = OnceLock::new();
        Self { source, outcome }
    }
}

impl<T: Parse<Source = super::Labels>> From<super::Labels> for Parsed<T> {
    fn from(labels: super::Labels) -> Self {
        Self::new(labels)
    }
}

impl<T: Parse<Source = Vec<String>>> From<Vec<String>> for Parsed<T> {
    fn from(expressions: Vec<String>) -> Self {
        Self::new(expressions)
    }
}

impl<T: Parse<Source = super::Labels>, const N: usize> From<[(String, String); N]> for Parsed<T> {
    fn from(labels: [(String, String); N]) -> Self {
        Self::new(labels.into())
    }
}

impl<T: Parse<Source: FromIterator<Item>>, Item> FromIterator<Item> for Parsed<T> {
    fn from_iter<Items: IntoIterator<Item = Item>>(items: Items) -> Self {
        Self::new(items.into_iter().collect())
    }
}

impl<T: Parse> Deref for Parsed<T> {
    type Target = T::Source;

    fn deref(&self) -> &T::Source {
        &self.source
    }
}

impl<T: Parse> DerefMut for Parsed<T> {
    fn deref_mut(&mut self) -> &mut T::Source {
        self.outcome.take();
        &mut self.source
    }
}

impl<T: Parse> Clone for Parsed<T> {
    fn clone(&self) -> Self {
        Self {
            source: self.source.clone(),
            outcome: self.outcome.clone(),
        }
    }
}

impl<T: Parse> Default for Parsed<T> {
    fn default() -> Self {
        Self::new(T::Source::default())
    }
}

impl<T: Parse> PartialEq for Parsed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl<T: Parse> Eq for Parsed<T> {}

impl<T: Parse> fmt::Debug for Parsed<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

impl<T: Parse<Source: Serialize>> Serialize for Parsed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.source.serialize(serializer)
    }
}

impl<'de, T: Parse<Source: Deserialize<'de>>> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::Source::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::options::node::{DRAIN_MAX_UNAVAILABLE, NodeOptions};

    #[test]
    fn options_are_parsed_once_and_again_after_a_change_of_their_text() {
        let limit = |value: &str| (DRAIN_MAX_UNAVAILABLE.to_owned(), value.to_owned());
        let first = Parsed::<NodeOptions>::from([limit("2")]);
        assert_eq!(first.options().max_unavailable, Some(2));
        let mut second = first.clone();
        assert!(std::ptr::eq(first.options(), second.options()));
        second.extend([limit("many")]);
        assert_eq!(second.options().max_unavailable, Some(1));
        assert!(second.check().is_err() && first.check().is_ok());
    }
}
