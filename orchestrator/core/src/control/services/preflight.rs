//! Finds the mistakes in a spec before a deployment has changed anything.

use super::artifact::check_platform;
use crate::control::ControlError;
use crate::networking::{allocate, http};
use crate::objects::{Node, ServiceSpec};
use crate::store::State;
use crate::tasks::schedule::may_run_on;
use crate::validate;

/// Fails if creating or updating the service would, or if no node could ever run it. Networks,
/// secrets, configs and files are not checked: the deployment creates them first.
pub fn check_service(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    crate::control::membership::upgrade::check_new_spec(state)?;
    validate::service_spec(spec)?;
    validate::schedule(spec)?;
    crate::control::stack::imports::check(state, spec)?;
    let existing = state.service_by_name(&spec.name);
    crate::control::volumes::volume_lifecycle::check_volume_labels(
        state,
        existing.map(|service| &service.spec),
        spec,
    )?;
    allocate::check_ports(state, existing.map(|service| &service.id), spec)?;
    http::routes::check(state, spec)?;
    http::bypasses::check(state, spec)?;
    check_platform(state, &spec.task.container)?;
    let task = &spec.task;
    let options = task.container.options();
    let mut nodes: Vec<&Node> = state.nodes().map(AsRef::as_ref).collect();
    let mut require = |what: String, has: &dyn Fn(&Node) -> bool| {
        nodes.retain(|node| has(node));
        match nodes.is_empty() && spec.replicas() != Some(0) {
            true => Err(ControlError::FailedPrecondition(format!(
                "no suitable node {what}"
            ))),
            false => Ok(()),
        }
    };
    let constraints = task.placement.constraints.join(", ");
    require(format!("meets the constraints {constraints}"), &|node| {
        may_run_on(&task.placement, node)
    })?;
    require(
        "allows privileged containers or host devices: start orchd with --allow-privileges"
            .to_owned(),
        &|node| {
            !options.need_permission() || node.description.iter().any(|host| host.allows_privileges)
        },
    )?;
    if let Some(runtime) = &options.runtime.name {
        require(
            format!("has the runtime {runtime}: add it to \"runtimes\" in a node's daemon.json"),
            &|node| node.has_runtime(runtime),
        )?;
    }
    let kinds = Vec::from_iter(task.resources.generic.keys().cloned()).join(", ");
    require(
        format!("announces the resource {kinds}: see dockerd --node-generic-resource"),
        &|node| {
            node.description
                .iter()
                .any(|host| host.generic.covers(&task.resources.generic))
        },
    )
}
