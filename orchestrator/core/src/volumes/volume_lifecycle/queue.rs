//! Lets a user's move, backup or restore wait for the operation before it.

use super::operations::{self, CANCELED};
use super::record::{Need, change, find};
use super::{backups, clones, history, moves, repositories, restores, verification};
use crate::base::ids::CopyId;
use crate::base::refusal::ControlError;
use crate::objects::backups::Purpose;
use crate::objects::operation::{QueuedRequest, Request};
use crate::objects::volume::{OperationKind, Outcome};
use crate::store::{Entropy, State, Tx};
use crate::volumes::volume_binding::Group;

/// Begins an operation, and returns its ID. Fails if its volumes are busy.
pub(crate) fn begin(tx: &mut Tx<'_>, request: &Request) -> Result<CopyId, ControlError> {
    if awaits_repository(tx, request) {
        return enqueue(tx, request.clone());
    }
    make_way(tx, request);
    withdraw_backups(tx, request.volume(), Purpose::First);
    let id = CopyId::from_random(tx.random());
    begin_as(tx, request, id.clone()).map(|()| id)
}

/// A restore goes before the backups that no user has asked for, and before retention.
fn make_way(tx: &mut Tx<'_>, request: &Request) {
    if let Request::Restore(restore) = request {
        history::pin(tx, restore);
        for name in restore.companions.keys().chain([request.volume()]) {
            withdraw_unrequested_backups(tx, name);
        }
    }
}

/// Ends the backups of a volume's group that no user has asked for. They are made up later.
pub(crate) fn withdraw_unrequested_backups(tx: &mut Tx<'_>, name: &String) {
    withdraw_backups(tx, name, Purpose::First);
    withdraw_backups(tx, name, Purpose::Scheduled);
}

fn withdraw_backups(tx: &mut Tx<'_>, name: &String, purpose: Purpose) {
    for operation in operations::of_group(tx, &Group::of(tx, [name])) {
        if operation.purpose() == Some(purpose) {
            operations::withdraw(tx, &operation);
        }
    }
}

/// Whether it is a backup to a repository that another operation is creating.
fn awaits_repository(state: &State, request: &Request) -> bool {
    let Request::Backup { name, repository } = request else {
        return false;
    };
    let own = || Some(backups::method(state, state.volume(name)?).repository);
    repository
        .clone()
        .or_else(own)
        .is_some_and(|secret| repositories::is_being_created(state, &secret))
}

fn begin_as(tx: &mut Tx<'_>, request: &Request, id: CopyId) -> Result<(), ControlError> {
    match request {
        Request::Move { name, to } => moves::move_volume(tx, id, name, to.as_ref()),
        Request::Backup { name, repository } => backups::back_up(tx, id, name, repository.clone()),
        Request::Restore(request) => restores::restore(tx, id, request),
    }
}

/// Begins an operation now, or when its volumes are idle. Refuses one that could not begin even if
/// they were idle now.
pub(crate) fn enqueue(tx: &mut Tx<'_>, request: Request) -> Result<CopyId, ControlError> {
    let (name, kind) = (request.volume().clone(), request.kind());
    make_way(tx, &request);
    let group = Group::of(tx, [&name]);
    let running = operations::of_group(tx, &group);
    let mut queued = group.volumes().flat_map(|volume| &volume.queue);
    if queued.any(|other| other.request.kind() == kind) {
        return Err(ControlError::FailedPrecondition(format!(
            "a {} of volume {name} is already queued: wait for it, or run \"orchctl volume cancel \
             {name}\"",
            kind.as_str()
        )));
    }
    // A second backup saves later writes, but a second move or restore would undo the first one.
    let is_repeated =
        kind != OperationKind::Backup && running.iter().any(|other| other.kind() == kind);
    let is_stuck = (running.iter()).any(|other| operations::has_lost_node(tx, other));
    if (running.is_empty() || is_repeated || is_stuck) && !awaits_repository(tx, &request) {
        return begin(tx, &request);
    }
    let entropy = &mut Entropy::from_seed(0);
    let mut idle = Tx::new(tx, tx.now(), entropy).with_usage(&tx.usage());
    operations::abandon_all(&mut idle);
    begin(&mut idle, &request)?;
    let id = CopyId::from_random(tx.random());
    change(tx, &name, |_, volume| {
        let id = id.clone();
        volume.queue.push(QueuedRequest { id, request });
    });
    Ok(id)
}

/// Begins the next request of a volume once its group is idle. Returns what else it waits for.
pub(super) fn advance(tx: &mut Tx<'_>, name: &String) -> Option<Need> {
    while let Some(next) = next_request(tx, name) {
        if awaits_repository(tx, &next.request) {
            return Some(Need::Repository);
        }
        change(tx, name, |_, volume| drop(volume.queue.remove(0)));
        if let Err(error) = begin_as(tx, &next.request, next.id.clone()) {
            let outcome = Outcome::refusal(&next, &error.to_string(), tx.now());
            change(tx, name, |_, volume| volume.record_outcome(outcome));
        }
    }
    None
}

fn next_request(state: &State, name: &String) -> Option<QueuedRequest> {
    let next = state.volume(name)?.queue.first()?;
    let group = Group::of(state, [name]);
    // The node must first put the copy of a move or restore in place.
    let is_installing = group.volumes().any(|volume| {
        let owner = volume.owner().and_then(|id| state.node(id));
        volume.is_installing() && owner.is_some_and(|node| !node.is_lost())
    });
    let is_idle = operations::of_group(state, &group).is_empty() && !is_installing;
    is_idle.then(|| next.clone())
}

/// Aborts the operation of a volume, and fails the requests that wait for it.
pub(crate) fn cancel(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    let (volume, now) = (find(tx, name)?, tx.now());
    let was_running = operations::cancel(tx, &volume);
    clones::fail(tx, name, CANCELED);
    let was_verifying = verification::cancel(tx, name);
    change(tx, name, |_, volume| volume.fail_queue(CANCELED, now));
    match was_running
        || was_verifying
        || !volume.queue.is_empty()
        || volume.waiting_clone().is_some()
    {
        true => Ok(()),
        false => Err(ControlError::FailedPrecondition(format!(
            "no move, backup or restore of volume {name} is in progress"
        ))),
    }
}
