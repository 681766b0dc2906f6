//! Keeps the containers of sidecars and owners in order on one node, also without a manager.
//!
//! A sidecar is created after its owner's container, starts while that runs, and stops before it or
//! as soon as it has ended.

use std::collections::{BTreeMap, BTreeSet};

use super::{Action, Container, ContainerState, Health, Step, observed};
use crate::base::ids::TaskId;
use crate::objects::task::TaskStatus;
use crate::objects::{Cause, Task};
use crate::tasks::task_state::TaskState;

const OWNER_ENDED: &str = "the task whose namespace it shares has ended";

/// What a task's owners and sidecars need to know about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// Whether it has ended, or is about to be stopped.
    is_over: bool,
    has_container: bool,
    /// Its process, while that can be joined.
    pid: Option<i64>,
    /// Whether it has a process, which the engine has not refused to stop.
    delays_owner: bool,
}

impl Peer {
    /// A task of which the node knows nothing.
    pub const GONE: Self = Self {
        is_over: true,
        has_container: false,
        pid: None,
        delays_owner: false,
    };

    /// Takes the same arguments as [`super::next`].
    pub fn of(task: Option<&Task>, status: &TaskStatus, container: Option<&Container>) -> Self {
        let process = container.and_then(|container| match container.state {
            ContainerState::Running { pid, health } => Some((pid, health)),
            ContainerState::Created | ContainerState::Ended(_) => None,
        });
        Self {
            is_over: !task.is_some_and(Task::is_wanted)
                || status.state.is_terminal()
                || status.is_unhealthy()
                || is_announced(status),
            has_container: container.is_some(),
            pid: process.and_then(|(pid, health)| (health != Health::Ending).then_some(pid)),
            delays_owner: process.is_some() && !status.cannot_stop,
        }
    }
}

/// A task that is an owner, a sidecar or both.
#[derive(Debug)]
struct Member {
    owners: BTreeSet<TaskId>,
    sidecars: BTreeSet<TaskId>,
    peer: Peer,
    /// The last process that was seen. Another one has other namespaces, as after a restart by
    /// hand.
    last_pid: Option<i64>,
    /// Whether it runs in the namespaces of an owner's earlier process.
    is_stranded: bool,
}

/// The owners and sidecars of one node.
#[derive(Debug, Default)]
pub struct Sidecars(BTreeMap<TaskId, Member>);

impl Sidecars {
    /// Takes the tasks of a new assignment. `peer` describes any task.
    pub fn assign<'a>(
        &mut self,
        tasks: impl Iterator<Item = &'a Task>,
        peer: impl Fn(&TaskId) -> Peer,
    ) {
        let mut known = std::mem::take(&mut self.0);
        for task in tasks {
            for owner in task.joined.values().map(|joined| &joined.task) {
                self.member(&mut known, &task.id)
                    .owners
                    .insert(owner.clone());
                self.member(&mut known, owner)
                    .sidecars
                    .insert(task.id.clone());
            }
        }
        for id in Vec::from_iter(self.0.keys().cloned()) {
            self.note(&id, peer(&id));
        }
    }

    fn member(&mut self, known: &mut BTreeMap<TaskId, Member>, id: &TaskId) -> &mut Member {
        self.0.entry(id.clone()).or_insert_with(|| {
            let old = known.remove(id);
            Member {
                owners: BTreeSet::new(),
                sidecars: BTreeSet::new(),
                peer: Peer::GONE,
                last_pid: old.as_ref().and_then(|old| old.last_pid),
                is_stranded: old.is_some_and(|old| old.is_stranded),
            }
        })
    }

    /// Takes the current state of a task. Returns the tasks whose next step may have changed.
    pub fn note(&mut self, id: &TaskId, peer: Peer) -> BTreeSet<TaskId> {
        let Some(member) = self.0.get_mut(id).filter(|member| member.peer != peer) else {
            return BTreeSet::new();
        };
        member.peer = peer;
        let (concerned, sidecars) = (&member.owners | &member.sidecars, member.sidecars.clone());
        if let Some(pid) = peer.pid
            && member.last_pid.replace(pid).is_some_and(|old| old != pid)
        {
            for id in &sidecars {
                if let Some(sidecar) = self.0.get_mut(id) {
                    sidecar.is_stranded |= sidecar.peer.delays_owner;
                }
            }
        }
        concerned
    }

    /// Corrects the `step` that [`super::next`] has returned for a task.
    pub fn adjust(
        &self,
        id: &TaskId,
        step: Step,
        status: &TaskStatus,
        container: Option<&Container>,
    ) -> Step {
        let Some(member) = self.0.get(id) else {
            return step;
        };
        let peer = |id: &TaskId| self.0.get(id).map_or(Peer::GONE, |other| other.peer);
        let mut owners = member.owners.iter().map(peer);
        let is_orphan = member.is_stranded || owners.clone().any(|owner| owner.is_over);
        let step = match is_orphan && !status.state.is_terminal() {
            true => without_owner(step, status, container),
            false => step,
        };
        let must_wait = match &step {
            Step::Act(Action::Prepare) => owners.any(|owner| !owner.has_container),
            Step::Act(Action::Start) => owners.any(|owner| owner.pid.is_none()),
            Step::Report(next) if next.state == TaskState::Starting && is_created(container) => {
                owners.any(|owner| owner.pid.is_none())
            }
            Step::Act(Action::Stop) => member.sidecars.iter().any(|id| peer(id).delays_owner),
            Step::Act(Action::Remove) | Step::Report(_) | Step::Wait | Step::Forget => false,
        };
        if must_wait { Step::Wait } else { step }
    }
}

/// Whether a status says that its task is being stopped. A hook's error replaces the other cause.
fn is_announced(status: &TaskStatus) -> bool {
    matches!(status.cause, Some(Cause::OwnerEnded | Cause::PreStopFailed))
}

fn is_created(container: Option<&Container>) -> bool {
    container.is_some_and(|container| container.state == ContainerState::Created)
}

/// Ends a sidecar that has lost its owner. It says so before it stops, so that its exit is not
/// taken for its own.
fn without_owner(usual: Step, status: &TaskStatus, container: Option<&Container>) -> Step {
    let is_announced = is_announced(status);
    match container.map(|container| &container.state) {
        Some(ContainerState::Running { .. })
            if is_announced || usual == Step::Act(Action::Stop) =>
        {
            Step::Act(Action::Stop)
        }
        Some(ContainerState::Running { .. }) => {
            let state = status.state.max(TaskState::Starting);
            let status = observed(state, OWNER_ENDED, container);
            Step::Report(status.during(Cause::OwnerEnded.with(OWNER_ENDED)))
        }
        Some(ContainerState::Ended(_)) if !is_announced => usual,
        Some(ContainerState::Ended(_) | ContainerState::Created) | None => {
            Step::Report(observed(TaskState::Shutdown, OWNER_ENDED, container))
        }
    }
}
