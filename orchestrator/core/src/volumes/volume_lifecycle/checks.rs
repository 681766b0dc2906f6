//! Begins and ends the operations that only read a repository.

use std::collections::BTreeSet;

use super::record::change;
use super::{first_backup, operations, repositories, verification};
use crate::base::ids::{CopyId, NodeId};
use crate::objects::Operation;
use crate::objects::backups::Verified;
use crate::objects::operation::{Check, Goal, OperationEvent, Work};
use crate::store::Tx;

/// Returns the operation's ID.
pub(super) fn begin(tx: &mut Tx<'_>, check: Check, worker: &NodeId) -> CopyId {
    let (id, work) = (
        CopyId::from_random(tx.random()),
        Work::Check(Box::new(check)),
    );
    operations::begin(tx, id.clone(), work, BTreeSet::new(), (None, worker));
    id
}

/// The loss of its node says nothing about the repository, so such a check has no result.
pub(super) fn advance(tx: &mut Tx<'_>, operation: &Operation, check: &Check) {
    let is_lost = tx.node(&operation.worker).is_none_or(|node| node.is_lost());
    let is_removed = tx.volume(&check.subject.volume).is_none();
    if is_lost || (is_removed && !repositories::may_create(operation)) {
        operations::withdraw(tx, operation);
    }
}

pub(super) fn report(tx: &mut Tx<'_>, operation: &Operation, check: &Check, event: OperationEvent) {
    let (name, id, now) = (&check.subject.volume, operation.id.clone(), tx.now());
    match event {
        OperationEvent::Done(_) | OperationEvent::Saved { .. } | OperationEvent::Reached(_) => {
            return;
        }
        OperationEvent::Progress(progress) => {
            tx.put(Operation {
                progress: Some(progress),
                ..operation.clone()
            });
            return;
        }
        OperationEvent::Failed(error) => change(tx, name, |_, volume| match check.goal {
            Goal::Survey(_) => first_backup::fail(volume, &error, now),
            Goal::Verify => verification::record(volume, id, Err(error)),
        }),
        OperationEvent::Surveyed(earlier) => {
            if repositories::may_create(operation) {
                repositories::remember(tx, operation);
            }
            change(tx, name, |state, volume| {
                first_backup::surveyed(state, volume, earlier)
            });
        }
        OperationEvent::Verified { snapshot, bytes } => {
            let verified = Verified {
                snapshot,
                at: now,
                bytes,
            };
            change(tx, name, |_, volume| {
                verification::record(volume, id, Ok(verified))
            });
        }
    }
    operations::withdraw(tx, operation);
}
