//! Brings stored objects of earlier releases into today's format, while they are decoded.
//!
//! Nothing else in the store or above it knows an older format. The stored bytes stay as they are
//! until the next snapshot, so a migration can be interrupted and repeated. A step sees one object,
//! and no clock: all managers must get the same from a log entry as from a snapshot. A field that
//! is only new, and whose default means what earlier releases did, needs no step.

mod cluster;
mod fields;
mod networks;
mod stacks;
mod stopped;
mod tasks;
#[cfg(test)]
mod tests;
mod tokens;
mod volumes;

use rmpv::Value;

use self::fields::Fields;
use crate::base::codec;
use crate::objects::Level;

/// A change of one kind of object.
struct Step {
    /// The first level whose data does not need it.
    before: Level,
    /// The variant of [`super::Object`].
    kind: &'static str,
    /// The field of [`super::State`].
    table: &'static str,
    apply: fn(&mut Value),
}

/// In the order in which they are applied.
const STEPS: &[Step] = &[
    Step {
        before: Level(7),
        kind: "Cluster",
        table: "cluster",
        apply: cluster::raise_level,
    },
    Step {
        before: Level(7),
        kind: "Node",
        table: "nodes",
        apply: cluster::complete_description,
    },
    Step {
        before: Level(7),
        kind: "Task",
        table: "tasks",
        apply: tasks::store_reason,
    },
    Step {
        before: Level(7),
        kind: "Task",
        table: "tasks",
        apply: tasks::store_cause,
    },
    Step {
        before: Level(7),
        kind: "Service",
        table: "services",
        apply: stopped::of_service,
    },
    Step {
        before: Level(7),
        kind: "History",
        table: "history_entries",
        apply: stopped::of_specs,
    },
    Step {
        before: Level(7),
        kind: "PlanInput",
        table: "plan_inputs",
        apply: stopped::of_specs,
    },
    Step {
        before: Level(7),
        kind: "Stack",
        table: "stacks",
        apply: stopped::of_stack,
    },
    Step {
        before: Level(7),
        kind: "Volume",
        table: "volumes",
        apply: volumes::begin_lineage,
    },
    Step {
        before: Level(7),
        kind: "Operation",
        table: "operations",
        apply: volumes::name_writer,
    },
    Step {
        before: Level(7),
        kind: "Token",
        table: "tokens",
        apply: tokens::name_all_stacks,
    },
    Step {
        before: Level(7),
        kind: "Stack",
        table: "stacks",
        apply: stacks::begin_table_of_data,
    },
    Step {
        before: Level(7),
        kind: "File",
        table: "files",
        apply: stacks::give_mounts_to_stack,
    },
    Step {
        before: Level(7),
        kind: "Network",
        table: "networks",
        apply: networks::store_declared,
    },
];

/// What some bytes are.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// A list of [`super::Change`]s.
    Entry,
    /// A [`super::State`].
    Snapshot,
    /// A [`super::DatedState`].
    Backup,
}

/// Today's encoding of `bytes`, which have an older `format`. What has an unexpected shape stays as
/// it is, for the decoder to refuse.
pub(super) fn run(mut bytes: &[u8], format: Level, content: Content) -> Result<Vec<u8>, String> {
    let mut value = rmpv::decode::read_value(&mut bytes).map_err(|error| error.to_string())?;
    for step in STEPS.iter().filter(|step| format < step.before) {
        let objects = match content {
            Content::Entry => in_entry(&mut value, step),
            Content::Snapshot => in_state(&mut value, step),
            Content::Backup => value.field_mut("state").and_then(|it| in_state(it, step)),
        };
        objects.into_iter().flatten().for_each(step.apply);
    }
    codec::append(Vec::new(), &value).map_err(|error| error.to_string())
}

fn in_entry<'a>(entry: &'a mut Value, step: &Step) -> Option<Vec<&'a mut Value>> {
    let Value::Array(changes) = entry else {
        return None;
    };
    let written = changes.iter_mut().filter_map(|it| it.field_mut("Put"));
    Some(written.filter_map(|it| it.field_mut(step.kind)).collect())
}

fn in_state<'a>(state: &'a mut Value, step: &Step) -> Option<Vec<&'a mut Value>> {
    let table = state.field_mut(step.table)?;
    // The cluster is a singleton, so it has no table.
    if step.kind == "Cluster" {
        return Some(vec![table]);
    }
    let Value::Map(objects) = table else {
        return None;
    };
    Some(objects.iter_mut().map(|(_, object)| object).collect())
}
