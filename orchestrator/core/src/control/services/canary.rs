//! Begins and promotes canary updates. The orchestrator runs the canary.

use std::collections::BTreeSet;

use crate::base::ids::ServiceId;
use crate::control::ControlError;
use crate::networking::http::routes::{destination, locations};
use crate::objects::options::update::CANARY;
use crate::objects::service::{CanaryPhase, UpdateState, UpdateStatus};
use crate::objects::{Service, ServiceSpec};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::is_settled;
use crate::tasks::references::check_files;

/// Begins, continues or ends the canary phase of `new`, which is `old` after a user's update.
pub(crate) fn follow_update(
    tx: &Tx<'_>,
    old: &Service,
    new: &mut Service,
) -> Result<(), ControlError> {
    let phase = old.canary();
    let has_same_tasks = old.spec.task.is_equivalent(&new.spec.task);
    if phase.is_some() {
        new.update_status = None;
    } else if has_same_tasks || !needs_canary(tx, old, &new.spec) {
        return Ok(());
    }
    let earlier = spec_before_unproven_update(tx, old);
    let stable = earlier.unwrap_or(&old.spec);
    if stable.task.is_equivalent(&new.spec.task) {
        return Ok(());
    }
    if earlier.is_some() {
        // A rollback returns to the stable tasks, but not to their number.
        let mode = new.spec.mode.clone();
        new.previous_spec = Some(Box::new(ServiceSpec {
            mode,
            ..stable.clone()
        }));
    }
    if new.spec.options().canary_percent.is_none() {
        return Ok(());
    }
    check_shared_endpoint(stable, &new.spec)?;
    // What is in force already does no further harm.
    if check_shared_labels(&old.spec, &new.spec).is_err() {
        check_shared_labels(stable, &new.spec)?;
    }
    if changes_route(stable, &old.spec, &new.spec) {
        return Err(shared("port and protocol in the routes", &new.spec));
    }
    if has_same_tasks {
        new.update_status.clone_from(&old.update_status);
        return Ok(());
    }
    if phase.is_none() && earlier.is_some() {
        // That spec's version is no longer known, so it gets an unused one.
        new.spec_version += 1;
    }
    let stable_version = new.spec_version - 1;
    new.update_status = Some(UpdateStatus {
        canary: phase.or(Some(CanaryPhase { stable_version })),
        ..UpdateStatus::begin(UpdateState::Updating, tx.now(), "starting the canary")
    });
    Ok(())
}

/// A service without tasks has no clients to protect.
fn needs_canary(state: &State, old: &Service, spec: &ServiceSpec) -> bool {
    spec.options().canary_percent.is_some()
        && spec.replicas() != Some(0)
        && !old.runs_once()
        && state.tasks_of(Some(&old.id)).any(|task| task.is_wanted())
}

/// The previous spec, if the current one is on trial, only has a canary, or has failed its update.
fn spec_before_unproven_update<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    if let Some(stable) = service.stable_spec() {
        return Some(stable);
    }
    let (status, previous) = (
        service.update_status.as_ref()?,
        service.previous_spec.as_deref()?,
    );
    let has_failed = status.state == UpdateState::Paused && check_files(state, previous).is_ok();
    (status.canary.is_some() || has_failed).then_some(previous)
}

/// Networks and ports change for all tasks at once, which would cut the stable ones off.
fn check_shared_endpoint(stable: &ServiceSpec, new: &ServiceSpec) -> Result<(), ControlError> {
    let networks = |spec: &ServiceSpec| -> BTreeSet<_> {
        spec.networks()
            .iter()
            .map(|network| network.target.clone())
            .collect()
    };
    let ports: BTreeSet<_> = new.endpoint.ports.iter().collect();
    let what = if networks(stable) != networks(new) {
        "networks"
    } else if !stable
        .endpoint
        .ports
        .iter()
        .all(|port| ports.contains(port))
    {
        "published ports"
    } else {
        return Ok(());
    };
    Err(shared(what, new))
}

fn shared(what: &str, new: &ServiceSpec) -> ControlError {
    ControlError::invalid(format!(
        "a canary update cannot change the {what} of service {}, because the stable tasks share \
         them: make that change in an update without the label {CANARY}",
        new.name
    ))
}

/// A service's labels also apply to all tasks at once, so they must still suit the stable ones.
fn check_shared_labels(stable: &ServiceSpec, new: &ServiceSpec) -> Result<(), ControlError> {
    let [before, policy] =
        [stable, new].map(|spec| spec.options().policy.clone().unwrap_or_default());
    if policy.is_stricter_than(&before) {
        return Err(ControlError::invalid(format!(
            "a canary update cannot restrict the network policy of service {}, because the stable \
             tasks share it: keep the current rules as they are and only add to them, then \
             restrict the policy once the update has completed",
            new.name
        )));
    }
    // A policy implies rules for the DNS servers of the current spec.
    let [old_servers, servers] = [stable, new].map(|spec| &spec.task.container.dns.nameservers);
    let keeps_servers = old_servers.iter().all(|server| servers.contains(server));
    if policy.to.is_some() && !policy.is_audit && !keeps_servers {
        return Err(shared("DNS servers in the network policy", new));
    }
    let address = |spec: &ServiceSpec, port| spec.options().endpoint.addresses(port);
    let mut ports = stable.endpoint.ports.iter();
    if ports.any(|port| address(stable, port) != address(new, port)) {
        return Err(shared("published ports", new));
    }
    let is_redirected = |(key, old): (&String, &String)| {
        key.starts_with("traefik.")
            && key.to_lowercase().contains(".loadbalancer.server.")
            && new.labels.get(key).is_some_and(|value| value != old)
    };
    match stable.labels.iter().any(is_redirected) {
        true => Err(shared("Traefik port and scheme", new)),
        false => Ok(()),
    }
}

/// Whether requests that `stable` routes get another port or protocol, which is not yet in force.
fn changes_route(stable: &ServiceSpec, current: &ServiceSpec, new: &ServiceSpec) -> bool {
    locations(stable).chain(locations(new)).any(|location| {
        let [before, now, after] = [stable, current, new].map(|spec| destination(spec, location));
        before.is_some() && after.is_some() && after != before && after != now
    })
}

/// The ports on which a canary is failing, given the `ejected` ports of it and of each serving
/// stable task. A port that all of those refuse too is just closed, and was mistyped or scanned.
pub fn failing_canary_ports(ejected: &BTreeSet<u16>, stable: &[BTreeSet<u16>]) -> BTreeSet<u16> {
    let is_open =
        |port: &u16| stable.is_empty() || stable.iter().any(|ports| !ports.contains(port));
    ejected.iter().copied().filter(is_open).collect()
}

/// Continues an update that is held at its canary.
pub fn promote_service(tx: &mut Tx<'_>, id: &ServiceId, version: u64) -> Result<(), ControlError> {
    let service = tx
        .service(id)
        .ok_or_else(|| ControlError::not_found("service", id))?;
    if !service.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    let name = &service.spec.name;
    if service.canary().is_none() {
        let last = service.update_status.as_ref();
        let last = last
            .map(|status| format!(": {}", status.message))
            .unwrap_or_default();
        let message = format!("service {name} has no canary to promote{last}");
        return Err(ControlError::FailedPrecondition(message));
    }
    let is_running = tx.tasks_of(Some(id)).any(|task| {
        task.spec_version == service.spec_version && is_settled(tx, task) && !task.is_unhealthy()
    });
    if !is_running {
        return Err(ControlError::FailedPrecondition(format!(
            "the canary of service {name} is not running: see \"orchctl why {name}\", or remove \
             the label {CANARY} to update without it"
        )));
    }
    let mut service = Service::clone(service);
    service.update_status = Some(UpdateStatus::updating(tx.now()));
    tx.put(service);
    Ok(())
}
