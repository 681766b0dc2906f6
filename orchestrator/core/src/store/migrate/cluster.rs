//! The steps for the cluster and its nodes.

use rmpv::Value;

use super::fields::Fields;
use crate::objects::Level;

/// The lost nodes of a restored cluster may have kept its level down for any time.
pub(super) fn raise_level(cluster: &mut Value) {
    if cluster["level"].as_u64() < Some(Level::PREVIOUS.0.into()) {
        cluster.set("level", Level::PREVIOUS.0);
    }
}

/// Version 0.1.0 reported neither its version nor its level, and 0.4.0 no copies of volumes.
pub(super) fn complete_description(node: &mut Value) {
    let Some(description) = node.field_mut("description") else {
        return;
    };
    if description["orchd"].as_str().is_none_or(str::is_empty) {
        description.set("orchd", "0.1.0");
    }
    let level = description["level"].as_u64().unwrap_or(1);
    description.set("level", level);
    if level < 5 {
        description.set("has_unknown_copies", true);
    }
}
