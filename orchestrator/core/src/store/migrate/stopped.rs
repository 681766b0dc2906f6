//! Up to 0.6.0, a stopped service had no replicas and a label with their number, or, if it was
//! global, a constraint that no node meets.

use rmpv::Value;

use super::fields::Fields;

const REPLICAS: &str = "orchctl.compose.stopped-replicas";
const NO_NODE: &str = "node.id==stopped-by-compose";

/// Gives a service its field, and its specs their own mode and constraints.
pub(super) fn of_service(service: &mut Value) {
    let was_constrained = ["spec", "previous_spec"].map(|name| is_constrained(&service[name]));
    if service.field_mut("spec").is_some_and(restore) {
        service.set("is_stopped", true);
    }
    service.field_mut("previous_spec").map(restore);
    // The constraint alone has put the spec on trial.
    if was_constrained.contains(&true)
        && service["spec"]["task"] == service["previous_spec"]["task"]
    {
        service.remove("trial");
        service.remove("update_status");
    }
}

/// The same for the specs that an entry of a project's history, or the input of a plan, has.
pub(super) fn of_specs(object: &mut Value) {
    for name in ["specs", "originals"] {
        for spec in values(object.field_mut(name)) {
            restore(spec);
        }
    }
    for planned in values(object.field_mut("services")) {
        planned.field_mut("spec").map(restore);
    }
}

/// The same for the specs that undo a project's last restore.
pub(super) fn of_stack(stack: &mut Value) {
    let last = stack.field_mut("last_restore");
    if let Some(deployment) = last.and_then(|last| last.field_mut("deployment")) {
        of_specs(deployment);
    }
}

fn values(map: Option<&mut Value>) -> Vec<&mut Value> {
    let Some(Value::Map(entries)) = map else {
        return Vec::new();
    };
    entries.iter_mut().map(|(_, value)| value).collect()
}

fn is_constrained(spec: &Value) -> bool {
    let constraints = spec["task"]["placement"]["constraints"].as_array();
    constraints.is_some_and(|all| all.contains(&NO_NODE.into()))
}

/// Undoes the stop in a spec. Returns whether it was stopped.
fn restore(spec: &mut Value) -> bool {
    let was_constrained = is_constrained(spec);
    let placement = spec
        .field_mut("task")
        .and_then(|it| it.field_mut("placement"));
    if let Some(Value::Array(all)) = placement.and_then(|it| it.field_mut("constraints")) {
        all.retain(|constraint| constraint.as_str() != Some(NO_NODE));
    }
    let Some(label) = spec.field_mut("labels").and_then(|it| it.remove(REPLICAS)) else {
        return was_constrained;
    };
    let remembered: u64 = label.as_str().and_then(|it| it.parse().ok()).unwrap_or(1);
    for (mode, name) in [
        ("Replicated", "replicas"),
        ("ReplicatedJob", "max_concurrent"),
    ] {
        // `service scale` may have given it replicas again.
        if let Some(mode) = spec.field_mut("mode").and_then(|it| it.field_mut(mode))
            && let Some(count) = mode.field_mut(name).filter(|it| it.as_u64() == Some(0))
        {
            *count = remembered.into();
            return true;
        }
    }
    was_constrained
}
