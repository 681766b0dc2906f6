//! Checks a sidecar against its owners.

use orch_project::Names;

use crate::control::ControlError;
use crate::objects::ServiceSpec;
use crate::objects::options::sleep::AFTER;
use crate::store::State;

/// An owner that does not exist is no error, because services may be created in any order.
pub(crate) fn check_owners(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    for (label, name) in spec.task.namespaces().joins() {
        let Some(owner) = state.service_by_name(name) else {
            continue;
        };
        let mut chain = state.owners_of(&owner.spec).into_iter().chain([owner]);
        let reason = if state.owner(spec, name).is_none() {
            "is not in the same stack: deploy both together".to_owned()
        } else if chain.any(|other| other.spec.task.owners().contains(&spec.name)) {
            format!(
                "shares a namespace of {} itself: remove one of the labels",
                spec.name
            )
        } else if spec.sleep_group().is_some() && spec.sleep_group() != owner.spec.sleep_group() {
            format!("does not sleep with it: give both the label {AFTER} in one stack, or neither")
        } else {
            continue;
        };
        return Err(ControlError::invalid(format!(
            "label {label}: service {name} {reason}"
        )));
    }
    Ok(())
}

pub(crate) fn warnings(state: &State, spec: &ServiceSpec, planned: &Names) -> Vec<String> {
    let owners = spec.task.owners().into_iter();
    let missing =
        owners.filter(|name| state.service_by_name(name).is_none() && !planned.contains(*name));
    missing
        .map(|name| format!("its tasks wait for the service {name}, which does not exist yet"))
        .collect()
}
