//! The order of owners and sidecars on their node.

use super::*;
use crate::objects::Joined;
use crate::tasks::agent::sidecars::{Peer, Sidecars};

const OWNER: usize = 0;
const SIDECAR: usize = 1;
/// The sidecar's own sidecar.
const LAST: usize = 2;

/// A chain of three tasks. Their containers change only when a test says so.
struct Node {
    tasks: [Task; 3],
    containers: [Option<Container>; 3],
    sidecars: Sidecars,
}

impl Node {
    fn new() -> Self {
        let tasks = [0, 1, 2].map(|index| {
            let mut task = task(DesiredState::Running);
            task.id = TaskId::from_random(index + 1);
            let joined = Joined {
                task: TaskId::from_random(index),
                container: String::new(),
            };
            task.joined
                .extend((index > 0).then(|| ("owner".to_owned(), joined)));
            task
        });
        let mut node = Self {
            tasks,
            containers: [None, None, None],
            sidecars: Sidecars::default(),
        };
        node.sidecars.assign(node.tasks.iter(), |_| Peer::GONE);
        (OWNER..=LAST).for_each(|index| node.note(index));
        node
    }

    fn running() -> Self {
        let mut node = Self::new();
        for index in OWNER..=LAST {
            node.see(index, running(Health::Unchecked));
        }
        assert_eq!(node.actions(), [None; 3]);
        node
    }

    fn note(&mut self, index: usize) {
        let task = &self.tasks[index];
        let peer = Peer::of(Some(task), &task.status, self.containers[index].as_ref());
        self.sidecars.note(&task.id, peer);
    }

    fn see(&mut self, index: usize, container: Container) {
        self.containers[index] = Some(container);
        self.note(index);
    }

    /// What each task does next, after its reports.
    fn actions(&mut self) -> [Option<Action>; 3] {
        [OWNER, SIDECAR, LAST].map(|index| {
            loop {
                self.note(index);
                let (task, container) = (&self.tasks[index], self.containers[index].as_ref());
                let step = next(Some(task), &task.status, container);
                match self
                    .sidecars
                    .adjust(&task.id, step, &task.status, container)
                {
                    Step::Report(status) => self.tasks[index].status = status,
                    Step::Act(action) => return Some(action),
                    Step::Wait | Step::Forget => return None,
                }
            }
        })
    }
}

#[test]
fn sidecar_is_created_and_started_after_its_owner() {
    let (prepare, start) = (Some(Action::Prepare), Some(Action::Start));
    let mut node = Node::new();
    assert_eq!(node.actions(), [prepare, None, None]);
    node.see(OWNER, created());
    assert_eq!(node.actions(), [start, prepare, None]);
    node.see(SIDECAR, created());
    assert_eq!(node.actions(), [start, None, prepare]);
    assert_eq!(node.tasks[SIDECAR].status.state, TaskState::Ready);
    node.see(OWNER, running(Health::Starting));
    assert_eq!(node.actions(), [None, start, prepare]);
}

#[test]
fn owner_stops_after_its_sidecars() {
    let stop = Some(Action::Stop);
    let mut node = Node::running();
    node.tasks[OWNER].desired = DesiredState::Shutdown;
    assert_eq!(node.actions(), [None, None, stop]);
    node.see(LAST, ended(143));
    assert_eq!(node.actions(), [None, stop, None]);
    node.tasks[SIDECAR].status.cannot_stop = true;
    node.note(SIDECAR);
    assert_eq!(node.actions()[OWNER], stop);
}

#[test]
fn node_stops_the_sidecars_of_a_crashed_owner_without_a_manager() {
    let mut node = Node::running();
    node.see(OWNER, ended(1));
    node.see(LAST, ended(0));
    assert_eq!(node.actions(), [None, Some(Action::Stop), None]);
    node.see(SIDECAR, ended(143));
    node.actions();
    // The last one has ended by itself.
    let states = node.tasks.map(|task| task.status.state);
    assert_eq!(
        states,
        [TaskState::Failed, TaskState::Shutdown, TaskState::Complete]
    );
}

#[test]
fn sidecar_of_an_ended_owner_never_starts() {
    let mut node = Node::new();
    node.see(OWNER, ended(1));
    node.see(SIDECAR, created());
    assert_eq!(node.actions(), [None; 3]);
    assert!(
        node.tasks
            .iter()
            .all(|task| task.status.state.is_terminal())
    );
}

#[test]
fn sidecar_ends_when_its_owner_was_restarted_by_hand() {
    let mut node = Node::running();
    let health = Health::Unchecked;
    node.see(
        OWNER,
        container(ContainerState::Running { pid: 43, health }),
    );
    assert_eq!(node.actions(), [None, None, Some(Action::Stop)]);
}

#[test]
fn failed_hook_does_not_delay_the_stop_of_a_sidecar() {
    let mut node = Node::running();
    node.see(SIDECAR, ended(1));
    node.tasks[LAST].status.cause = Some(Cause::PreStopFailed);
    assert_eq!(node.actions()[LAST], Some(Action::Stop));
    assert_eq!(node.tasks[LAST].status.cause, Some(Cause::PreStopFailed));
}
