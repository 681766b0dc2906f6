//! Describes volumes from the cluster's state.

use std::collections::{BTreeMap, BTreeSet};

use orch_api_types::orch;
use orch_core::objects::disk::DiskCopy;
use orch_core::objects::options::volumes::Policy;
use orch_core::objects::volume::{CopyStatus, Fate, OperationKind, Outcome};
use orch_core::objects::{Node, Operation, Volume};
use orch_core::store::State;
use orch_core::volumes::volume_binding::{self, describe_operation};
use orch_core::volumes::volume_lifecycle::{
    default_repository, describe_passed_over, pause_warning, running_verification, users_by_volume,
};

use super::scalar::rfc3339;

/// All volumes that a record, a service's last task or a node's report knows of, by name.
pub fn all(state: &State) -> BTreeMap<String, orch::Volume> {
    let mut all: BTreeMap<String, orch::Volume> = BTreeMap::from_iter(
        state
            .volumes()
            .map(|of| (of.name.clone(), tracked(state, of))),
    );
    for node in state.nodes() {
        let names = node.description.iter().flat_map(|known| &known.volumes);
        for name in names.filter(|name| !node.shares_volume(name)) {
            add_untracked(state, &mut all, name, node.name());
            if let Some(volume) = all.get_mut(name).filter(|_| state.volume(name).is_none()) {
                volume.copies.extend(copies_beside(node, name));
            }
        }
    }
    let mut users = users_by_volume(state, all.keys().map(String::as_str));
    let claimed = state
        .claims()
        .map(|of| (&of.key.volume, &of.current.hostname));
    let claimed: BTreeSet<_> = claimed.collect();
    let names = BTreeSet::from_iter(claimed.iter().map(|(name, _)| *name));
    for (name, volume) in &mut all {
        volume.services = users
            .remove(name)
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect();
        for copy in volume
            .copies
            .iter_mut()
            .filter(|copy| copy.current && copy.id.is_empty())
        {
            copy.current = !names.contains(name) || claimed.contains(&(name, &copy.node));
        }
        volume
            .copies
            .sort_by(|a, b| (!a.current, &a.node).cmp(&(!b.current, &b.node)));
    }
    all
}

/// The copies that a restore has set aside in a volume without a record.
fn copies_beside(node: &Node, name: &str) -> Vec<orch::VolumeCopy> {
    let copies = node
        .disk_volume(name)
        .into_iter()
        .flat_map(|disk| &disk.copies);
    let beside = copies.filter(|copy| !copy.is_in_place && !copy.is_staged());
    let described = beside.map(|copy| orch::VolumeCopy {
        node: node.name().to_owned(),
        id: copy.id.to_string(),
        as_of: copy.as_of.map(rfc3339),
        ..orch::VolumeCopy::default()
    });
    described.collect()
}

/// Adds a node's volume, unless the record accounts for it.
pub fn add_untracked(
    state: &State,
    all: &mut BTreeMap<String, orch::Volume>,
    name: &str,
    node: &str,
) {
    let record = state
        .volume_by_name(name)
        .filter(|of| of.candidates.is_empty());
    let volume = all.entry(name.to_owned()).or_insert_with(|| orch::Volume {
        name: name.to_owned(),
        policy: Policy::Prefer.as_str().to_owned(),
        ..orch::Volume::default()
    });
    let operation = record.and_then(|of| state.operation(of.operation.as_ref()?));
    let worker = operation.and_then(|of| state.node(&of.worker));
    let is_incoming = worker.is_some_and(|worker| worker.name() == node);
    if !is_incoming && volume.copies.iter().all(|copy| copy.node != node) {
        volume.copies.push(orch::VolumeCopy {
            node: node.to_owned(),
            current: record.is_none(),
            ..orch::VolumeCopy::default()
        });
    }
}

/// A volume with a record, without its services.
pub fn tracked(state: &State, volume: &Volume) -> orch::Volume {
    let operation = volume.operation.as_ref().and_then(|id| state.operation(id));
    let is_unbound = volume.policy == Policy::Prefer && !volume.candidates.is_empty();
    let problem = volume_binding::unavailability(state, volume).filter(|_| !is_unbound);
    let failed_move = volume.retry.as_ref().filter(|_| operation.is_none());
    let backups = &volume.backups;
    let requests = volume
        .queue
        .iter()
        .map(|queued| (&queued.id, queued.request.kind()));
    let clone = volume
        .waiting_clone()
        .map(|order| (&order.id, OperationKind::Clone));
    orch::Volume {
        name: volume.name.clone(),
        policy: volume.policy.as_str().to_owned(),
        services: Vec::new(),
        copies: copies(state, volume),
        problem: problem
            .or_else(|| Some(format!("its move has failed: {}", failed_move?.error)))
            .unwrap_or_default(),
        operation: operation.map(|operation| running(state, operation)),
        queued_operations: requests
            .chain(clone)
            .map(|(id, kind)| orch::VolumeOperation {
                id: id.to_string(),
                kind: kind.as_str().to_owned(),
                volumes: vec![volume.name.clone()],
                status: "queued".to_owned(),
                ..orch::VolumeOperation::default()
            })
            .collect(),
        last_operation: volume.outcome.as_ref().map(outcome),
        earlier_operations: volume.earlier_outcomes.iter().map(outcome).collect(),
        last_backup: backups.last.as_ref().map(|last| orch::VolumeBackup {
            snapshot: last.id.clone(),
            repository: last.repository.clone(),
            taken_at: rfc3339(last.taken_at),
        }),
        next_backup: backups.plan.as_ref().map(|plan| rfc3339(plan.next_at)),
        backup_error: backup_error(volume).unwrap_or_default(),
        installing: (volume.current.iter()).any(|copy| copy.status == CopyStatus::Staged),
        backup_repository: default_repository(state, volume).unwrap_or_default(),
        backup_warning: pause_warning(state, volume).unwrap_or_default(),
        recovery: volume.loss.as_ref().map(|loss| orch::VolumeLoss {
            time: rfc3339(loss.recovered_at),
            node: loss.hostname.clone(),
            lost_from: rfc3339(loss.from),
            lost_until: rfc3339(loss.until),
        }),
        retention_error: backups.retention_error.clone().unwrap_or_default(),
        passed_over: describe_passed_over(state, volume).unwrap_or_default(),
        verification: verification(state, volume),
    }
}

fn running(state: &State, operation: &Operation) -> orch::VolumeOperation {
    let progress = operation.progress.clone().unwrap_or_default();
    orch::VolumeOperation {
        id: operation.id.to_string(),
        kind: operation.kind().as_str().to_owned(),
        volumes: operation.volumes.iter().cloned().collect(),
        status: describe_operation(state, operation),
        progress: progress.message,
        downtime_milliseconds: progress
            .downtime
            .and_then(|downtime| downtime.as_millis().try_into().ok()),
    }
}

fn verification(state: &State, volume: &Volume) -> Option<orch::VolumeVerification> {
    let (backups, operation) = (&volume.backups, running_verification(state, &volume.name));
    let last = backups.verification.as_ref();
    let described = orch::VolumeVerification {
        running: operation.map(|operation| running(state, operation)),
        last_id: last.map(|last| last.id.to_string()).unwrap_or_default(),
        error: last.and_then(|last| last.error.clone()).unwrap_or_default(),
        last_success: backups
            .verified
            .as_ref()
            .map(|verified| orch::VerifiedSnapshot {
                snapshot: verified.snapshot.id.clone(),
                taken_at: rfc3339(verified.snapshot.time),
                verified_at: rfc3339(verified.at),
                bytes: verified.bytes,
            }),
        next_at: backups
            .verification_plan
            .as_ref()
            .map(|plan| rfc3339(plan.next_at)),
    };
    (described != orch::VolumeVerification::default()).then_some(described)
}

fn backup_error(volume: &Volume) -> Option<String> {
    let of_archive = volume.archive_error();
    let of_archive = of_archive.map(|it| format!("the data that a restore has replaced: {it}"));
    volume.backups.error.clone().or(of_archive)
}

fn outcome(outcome: &Outcome) -> orch::VolumeOutcome {
    orch::VolumeOutcome {
        id: outcome.id.to_string(),
        kind: outcome.kind.as_str().to_owned(),
        ended_at: rfc3339(outcome.at),
        succeeded: outcome.is_success,
        message: outcome.message.clone(),
    }
}

fn copies(state: &State, volume: &Volume) -> Vec<orch::VolumeCopy> {
    // The last size that a lost node has reported may be that of the empty volume.
    let is_up = |id| state.node(id).is_some_and(|node| node.may_serve());
    let current = volume.current.iter().map(|copy| orch::VolumeCopy {
        node: copy.place.hostname.clone(),
        id: copy.id.to_string(),
        current: true,
        size: volume.size.filter(|_| is_up(&copy.place.node)),
        ..orch::VolumeCopy::default()
    });
    let old = volume.old_copies.iter().filter_map(|copy| {
        let delete_at = match copy.fate {
            Fate::Moved { delete_at } => delete_at,
            Fate::Kept => copy.expires_at(),
            Fate::Deleted => return None,
        };
        let node = state.node(&copy.place.node);
        let on_disk = node.and_then(|node| node.disk_volume(&volume.name)?.copy(&copy.id));
        Some(orch::VolumeCopy {
            as_of: on_disk.and_then(|found| found.as_of).map(rfc3339),
            incomplete: on_disk.is_some_and(DiskCopy::is_incomplete),
            node: copy.place.hostname.clone(),
            id: copy.id.to_string(),
            unused_since: Some(rfc3339(copy.since)),
            delete_at: delete_at.map(rfc3339),
            replaced: copy.fate == Fate::Kept,
            ..orch::VolumeCopy::default()
        })
    });
    current.chain(old).collect()
}
