//! Placement preferences: spread evenly over the values of a label.

use crate::objects::Node;

/// The descriptor names no label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("placement preference \"{0}\" has no effect: use node.labels.NAME or engine.labels.NAME")]
pub struct InvalidPreference(pub String);

/// Spread evenly over the values of a label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Preference {
    /// A label of the node.
    NodeLabel(String),
    /// A label of the node's engine.
    EngineLabel(String),
}

impl Preference {
    /// Parses a spread descriptor.
    pub fn parse(descriptor: &str) -> Result<Self, InvalidPreference> {
        let named = |prefix| {
            descriptor
                .strip_prefix(prefix)
                .filter(|n: &&str| !n.is_empty())
        };
        if let Some(name) = named("node.labels.") {
            return Ok(Self::NodeLabel(name.to_owned()));
        }
        match named("engine.labels.") {
            Some(name) => Ok(Self::EngineLabel(name.to_owned())),
            None => Err(InvalidPreference(descriptor.to_owned())),
        }
    }

    /// The label's value on a node; empty if the node does not have the label.
    pub(super) fn value<'a>(&self, node: &'a Node) -> &'a str {
        let value = match self {
            Self::NodeLabel(name) => node.spec.labels.get(name),
            Self::EngineLabel(name) => node
                .description
                .as_ref()
                .and_then(|d| d.engine_labels.get(name)),
        };
        value.map_or("", String::as_str)
    }
}
