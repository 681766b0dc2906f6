//! Times, spans and small helpers that all nouns share.

use std::time::Duration;

use orch_core::base::time::Timestamp;
use orch_core::objects::Meta;
use serde_json::{Value, json};

/// A moment as Docker writes it: RFC 3339, UTC, up to nanoseconds.
pub fn rfc3339(at: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(at.as_nanos()))
        .unwrap_or(jiff::Timestamp::MAX)
        .to_string()
}

/// A span as Docker writes it: whole nanoseconds, at most `i64::MAX`.
pub fn nanos(span: Duration) -> u64 {
    const LIMIT: u64 = i64::MAX as u64;
    u64::try_from(span.as_nanos()).unwrap_or(LIMIT).min(LIMIT)
}

/// A span that Docker leaves out, or writes as 0, when it is not given.
pub fn nonzero_span(nanos: u64) -> Option<Duration> {
    (nanos != 0).then(|| Duration::from_nanos(nanos))
}

/// An optional text that Docker leaves empty when it is not given.
pub fn nonempty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// For `skip_serializing_if`: default values are not written.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An object without the fields that are empty, as Docker writes most objects.
pub fn filled(mut object: Value) -> Value {
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    };
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !is_empty(value));
    }
    object
}

/// An object with the fields that all objects have, followed by `fields`.
pub fn object(id: &str, meta: &Meta, fields: Value) -> Value {
    let mut object = json!({
        "ID": id,
        "Version": { "Index": meta.version },
        "CreatedAt": rfc3339(meta.created_at),
        "UpdatedAt": rfc3339(meta.updated_at),
    });
    if let (Value::Object(into), Value::Object(fields)) = (&mut object, fields) {
        into.extend(fields);
    }
    object
}

/// A time as JavaScript has it.
pub fn millis(time: Timestamp) -> u64 {
    time.as_nanos() / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_by_go() {
        let at = Timestamp::from_nanos(1_700_000_000_123_456_789);
        assert_eq!(rfc3339(at), "2023-11-14T22:13:20.123456789Z");
        assert_eq!(rfc3339(Timestamp::from_nanos(0)), "1970-01-01T00:00:00Z");
        assert!(rfc3339(Timestamp::from_nanos(u64::MAX)).starts_with("2554-"));
    }

    #[test]
    fn empty_fields_are_left_out_but_labels_with_empty_values_are_kept() {
        let engine = json!({"Labels": {"ssd": ""}, "Plugins": [], "Name": "", "Leader": false});
        assert_eq!(filled(engine), json!({"Labels": {"ssd": ""}}));
    }

    #[test]
    fn durations_are_limited_to_what_clients_can_read() {
        assert_eq!(nanos(Duration::from_secs(5)), 5_000_000_000);
        assert_eq!(nanos(Duration::MAX), i64::MAX as u64);
    }
}
