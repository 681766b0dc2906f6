//! Receives assignments: saves them first, then passes them to the parts that act on them.

use std::sync::Arc;
use std::time::Duration;

use orch_core::dispatch::Assignment;
use tokio::sync::watch;

use super::desired::Desired;
use super::saved::SavedAssignment;

/// Pause before an assignment that could not be written is written again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What an assignment changes for this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Nothing,
    /// Only the traffic between tasks, which the data plane carries.
    Traffic,
    Tasks,
}

impl Change {
    fn of(last: Option<&Assignment>, next: &Assignment) -> Self {
        let Some(last) = last else {
            return Self::Tasks;
        };
        match last.change_to(next) {
            None => Self::Nothing,
            Some(change) if change.is_of_traffic() => Self::Traffic,
            Some(_) => Self::Tasks,
        }
    }
}

/// Takes the assignments from the link. Ends when the link does. Changes of the traffic between
/// tasks are in `outgoing`, but do not wake its readers.
///
/// After a crash, orchd must know which task a started container belongs to. So while the disk is
/// full, new tasks are rejected. Everything else is carried out: ending tasks makes room.
pub async fn take_in(
    mut incoming: watch::Receiver<Option<Assignment>>,
    mut kept: SavedAssignment,
    mut desired: Desired,
    outgoing: watch::Sender<Option<Arc<Assignment>>>,
) {
    // An assignment may have come before this task was spawned.
    incoming.mark_changed();
    let mut is_unsaved = false;
    loop {
        let is_retry = tokio::select! {
            changed = incoming.changed() => match changed {
                Ok(()) => false,
                Err(_) => return,
            },
            () = desired.follow_ports() => return,
            () = tokio::time::sleep(RETRY_PAUSE), if is_unsaved => true,
        };
        let Some(mut assignment) = incoming.borrow_and_update().clone() else {
            continue;
        };
        let last = outgoing.borrow().clone();
        let last = last.as_deref();
        let network = (!is_retry).then(|| assignment.data_plane());
        let mut change = Change::of(last, &assignment);
        if is_unsaved || change != Change::Nothing {
            let saving = move || {
                let saved = kept.save(&assignment);
                (kept, assignment, saved)
            };
            let saved;
            (kept, assignment, saved) = match tokio::task::spawn_blocking(saving).await {
                Ok(returned) => returned,
                Err(error) => return tracing::error!(%error, "cannot save assignments any more"),
            };
            if let Err(error) = &saved {
                let reason = format!("its host cannot save what it has to run: {error:#}");
                if !is_unsaved {
                    tracing::error!(reason, "this host rejects new tasks until that works");
                }
                assignment.reject_new_tasks(last, &reason);
                change = Change::of(last, &assignment);
            }
            is_unsaved = saved.is_err();
        }
        if let Some(network) = network {
            desired.set_assigned(network);
        }
        if change != Change::Nothing {
            // The others need not look at their tasks again when only the data plane has changed.
            outgoing.send_if_modified(|known| {
                *known = Some(Arc::new(assignment));
                change == Change::Tasks
            });
        }
    }
}
