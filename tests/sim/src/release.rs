//! Simulates managers of the first release in a cluster with newer ones. Managers of the first
//! release drop fields that they do not know, as serde does.

use orch_core::level::Level;
use orch_core::store::{self, Change, DecodeError, State};
use rmpv::Value;
use serde::de::DeserializeOwned;

use super::Violation;

/// Fields that a later release added to an object. In each pair, the second name is the added
/// field. The first name is a field that the object always had, which shows that it is this object.
const LATER: [(&str, &str); 6] = [
    ("engine_version", "orchd"),
    ("engine_version", "level"),
    ("join_tokens", "level"),
    ("pid", "hostname"),
    ("message", "cause"),
    ("not_before", "replaces"),
];

/// Decodes committed data as an orchd of this level does.
pub(super) fn read<T: DeserializeOwned>(level: Level, bytes: &[u8]) -> Result<T, DecodeError> {
    if level > Level::FIRST {
        return store::decode(bytes, level);
    }
    store::decode(&known(store::decode(bytes, level)?), level)
}

/// Encodes changes as a leader of this level does.
pub(super) fn entry(level: Level, state: &State, changes: &[Change]) -> Result<Vec<u8>, Violation> {
    let failed = |e: String| Violation::error(format!("an entry has no encoding: {e}"));
    let entry = store::encode_entry(state, changes).map_err(|e| failed(e.to_string()))?;
    if level > Level::FIRST {
        return Ok(entry);
    }
    let content = store::decode(&entry, level).map_err(|e| failed(e.to_string()))?;
    Ok(known(content))
}

/// Whether two states are equal, apart from fields that the first release does not have.
pub(super) fn agree(one: &State, other: &State) -> bool {
    let first = |state: &State| {
        let bytes = rmp_serde::to_vec_named(state).ok()?;
        rmp_serde::from_slice(&bytes).ok().map(known)
    };
    one == other || first(one) == first(other)
}

/// Encodes a value as MessagePack, without the fields that the first release does not have.
fn known(mut content: Value) -> Vec<u8> {
    forget(&mut content);
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, &content).expect("memory takes it");
    bytes
}

fn forget(value: &mut Value) {
    if let Value::Map(fields) = value {
        let names = fields.iter().filter_map(|(name, _)| name.as_str());
        let names: Vec<String> = names.map(str::to_owned).collect();
        let is_later = |field: &Value| {
            LATER.iter().any(|(beside, later)| {
                field.as_str() == Some(later) && names.iter().any(|name| name == beside)
            })
        };
        fields.retain(|(name, _)| !is_later(name));
        fields.iter_mut().for_each(|(_, value)| forget(value));
    } else if let Value::Array(elements) = value {
        elements.iter_mut().for_each(forget);
    }
}
