//! Flags to what the API is sent, pure. An object is changed in the JSON that the daemon gave, so
//! that a field that this client does not know survives.

pub mod balancer;
pub mod capabilities;
mod common;
mod create;
pub mod endpoint_options;
pub mod host_options;
pub mod network;
pub mod node;
pub mod proxy;
mod resolved;
pub mod schedule;
pub mod swarm;
mod update;

pub use create::{create, with_tag};
pub use resolved::Resolved;
pub use update::{scale, update, without_digest};

use orch_api_types::Labels;
use serde_json::{Map, Value};

use crate::flags::{FlagError, LabelEntry};

/// Why a combination of flags cannot become a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SpecError(String);

impl SpecError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl From<FlagError> for SpecError {
    fn from(error: FlagError) -> Self {
        Self(error.to_string())
    }
}

impl From<serde_json::Error> for SpecError {
    fn from(error: serde_json::Error) -> Self {
        Self(format!("cannot parse the daemon's current spec: {error}"))
    }
}

fn labels(entries: &[LabelEntry]) -> Labels {
    let entries = entries.iter();
    entries
        .map(|entry| (entry.key.clone(), entry.value.clone()))
        .collect()
}

/// A JSON object that is made field by field.
#[derive(Debug, Default)]
pub struct Spec(Map<String, Value>);

impl Spec {
    /// The JSON to post.
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    /// Adds a field.
    pub fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.0.insert(field.to_owned(), value.into());
    }

    /// Adds a field if there is a value for it.
    pub fn set_some<T: Into<Value>>(&mut self, field: &str, value: Option<T>) {
        if let Some(value) = value {
            self.set(field, value);
        }
    }
}
