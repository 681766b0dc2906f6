//! The steps for the records of projects. The leader adds what other objects have kept.

use orch_project::labels::{NAMESPACE, PROJECT};
use rmpv::Value;

use super::fields::Fields;

/// Version 0.6.0 recorded only the mounts of removed services, and named flags like labels.
pub(super) fn begin_table_of_data(stack: &mut Value) {
    let Some(record) = stack.field_mut("record") else {
        return;
    };
    if let Some(mut removed) = record.remove("Removed") {
        for (old, new) in [("Mounts", "Data"), ("Flags", "FormerSettings")] {
            record.set(new, removed.remove(old).unwrap_or(Value::Map(Vec::new())));
        }
    }
    for field in ["Settings", "FormerSettings"] {
        if let Some(Value::Map(services)) = record.field_mut(field) {
            services
                .iter_mut()
                .for_each(|(_, flags)| drop_prefixes(flags));
        }
    }
}

fn drop_prefixes(flags: &mut Value) {
    let Value::Map(flags) = flags else { return };
    for (key, _) in flags {
        let name = key
            .as_str()
            .and_then(|it| it.strip_prefix("orchctl.compose.flag."));
        if let Some(name) = name.map(Value::from) {
            *key = name;
        }
    }
}

/// The config that `compose down` of version 0.5.0 has left lacks the label of its stack.
pub(super) fn give_mounts_to_stack(file: &mut Value) {
    let labels = file.field_mut("spec").and_then(|it| it.field_mut("labels"));
    if let Some(labels) = labels
        && labels["orchctl.compose.mounts"].is_str()
        && labels[PROJECT].is_str()
        && labels[NAMESPACE].is_nil()
    {
        let project = labels[PROJECT].clone();
        labels.set(NAMESPACE, project);
    }
}
