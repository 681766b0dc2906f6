//! Reads names of fields in any case, as Docker's decoder does. Docker's SDK for Python, for
//! example, sends `Mode.replicated`.

use serde::Deserializer;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

/// JSON whose field names are matched in any case. Keys of maps are the user's own and stay as they
/// are.
pub(super) struct AnyCase(pub Value);

impl IntoDeserializer<'_, Error> for AnyCase {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The type's spelling of a field's name, unless the JSON also has a field in that spelling, which
/// then counts.
fn respelled(name: &str, given: &Map<String, Value>, known: &[&str]) -> String {
    let same = |known: &&&str| known.eq_ignore_ascii_case(name) && !given.contains_key(**known);
    let other = known.iter().find(same).filter(|_| !known.contains(&name));
    other.map_or(name, |known| known).to_owned()
}

impl<'de> Deserializer<'de> for AnyCase {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(AnyCase)))
            }
            Value::Object(fields) => {
                let fields = fields.into_iter();
                visitor.visit_map(MapDeserializer::new(fields.map(|(k, v)| (k, AnyCase(v)))))
            }
            scalar @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => {
                scalar.deserialize_any(visitor)
            }
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Value::Object(given) = self.0 else {
            return self.deserialize_any(visitor);
        };
        let spelled = given.iter();
        let spelled = spelled.map(|(name, value)| (respelled(name, &given, known), value.clone()));
        let fields: Map<String, Value> = spelled.collect();
        if fields.len() < given.len() {
            return Err(Error::custom(
                "a field is given twice, with different spellings",
            ));
        }
        Self(Value::Object(fields)).deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.is_null() {
            true => visitor.visit_none(),
            false => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Spec {
        mode: Option<Box<Spec>>,
        replicas: u64,
        labels: BTreeMap<String, String>,
        #[serde(alias = "inner")]
        inner: Vec<Spec>,
    }

    #[test]
    fn field_names_match_in_any_case_but_map_keys_are_kept() {
        let given = json!({"mode": {"REPLICAS": 2}, "Labels": {"replicas": "x"},
                           "inner": [{"replicas": 1}]});
        let spec: Spec = serde::Deserialize::deserialize(AnyCase(given)).unwrap();
        assert_eq!(spec.mode.unwrap().replicas, 2);
        assert_eq!(spec.labels["replicas"], "x");
        assert_eq!(spec.inner[0].replicas, 1);
        // A spelling that the type knows is kept, because errors name it.
        let wrong = AnyCase(json!({"inner": [{"Replicas": "x"}]}));
        let wrong: Result<Spec, _> = serde_path_to_error::deserialize(wrong);
        assert_eq!(wrong.unwrap_err().path().to_string(), "inner[0].Replicas");
        let twice = json!({"replicas": 1, "REPLICAS": 2});
        let read: Result<Spec, _> = serde::Deserialize::deserialize(AnyCase(twice));
        assert!(read.is_err());
    }
}
