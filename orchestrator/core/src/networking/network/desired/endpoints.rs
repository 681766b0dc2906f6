//! Routes each address of a task to that task's node.

use std::cmp::Ordering;

use super::{PLACED, View, drain_time};
use crate::cluster::outage;
use crate::objects::Task;
use crate::tasks::task_state::{DesiredState, TaskState};

impl View<'_> {
    /// A task stays reachable until it has ended, also while it is being stopped.
    pub(super) fn add_endpoints(&mut self) {
        for task in self.tasks.clone() {
            let host = task.node.as_ref().and_then(|id| self.state.node(id));
            let Some(underlay) = host.and_then(|node| node.underlay()) else {
                continue;
            };
            if !PLACED.contains(&task.status.state) {
                continue;
            }
            for at in self.addresses(task) {
                let known = self.routed.get(&at);
                if known.is_none_or(|known| compare_claims(task, known).is_gt()) {
                    self.routed.insert(at, task);
                    self.out.endpoints.insert(at, underlay);
                    match outage::is_awaited(self.state, task) {
                        true => self.out.awaited.insert(at),
                        false => self.out.awaited.remove(&at),
                    };
                }
            }
        }
    }

    /// A task does not wait for the connections of a successor that has its address.
    pub(super) fn add_draining(&mut self) {
        for task in self.tasks.clone().into_iter().filter(|t| t.is_leaving()) {
            if !drain_time(self.state, task).is_zero() {
                let mut own = self.addresses(task);
                own.retain(|at| {
                    self.routed
                        .get(at)
                        .is_none_or(|routed| routed.id == task.id)
                });
                self.out.draining.extend(own);
            }
        }
    }
}

/// Of several tasks with one fixed address, the one that should run gets the packets. Without such
/// a task, one that is still stopping comes before its prepared replacement.
pub(super) fn claim(task: &Task) -> (bool, bool) {
    (
        task.desired == DesiredState::Running,
        task.status.state >= TaskState::Starting,
    )
}

fn compare_claims(one: &Task, other: &Task) -> Ordering {
    let by_age = one.meta.created_at.cmp(&other.meta.created_at);
    claim(one).cmp(&claim(other)).then(by_age)
}
