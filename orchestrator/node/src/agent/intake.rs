//! Receives assignments. The data plane follows them at once; new tasks wait until they are saved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::DesiredNetwork;
use orchd_loops::Round;
use tokio::sync::watch;

use super::desired::Desired;
use super::saved::SavedAssignment;

/// Pause before an assignment that could not be written is written again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// While a save takes longer than this, changes of known tasks are passed on at this interval.
const SLOW_SAVE: Duration = Duration::from_secs(1);

type Incoming = watch::Receiver<Option<Assignment>>;
type Outgoing = watch::Sender<Option<Arc<Assignment>>>;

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
pub async fn take_in(
    mut incoming: Incoming,
    kept: SavedAssignment,
    desired: Desired,
    outgoing: Outgoing,
) {
    // An assignment may have come before this task was spawned.
    incoming.mark_changed();
    let last = outgoing.borrow().as_ref().map(|last| last.network.clone());
    let saved = watch::Sender::new(last.unwrap_or_default());
    tokio::select! {
        () = follow_network(incoming.clone(), saved.subscribe(), desired) => {}
        () = follow_tasks(incoming, kept, &saved, &outgoing) => {}
    }
}

/// Only new encryption, a new key or a stricter policy waits until it is `saved`: a restarted orchd
/// applies what is on the disk, and must not return to plain text, an old key or an old permission.
async fn follow_network(
    mut incoming: Incoming,
    mut saved: watch::Receiver<Arc<DesiredNetwork>>,
    mut desired: Desired,
) {
    let mut is_waiting = false;
    loop {
        tokio::select! {
            changed = incoming.changed() => if changed.is_err() { return },
            Ok(()) = saved.changed(), if is_waiting => {}
            () = desired.follow_ports() => return,
        }
        let network = incoming
            .borrow_and_update()
            .as_ref()
            .map(Assignment::data_plane);
        let Some(network) = network else { continue };
        is_waiting = network.is_stricter_than(&saved.borrow_and_update());
        if !is_waiting {
            desired.set_assigned(network).await;
        }
    }
}

/// After a crash, orchd must know which task a started container belongs to. So new tasks wait for
/// a slow disk, and are rejected while it is full. Everything else is carried out: ending tasks
/// makes room.
async fn follow_tasks(
    mut incoming: Incoming,
    mut kept: SavedAssignment,
    saved_network: &watch::Sender<Arc<DesiredNetwork>>,
    outgoing: &Outgoing,
) {
    let (mut is_unsaved, mut was_slow) = (false, false);
    loop {
        tokio::select! {
            changed = incoming.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_PAUSE), if is_unsaved => {}
        }
        let Some(mut assignment) = incoming.borrow_and_update().clone() else {
            continue;
        };
        let _round = Round::begin();
        let last = outgoing.borrow().clone();
        let last = last.as_deref();
        // After a slow save, `last` may be newer than the disk.
        let is_saved = !std::mem::take(&mut was_slow) && !is_unsaved;
        if is_saved && Change::of(last, &assignment) == Change::Nothing {
            continue;
        }
        let mut saving = tokio::task::spawn_blocking(move || {
            let saved = kept.save(&assignment);
            (kept, assignment, saved)
        });
        let saved;
        (kept, assignment, saved) = loop {
            match tokio::time::timeout(SLOW_SAVE, &mut saving).await {
                Ok(Ok(returned)) => break returned,
                Ok(Err(error)) => {
                    return tracing::error!(%error, "cannot save assignments any more");
                }
                Err(_) => was_slow = true,
            }
            if let Some(last) = last {
                publish_known_tasks(outgoing, &incoming, last);
            }
        };
        saved_network.send_replace(assignment.network.clone());
        if let Err(error) = &saved {
            let reason = format!("its node cannot save its assignment: {error:#}");
            if !is_unsaved {
                tracing::error!(
                    reason,
                    "this node rejects new tasks until it can save its state"
                );
            }
            assignment.reject_new_tasks(last, &reason);
        }
        is_unsaved = saved.is_err();
        // Never an older assignment after a newer one.
        match was_slow && incoming.has_changed().unwrap_or(false) {
            true => publish_known_tasks(outgoing, &incoming, &assignment),
            false => publish(outgoing, assignment),
        }
    }
}

/// Passes on the latest assignment, without the tasks that `saved` lacks.
fn publish_known_tasks(outgoing: &Outgoing, incoming: &Incoming, saved: &Assignment) {
    let Some(mut latest) = incoming.borrow().clone() else {
        return;
    };
    let known: BTreeSet<_> = saved.tasks.iter().map(|task| &task.id).collect();
    latest.tasks.retain(|task| known.contains(&task.id));
    publish(outgoing, latest);
}

fn publish(outgoing: &Outgoing, assignment: Assignment) {
    let change = Change::of(outgoing.borrow().as_deref(), &assignment);
    // The others need not look at their tasks again when only the data plane has changed.
    outgoing.send_if_modified(|known| {
        *known = Some(Arc::new(assignment));
        change == Change::Tasks
    });
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::{NodeId, TaskId};
    use orch_core::objects::SlotId;

    use super::*;
    use crate::fixture::task_in;

    fn with_tasks(ids: &[u128]) -> Assignment {
        let task = |id: &u128| Arc::new(task_in(SlotId::Number(1), *id, Default::default()));
        Assignment {
            tasks: ids.iter().map(task).collect(),
            ..Assignment::default()
        }
    }

    #[test]
    fn change_of_traffic_is_passed_on_but_only_one_of_tasks_wakes_the_readers() {
        let (outgoing, reader) = watch::channel(Some(Arc::new(with_tasks(&[1]))));
        let mut next = with_tasks(&[1]);
        let name = (
            orch_core::networking::network::Vni(4096),
            "1.0.0.10".to_owned(),
        );
        Arc::make_mut(&mut next.network)
            .reverse_names
            .insert(name, "web".to_owned());
        publish(&outgoing, next.clone());
        assert_eq!(reader.borrow().as_deref(), Some(&next));
        assert!(!reader.has_changed().unwrap());
        publish(&outgoing, with_tasks(&[1, 2]));
        assert!(reader.has_changed().unwrap());
    }

    #[test]
    fn slow_disk_delays_new_tasks_but_not_the_removal_of_saved_ones() {
        let (_link, incoming) = watch::channel(Some(with_tasks(&[2, 3])));
        let outgoing = Outgoing::new(None);
        publish_known_tasks(&outgoing, &incoming, &with_tasks(&[1, 2]));
        assert_eq!(outgoing.borrow().as_deref(), Some(&with_tasks(&[2])));
    }

    #[tokio::test]
    async fn new_task_is_rejected_until_the_assignment_can_be_saved() {
        let root = tempfile::tempdir().unwrap();
        let seal = orchd_trust::fixtures::seal(root.path());
        let directory = root.path().join("agent");
        std::fs::write(&directory, "not a directory").unwrap();
        let kept = SavedAssignment::new(&directory, NodeId::from_random(1), seal);
        let (link, incoming) = watch::channel(None);
        let (outgoing, mut reader) = watch::channel(Some(Arc::new(with_tasks(&[1]))));
        let network = watch::Sender::default();
        let mut expect = async |tasks: usize, is_rejected: bool| {
            let is_expected = |assignment: &Assignment| {
                let id = TaskId::from_random(2);
                assignment.tasks.len() == tasks
                    && assignment.unreadable.contains_key(&id) == is_rejected
            };
            let waiting = reader.wait_for(|next| next.as_deref().is_some_and(is_expected));
            let seen = tokio::time::timeout(Duration::from_secs(60), waiting).await;
            assert!(seen.is_ok(), "no assignment with {tasks} tasks");
        };
        let leader = async {
            link.send_replace(Some(with_tasks(&[1, 2])));
            expect(1, true).await;
            std::fs::remove_file(&directory).unwrap();
            std::fs::create_dir(&directory).unwrap();
            expect(2, false).await;
            drop(link);
        };
        tokio::join!(follow_tasks(incoming, kept, &network, &outgoing), leader);
    }
}
