//! Volumes: a user's choice between the copies that a slot has used.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::base::ids::{NodeId, ServiceId};
use crate::control::ControlError;
use crate::objects::mount::MountSource;
use crate::objects::options::update::TWO_WRITERS;
use crate::objects::service::{PublishMode, UpdateOrder};
use crate::objects::{Node, OneWriter, Service, ServiceSpec, SlotId, Task, VolumeClaim};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::{self, cron};
use crate::tasks::schedule;
use crate::volumes::volume_lifecycle::{Source, Switch};

/// A service, and its claims in one slot or in all.
fn find(
    state: &State,
    id: &ServiceId,
    slot: Option<u64>,
) -> Result<(Arc<Service>, Vec<VolumeClaim>), ControlError> {
    let service = state
        .service(id)
        .ok_or_else(|| ControlError::not_found("service", id))?;
    let name = &service.spec.name;
    let claims = state.claims_of(name, slot.map_or(0..=u64::MAX, |slot| slot..=slot));
    let claims = claims.filter(|claim| !claim.key.is_host_path());
    let claims: Vec<VolumeClaim> = claims.map(|claim| VolumeClaim::clone(claim)).collect();
    if claims.is_empty() {
        let name = slot.map_or_else(|| name.clone(), |slot| format!("{name}.{slot}"));
        let message = format!("{name} has not used a local volume as a replica");
        return Err(ControlError::FailedPrecondition(message));
    }
    Ok((Arc::clone(service), claims))
}

/// Confirms the copies that one slot of a service uses, or all of its slots. Deletes nothing.
pub fn accept_volumes(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    slot: Option<u64>,
) -> Result<(), ControlError> {
    let has_accepted = crate::volumes::volume_lifecycle::accept_without_backup(tx, id, slot);
    let mut claims = match find(tx, id, slot) {
        Err(_) if has_accepted => return Ok(()),
        found => found?.1,
    };
    claims.retain(|claim| claim.left_behind().next().is_some());
    for mut claim in claims {
        if let Some(task) = tx.task(&claim.task).cloned() {
            tx.put(Task {
                warning: String::new(),
                ..Task::clone(&task)
            });
        }
        claim.accept();
        tx.put(claim);
    }
    Ok(())
}

/// Returns a slot to the copies that it used on `node`, and replaces its task. Deletes nothing.
pub fn revert_volumes(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    slot: u64,
    node: &NodeId,
) -> Result<(), ControlError> {
    let (service, mut claims) = find(tx, id, Some(slot))?;
    let node = crate::control::membership::node::get(tx, node)?;
    let mut volumes = claims
        .iter()
        .filter_map(|claim| tx.volume(&claim.key.volume));
    if let Some(volume) = volumes.find(|volume| volume.current.is_some()) {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {0} is tracked: choose its copy with \"orchctl volume adopt {0} --node {1}\"",
            volume.name,
            node.name()
        )));
    }
    claims.retain(|claim| claim.has_copy_on(&node));
    if !claims.is_empty() {
        revert_group(tx, &service, &node)?;
    }
    let mut nodes = schedule::explain(&tx.usage(), &service, tx.now()).into_iter();
    let obstacles = nodes.find(|of| of.node == node.id).map(|of| of.obstacles);
    let refusal = if claims.is_empty() {
        "it has left no copy of a volume there".to_owned()
    } else if service.runs_once() && cron::still_works(tx, &service) {
        "the job is still running; wait for it to finish".to_owned()
    } else {
        obstacles.unwrap_or_default().join("; ")
    };
    if !refusal.is_empty() {
        let (name, node) = (&service.spec.name, node.name());
        let message = format!("cannot return {name}.{slot} to node {node}: {refusal}");
        return Err(ControlError::FailedPrecondition(message));
    }
    switch_claims(tx, claims, &node)?;
    if tx.group_of(&service).next().is_none() {
        orchestrate::restart_slot(tx, &service, &SlotId::Number(slot));
    }
    Ok(())
}

/// Returns a service's placement group, if it has one, to `node`: its tasks cannot part.
fn revert_group(tx: &mut Tx<'_>, service: &Service, node: &Node) -> Result<(), ControlError> {
    for member in Vec::from_iter(tx.group_of(service).cloned()) {
        let claims = tx.claims_of(&member.spec.name, 0..=u64::MAX);
        let claims = claims.filter(|claim| !claim.key.is_host_path());
        let claims = Vec::from_iter(claims.map(|claim| VolumeClaim::clone(claim)));
        switch_claims(tx, claims, node)?;
        let slots = tx
            .tasks_of(Some(&member.id))
            .filter_map(|task| task.slot().cloned());
        for slot in slots.collect::<BTreeSet<SlotId>>() {
            orchestrate::restart_slot(tx, &member, &slot);
        }
    }
    Ok(())
}

fn switch_claims(
    tx: &mut Tx<'_>,
    claims: Vec<VolumeClaim>,
    node: &Node,
) -> Result<(), ControlError> {
    let on = node.id.clone();
    Switch::by_user(tx, Source::Claimed { claims, on }).map_err(ControlError::FailedPrecondition)
}

/// Whether a spec asks that the old and the new task of an update or a rollback overlap.
fn asks_to_overlap(spec: &ServiceSpec) -> bool {
    let mut configs = spec.update.iter().chain(&spec.rollback);
    let mut ports = spec.endpoint.ports.iter();
    // Tasks with a host port always stop first.
    configs.any(|config| config.order == UpdateOrder::StartFirst)
        && !ports.any(|port| port.mode == PublishMode::Host)
}

/// Says that a project's service stops first after all, unless the deployed one does so too.
pub(crate) fn one_writer_notice(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_overruled = |spec: &ServiceSpec| asks_to_overlap(spec) && spec.one_writer().is_some();
    let deployed = state.service_by_name(&spec.name);
    if !is_overruled(spec) || deployed.is_some_and(|it| is_overruled(&it.spec)) {
        return None;
    }
    let reason = match spec.one_writer()? {
        OneWriter::Store => "it is a database".to_owned(),
        OneWriter::Data(path) => format!(
            "it writes to {path}. If two versions may write there at once, as with uploads, put \
             '{TWO_WRITERS}: \"true\"' under its labels"
        ),
    };
    Some(format!(
        "{} stops before a new version starts, because {reason}",
        spec.name
    ))
}

/// A warning if the old and the new task of a service outside of projects write to the same data.
pub(crate) fn two_writers_warning(spec: &ServiceSpec) -> Option<String> {
    let overlaps = asks_to_overlap(spec) && !spec.is_of_project();
    let mounts = spec.task.container.mounts.iter();
    let mut shared = mounts.filter(|mount| overlaps && mount.holds_state());
    let data = shared.find_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => Some(format!("volume {}", name.as_ref()?)),
        MountSource::Bind { path, .. } => Some(path.clone()),
        MountSource::Tmpfs { .. } => None,
    })?;
    Some(format!(
        "with the order start-first, the old and the new task both write to {data}: use \
         stop-first, unless the program supports two writers"
    ))
}
