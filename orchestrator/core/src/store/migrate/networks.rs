//! The step for networks.

use rmpv::Value;

use super::fields::Fields;

const DECLARED: &str = "orchctl.compose.declared";

/// In 0.6.0, a label had the settings that a project's files stated, as a JSON list.
pub(super) fn store_declared(network: &mut Value) {
    let Some(spec) = network.field_mut("spec") else {
        return;
    };
    let label = spec["labels"][DECLARED].as_str();
    let Some(settings) = label.and_then(|it| serde_json::from_str::<Vec<String>>(it).ok()) else {
        return;
    };
    spec.field_mut("labels").and_then(|it| it.remove(DECLARED));
    let settings = settings.into_iter().map(Value::from).collect();
    spec.set("declared", Value::Array(settings));
}
