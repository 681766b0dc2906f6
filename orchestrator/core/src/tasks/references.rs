//! Checks that the objects which a service names exist.

use crate::base::refusal::ControlError;
use crate::networking::allocate::fixed;
use crate::objects::ServiceSpec;
use crate::store::State;

/// Fails unless every network of the spec exists and services may use it.
pub(crate) fn check_networks(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    if !spec.needs_network() {
        return Ok(());
    }
    for config in spec.networks() {
        let network = state
            .network(&config.target)
            .ok_or_else(|| ControlError::not_found("network", &config.target))?;
        if network.spec.ingress {
            return Err(ControlError::invalid(format!(
                "Service cannot be explicitly attached to the ingress network {:?}",
                network.spec.name
            )));
        }
    }
    fixed::check_ranges(state, spec)?;
    if spec.networks().is_empty() && state.ingress().is_none() {
        return Err(ControlError::FailedPrecondition(
            "service needs ingress network, but no ingress network is present".to_owned(),
        ));
    }
    Ok(())
}

/// Fails unless every secret and config of the spec exists.
pub(crate) fn check_files(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    for mount in &spec.task.container.files {
        let found = state.file(&mount.file).map(|file| file.kind);
        if found != Some(mount.kind) {
            let kind = mount.kind.as_str();
            return Err(ControlError::invalid(format!(
                "{kind} not found: {}",
                mount.source
            )));
        }
    }
    Ok(())
}
