//! Recovers a group whose data is lost from its best source, and says why if it cannot.

use std::collections::BTreeMap;

use super::adoption::Adoption;
use super::record::busy;
use super::replacement::Initiator;
use super::switch::{Source, Switch};
use super::{backups, eligibility, leases, moves, operations};
use crate::base::alarm::Alarm;
use crate::base::ids::CopyId;
use crate::objects::lease::Failures;
use crate::objects::operation::RestoreRequest;
use crate::store::Tx;
use crate::volumes::volume_binding::Group;

/// The service is down, so a recovery is retried this much more often than a move.
const URGENCY: u32 = 12;

pub(super) fn consider(tx: &mut Tx<'_>, name: &String, alarm: &mut Alarm) {
    if tx
        .volume(name)
        .is_none_or(|volume| volume.revocation().is_none())
    {
        return;
    }
    // All volumes of a group must come to the same status, or they would take turns to write it.
    let group = Group::of(tx, [name]);
    let failures = group
        .volumes()
        .find_map(|volume| volume.revocation()?.failures.clone());
    let status = match attempt(tx, &group, failures.as_ref(), alarm) {
        Ok(()) => "automatic recovery is restoring its last backup".to_owned(),
        Err(reason) => format!("automatic recovery waits: {reason}"),
    };
    for volume in group.volumes() {
        leases::change_revocation(tx, &volume.name, |own| own.status.clone_from(&status));
    }
}

fn attempt(
    tx: &mut Tx<'_>,
    group: &Group,
    failures: Option<&Failures>,
    alarm: &mut Alarm,
) -> Result<(), String> {
    if operations::of_group(tx, group)
        .iter()
        .any(|operation| operation.is_recovery())
    {
        return Ok(());
    }
    let adoption = Adoption::find(tx, group);
    let obstacle = match adoption {
        Some(_) => eligibility::outage_obstacle(tx, group),
        None => eligibility::obstacle(tx, group),
    };
    obstacle.map_or(Ok(()), Err)?;
    if let Some(failures) = failures {
        let delay = operations::retry_delay(failures.count) / URGENCY;
        if !alarm.has_elapsed(failures.last_at, delay, tx.now()) {
            return Err(failures.reason.clone());
        }
    }
    for volume in group.volumes() {
        operations::abort_stuck(tx, &volume.name);
        busy(tx, volume).map_or(Ok(()), Err)?;
    }
    if group.has_requests() {
        return Err("a user's request goes first".to_owned());
    }
    if let Some(adoption) = adoption {
        return adoption.commit(tx, group);
    }
    begin(tx, group, failures).inspect_err(|reason| {
        let now = tx.now();
        for volume in group.volumes() {
            leases::change_revocation(tx, &volume.name, |own| own.fail(reason, None, now));
        }
    })
}

/// Takes the recorded snapshots, whose age the leader has checked, and no others.
fn begin(tx: &mut Tx<'_>, group: &Group, failures: Option<&Failures>) -> Result<(), String> {
    let mut snapshots = BTreeMap::new();
    for volume in group.volumes() {
        if let Some(last) = eligibility::last_backup(volume) {
            let request = RestoreRequest {
                name: volume.name.clone(),
                repository: Some(last.repository.clone()),
                snapshot: Some(last.id.clone()),
                ..RestoreRequest::default()
            };
            snapshots.insert(volume.name.clone(), backups::choice(tx, &request)?);
        }
    }
    let untried = moves::choose(tx, group, |node| {
        failures.is_none_or(|failures| !failures.targets.contains(node))
    });
    let target = untried.or_else(|_| moves::choose(tx, group, |_| true))?;
    let source = Source::Snapshots {
        choices: snapshots,
        to: target,
    };
    let id = CopyId::from_random(tx.random());
    Switch {
        by: Initiator::Lease,
        source,
    }
    .begin(tx, id)
}
