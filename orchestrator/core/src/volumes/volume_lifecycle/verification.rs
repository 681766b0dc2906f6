//! Has a node read a volume's default snapshot back, by command or on a schedule.
//!
//! That can take hours, so it does not occupy the volume: moves and backups continue beside it.

use std::sync::Arc;

use super::record::{change, find};
use super::{backups, checks, operations, timing};
use crate::base::alarm::Alarm;
use crate::base::ids::CopyId;
use crate::base::refusal::ControlError;
use crate::objects::backups::{Verification, Verified};
use crate::objects::operation::{Check, Goal, RestoreRequest};
use crate::objects::options::volumes::{REPOSITORY, VERIFY};
use crate::objects::{Operation, Volume};
use crate::store::{State, Tx};

/// The verification of a volume that is in progress.
pub fn running_verification<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Operation>> {
    let mut operations = state.operations_of(name);
    operations.find(|operation| operation.goal() == Some(Goal::Verify))
}

/// Begins a verification, or returns the one in progress.
pub(crate) fn verify(tx: &mut Tx<'_>, name: &str) -> Result<CopyId, ControlError> {
    let volume = find(tx, name)?;
    begin(tx, &volume)
        .map_err(|why| ControlError::FailedPrecondition(format!("cannot verify {name}: {why}")))
}

fn begin(tx: &mut Tx<'_>, volume: &Volume) -> Result<CopyId, String> {
    if let Some(running) = running_verification(tx, &volume.name) {
        return Ok(running.id.clone());
    }
    let repository = super::repositories::default_repository(tx, volume);
    let repository = repository
        .ok_or_else(|| format!("it has no backups: give its service the label {REPOSITORY}"))?;
    let request = RestoreRequest {
        name: volume.name.clone(),
        repository: Some(repository),
        ..RestoreRequest::default()
    };
    let subject = backups::choice(tx, &request)?;
    // The volume's node and the managers have the secret anyway.
    let owner = volume.owner().and_then(|id| tx.node(id));
    let worker = owner
        .into_iter()
        .chain(tx.nodes().filter(|node| node.manager.is_some()))
        .find(|node| node.may_serve())
        .map(|node| node.id.clone())
        .ok_or("neither its node nor a manager is ready")?;
    let goal = Goal::Verify;
    Ok(checks::begin(tx, Check { subject, goal }, &worker))
}

/// Begins a verification that is due. It waits for the first backup, and for one in progress.
pub(super) fn follow_schedule(tx: &mut Tx<'_>, name: &String, alarm: &mut Alarm) {
    let now = tx.now();
    change(tx, name, |state, volume| {
        let known = volume.backups.verification_plan.as_ref();
        volume.backups.verification_plan = timing::plan(state, volume, VERIFY, known, now);
    });
    let Some(volume) = tx.volume(name).cloned() else {
        return;
    };
    let Some(plan) = &volume.backups.verification_plan else {
        return;
    };
    if plan.next_at > now {
        return alarm.set(plan.next_at);
    }
    let has_waited = volume
        .outcome
        .iter()
        .any(|outcome| outcome.at >= plan.next_at);
    if volume.backups.last.is_some()
        && (volume.operation.is_none() || has_waited)
        && let Err(error) = begin(tx, &volume)
    {
        let id = CopyId::from_random(tx.random());
        change(tx, name, |_, volume| record(volume, id, Err(error)));
    }
}

/// Stores the result. The schedule continues from now.
pub(super) fn record(volume: &mut Volume, id: CopyId, result: Result<Verified, String>) {
    let (backups, error) = (&mut volume.backups, result.as_ref().err().cloned());
    backups.verification = Some(Verification { id, error });
    backups.verified = result.ok().or(backups.verified.take());
    backups.verification_plan = None;
}

/// Ends a volume's verification without a result. Returns whether it had one.
pub(super) fn cancel(tx: &mut Tx<'_>, name: &str) -> bool {
    let Some(running) = running_verification(tx, name).cloned() else {
        return false;
    };
    operations::withdraw(tx, &running);
    change(tx, name, |_, volume| {
        volume.backups.verification_plan = None
    });
    true
}
