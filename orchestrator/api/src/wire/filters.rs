//! The `filters` parameter of lists, in both forms that clients send. Unknown names are refused.

use std::collections::BTreeMap;

use orch_core::objects::Labels;
use regex::Regex;
use serde_json::Value;

use crate::error::ApiError;

/// The filters of a list: the values for each name. An object must match one of them.
#[derive(Debug, Default, PartialEq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Like [`parse_any`](Self::parse_any), and refuses names that are not among `accepted`.
    pub fn parse(text: &str, accepted: &[&str]) -> Result<Self, ApiError> {
        let filters = Self::parse_any(text)?;
        match filters
            .0
            .keys()
            .find(|name| !accepted.contains(&name.as_str()))
        {
            Some(name) => Err(ApiError::bad_request(format!("invalid filter '{name}'"))),
            None => Ok(filters),
        }
    }

    /// Parses `{"name": ["a", "b"]}` or, from old clients, `{"name": {"a": true}}`.
    pub fn parse_any(text: &str) -> Result<Self, ApiError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let malformed = || ApiError::bad_request(format!("invalid filter: {text}"));
        let fields: BTreeMap<String, Value> =
            serde_json::from_str(text).map_err(|_| malformed())?;
        let mut filters = BTreeMap::new();
        for (name, values) in fields {
            let values = match values {
                Value::Array(items) => items
                    .into_iter()
                    .map(|item| item.as_str().map(str::to_owned))
                    .collect::<Option<_>>()
                    .ok_or_else(malformed)?,
                Value::Object(set) => set
                    .into_iter()
                    .filter(|(_, wanted)| wanted.as_bool() == Some(true))
                    .map(|(value, _)| value)
                    .collect(),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                    return Err(malformed());
                }
            };
            filters.insert(name, values);
        }
        Ok(Self(filters))
    }

    /// The values of a filter; without any it has no effect.
    pub fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether one of the filter's values fits, or the filter is not given.
    pub fn any(&self, name: &str, fits: impl Fn(&str) -> bool) -> bool {
        let values = self.values(name);
        values.is_empty() || values.iter().any(|value| fits(value))
    }

    /// Whether one of the filter's values, regular expressions, is found in `text`, or the filter
    /// is not given. An invalid expression matches nothing, as in Docker.
    pub fn patterns(&self, name: &str, text: &str) -> bool {
        self.any(name, |pattern| {
            pattern == text || Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(text))
        })
    }

    /// Whether all values of a label filter (`key` or `key=value`) are among `labels`.
    pub fn labels(&self, name: &str, labels: &Labels) -> bool {
        self.values(name)
            .iter()
            .all(|wanted| match wanted.split_once('=') {
                Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
                None => labels.contains_key(wanted),
            })
    }

    /// The value of a filter that takes one truth value, if it is given.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, ApiError> {
        match self.values(name) {
            [] => Ok(None),
            [value] => match value.as_str() {
                "1" | "true" => Ok(Some(true)),
                "0" | "false" => Ok(Some(false)),
                other => Err(Self::invalid(name, other)),
            },
            [_, other, ..] => Err(Self::invalid(name, other)),
        }
    }

    /// Refuses values that are not among `accepted`.
    pub fn check(&self, name: &str, accepted: &[&str]) -> Result<(), ApiError> {
        match self
            .values(name)
            .iter()
            .find(|value| !accepted.contains(&value.as_str()))
        {
            Some(value) => Err(Self::invalid(name, value)),
            None => Ok(()),
        }
    }

    /// Replaces a filter's values by the words of `accepted` that equal them in any case, and
    /// refuses others. Ignores empty values.
    pub fn words(&mut self, name: &str, accepted: &[&str]) -> Result<(), ApiError> {
        let Some(values) = self.0.get_mut(name) else {
            return Ok(());
        };
        values.retain(|value| !value.is_empty());
        for value in values {
            let word = accepted.iter().find(|w| w.eq_ignore_ascii_case(value));
            let refused = || ApiError::bad_request(format!("Invalid {name} filter: '{value}'"));
            *value = (*word.ok_or_else(refused)?).to_owned();
        }
        Ok(())
    }

    fn invalid(name: &str, value: &str) -> ApiError {
        ApiError::bad_request(format!("invalid filter '{name}={value}'"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_filters_are_regular_expressions() {
        for (pattern, fits) in [
            ("front", true),
            ("ron", true),
            ("^front$", true),
            ("^ron", false),
            ("f(", false),
        ] {
            let filters = Filters(BTreeMap::from([(
                "name".to_owned(),
                vec![pattern.to_owned()],
            )]));
            assert_eq!(filters.patterns("name", "front"), fits, "{pattern}");
        }
    }

    #[test]
    fn filters_can_be_given_as_lists_or_as_maps() {
        let new = Filters::parse(r#"{"name":["a","b"]}"#, &["name"]).unwrap();
        let old = Filters::parse(r#"{"name":{"a":true,"b":true,"c":false}}"#, &["name"]).unwrap();
        assert_eq!(new, old);
        assert!(new.any("name", |value| value == "b"));
        assert!(!new.any("name", |value| value == "c"));
        assert!(new.any("id", |_| false));
    }

    #[test]
    fn label_filter_requires_all_its_labels() {
        let labels = Labels::from([("a".to_owned(), "1".to_owned())]);
        let fits = |text| {
            Filters::parse(text, &["label"])
                .unwrap()
                .labels("label", &labels)
        };
        assert!(fits(r#"{"label":["a"]}"#));
        assert!(fits(r#"{"label":["a=1","a"]}"#));
        assert!(!fits(r#"{"label":["a=2"]}"#));
        assert!(!fits(r#"{"label":["a","b"]}"#));
    }

    #[test]
    fn filter_words_are_accepted_in_any_case() {
        let mut filters = Filters::parse(r#"{"role":["Worker", ""]}"#, &["role"]).unwrap();
        assert_eq!(filters.words("role", &["worker"]), Ok(()));
        assert_eq!(filters.values("role"), ["worker"]);
        assert!(filters.words("role", &["manager"]).is_err());
    }

    #[test]
    fn unknown_filters_and_broken_json_are_refused() {
        for text in [
            r#"{"colour":["red"]}"#,
            "{",
            r#"{"name":"a"}"#,
            r#"{"name":[1]}"#,
            "[]",
        ] {
            assert_eq!(
                Filters::parse(text, &["name"]).unwrap_err().status(),
                400,
                "{text}"
            );
        }
        assert_eq!(Filters::parse("", &[]), Ok(Filters::default()));
    }
}
