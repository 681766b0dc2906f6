//! `swarm restore --rehearsal`: turns a restored state into a copy that cannot act for its
//! original.
//!
//! What would reach the outside is removed from the state, so no loop has to know of rehearsals.

use std::collections::BTreeMap;

use orch_project::branch::Egress;

use crate::control::ControlError;
use crate::objects::cluster::{JoinTokens, RootCa};
use crate::objects::{Cluster, Runs, Service, ServiceSpec, Task, Volume};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding;

/// Separates a backup's state from its original. Call this before [`crate::control::restore`].
///
/// Without the original's nodes, the copy knows no address to call. With another CA, neither
/// cluster accepts a node of the other.
pub fn begin_rehearsal(
    tx: &mut Tx<'_>,
    root_ca: RootCa,
    join_tokens: JoinTokens,
    egress: Egress,
) -> Result<(), ControlError> {
    let original = State::clone(tx);
    let cluster = original.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::not_found("swarm", "default"))?;
    let services = original.services().map(|service| service.id.clone());
    let mut cluster = Cluster {
        root_ca,
        join_tokens,
        rotation: None,
        remote_api: None,
        removed_nodes: BTreeMap::new(),
        is_rehearsal: true,
        is_confined: egress == Egress::Closed,
        stopped_services: services.collect(),
        ..Cluster::clone(cluster)
    };
    cluster.spec.external_cas.clear();
    tx.remove(ObjectKey::BackupSchedule(cluster.id.clone()));
    tx.put(cluster);
    for task in original.tasks() {
        end_task(tx, task);
    }
    for node in original.nodes() {
        tx.remove(ObjectKey::Node(node.id.clone()));
        volume_binding::follow_removal(tx, node);
    }
    for ip in original.floating_ips() {
        tx.remove(ObjectKey::FloatingIp(ip.address));
    }
    for receiver in original.receivers() {
        tx.remove(ObjectKey::Receiver(receiver.name.clone()));
    }
    for token in original.tokens() {
        tx.remove(ObjectKey::Token(token.id.clone()));
    }
    for service in original.services() {
        tx.remove(ObjectKey::Stats(service.id.clone()));
        tx.put(Service {
            balance: None,
            ..Service::clone(service)
        });
    }
    for volume in original.volumes() {
        let mut volume = Volume::clone(volume);
        (volume.lease, volume.loss, volume.retry) = (None, None, None);
        (volume.backups.error, volume.backups.retention_error) = (None, None);
        tx.put(volume);
    }
    Ok(())
}

/// A replica ends as if it had fallen asleep. So it keeps its slot, after which its volumes may be
/// named, and gets a successor whatever its restart policy says.
fn end_task(tx: &mut Tx<'_>, task: &Task) {
    let is_replica = volume_binding::replica(task).is_some() && !task.runs_once && !task.is_canary;
    if !is_replica || task.desired == DesiredState::Remove {
        return tx.remove(ObjectKey::Task(task.id.clone()));
    }
    let mut task = task.clone();
    (task.desired, task.has_slept) = (DesiredState::Shutdown, true);
    if !task.status.state.is_terminal() {
        (task.status.state, task.status.since) = (TaskState::Shutdown, tx.now());
        task.status.message = "stopped for the rehearsal".to_owned();
    }
    tx.put(task);
}

/// Lets a service run that the rehearsal has stopped. A schedule holds from now on.
pub(crate) fn release(tx: &mut Tx<'_>, service: &mut Service) {
    let Some(mut cluster) = tx.cluster().map(|cluster| Cluster::clone(cluster)) else {
        return;
    };
    if cluster.stopped_services.remove(&service.id) {
        tx.put(cluster);
        if service.runs.is_some() {
            service.runs = Some(Runs::from(tx.now()));
        }
        tx.put(service.clone());
    }
}

/// Says how to start a service that the rehearsal has stopped.
pub(crate) fn stopped_notice(state: &State, spec: &ServiceSpec) -> Option<String> {
    let name = &spec.name;
    let service = state.service_by_name(name)?;
    state.is_stopped_for_rehearsal(&service.id).then(|| {
        format!("service {name} is stopped in this rehearsal: run \"orchctl service start {name}\"")
    })
}

/// Fails in a rehearsal, which must not have `feature`.
pub(crate) fn forbid(state: &State, feature: &str) -> Result<(), ControlError> {
    if state.is_rehearsal() {
        return Err(ControlError::FailedPrecondition(format!(
            "this swarm is a rehearsal, which has no {feature}: to replace its original, leave it \
             and restore without --rehearsal"
        )));
    }
    Ok(())
}
