//! Places pending tasks that have the same requirements.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::history::History;
use super::nodes::{NodeInfo, index_of};
use super::rank::{Rank, Ranking};
use super::request::Request;
use super::spread::Spread;
use super::tracked::{self, Destination};
use super::{admission, filter, volumes};
use crate::base::alarm::Alarm;
use crate::base::ids::{NodeId, ServiceId};
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::task::TaskStatus;
use crate::objects::{Cause, Problem, Task};
use crate::store::usage::{Fit, Usage};
use crate::store::{State, Tx};
use crate::tasks::sidecars;
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_binding::{Binding, anchor};

/// Up to this many replacements are ranked one by one, each without its own predecessor. More are
/// ranked together, so that the cost is not tasks times nodes.
const RANKED_ALONE: usize = 64;

/// A service with a task that waits for the node with its data.
#[derive(Debug)]
pub struct Wait {
    pub(crate) service: ServiceId,
    pub(crate) node: NodeId,
    /// When the task stops waiting, even if nothing changes.
    pub(crate) until: Option<Timestamp>,
}

/// Tasks of one service and one spec.
pub(super) struct Group {
    request: Request,
    history: History,
    /// As at the start of the pass.
    usage: Usage,
    /// Those that have no node yet.
    tasks: Vec<Arc<Task>>,
    /// Those that wait for the node with their data.
    waiting: Vec<Arc<Task>>,
    /// Those with tracked volumes, or with other data that they must stay with.
    tracked: Vec<Arc<Task>>,
}

impl Group {
    pub(super) fn new(usage: &Usage, tasks: Vec<Arc<Task>>) -> Option<Self> {
        let state = usage.state();
        let request = Request::of(state, tasks.first()?)?;
        let history = History::of(state, &request.service);
        let is_free = |task: &Arc<Task>| {
            Binding::of(state, task).is_empty()
                && anchor(state, task, history.before(task)).is_none()
        };
        let (tasks, tracked) = tasks.into_iter().partition(is_free);
        Some(Self {
            request,
            history,
            usage: usage.clone(),
            tasks,
            tracked,
            waiting: Vec::new(),
        })
    }

    /// Places the tasks that belong on one node: they were made for it, or it has their data.
    pub(super) fn place_bound(&mut self, tx: &mut Tx<'_>, nodes: &mut [NodeInfo]) {
        if let Some(task) = self.tasks.iter().chain(&self.tracked).next() {
            self.request.follow_owners(tx, &task.spec);
        }
        self.place_tracked(tx, nodes, false);
        for task in std::mem::take(&mut self.tasks) {
            if self.request.group_node.is_none() {
                self.request.follow_group(tx);
            }
            let bound = match &task.node {
                Some(id) => index_of(nodes, id),
                None if task.spec.container.mounts.is_empty() || planted::is(Fault::LeaveData) => {
                    None
                }
                None => volumes::home(tx, &self.history, &task, nodes),
            };
            let waits = |index: &usize| {
                task.node.is_none()
                    && self
                        .reason_to_wait(tx, &task, &nodes[*index], &mut Alarm::default())
                        .is_some()
            };
            if bound.iter().any(waits) {
                self.waiting.push(task);
            } else if !self.try_node(tx, &task, nodes, bound) {
                self.tasks.push(task);
            }
        }
    }

    /// One at a time, because a task that `may_choose` its node does so for its volumes too.
    fn place_tracked(&mut self, tx: &mut Tx<'_>, nodes: &mut [NodeInfo], may_choose: bool) {
        for task in std::mem::take(&mut self.tracked) {
            let left = match self.destination(tx, &task, nodes) {
                Destination::Node(index) => {
                    self.assign(tx, &task, &mut nodes[index]);
                    Vec::new()
                }
                Destination::Anywhere if may_choose => {
                    self.request.follow_group(tx);
                    self.place(tx, vec![task], nodes)
                }
                Destination::Anywhere | Destination::Wait(..) => vec![task],
            };
            self.tracked.extend(left);
        }
    }

    fn destination(&self, tx: &Tx<'_>, task: &Task, nodes: &[NodeInfo]) -> Destination {
        let binding = Binding::of(tx, task);
        let asked = (&self.request, &self.history);
        let of_volumes = tracked::destination(tx, asked, (task, &binding), nodes);
        match anchor(tx, task, self.history.before(task)) {
            Some(anchor) => tracked::restrict(tx, asked, task, (of_volumes, anchor), nodes),
            None => of_volumes,
        }
    }

    /// Places the other tasks, most of them where their service has the fewest tasks.
    pub(super) fn place_others(&mut self, tx: &mut Tx<'_>, nodes: &mut [NodeInfo]) {
        self.place_tracked(tx, nodes, true);
        if self.tasks.first().is_none_or(|task| task.node.is_some()) {
            return;
        }
        let mut tasks = std::mem::take(&mut self.tasks);
        self.request.follow_group(tx);
        // The first task of a placement group chooses the node for the others.
        while self.request.is_grouped && self.request.group_node.is_none() && !tasks.is_empty() {
            let left = self.place(tx, vec![tasks.remove(0)], nodes);
            self.tasks.extend(left);
            self.request.follow_group(tx);
        }
        let left = self.place(tx, tasks, nodes);
        self.tasks.extend(left);
    }

    /// Returns the tasks that fit on no node.
    fn place(
        &self,
        tx: &mut Tx<'_>,
        mut tasks: Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
    ) -> Vec<Arc<Task>> {
        tasks.retain(|task| {
            let fits = |info: &NodeInfo| self.history.obstacle(&self.request, task, info).is_none();
            let with_volume = volumes::existing(tx, (&self.request, task), nodes, fits);
            !self.try_node(tx, task, nodes, with_volume)
        });
        self.return_after_sleep(tx, &mut tasks, nodes);
        let mut waiting = self.return_to_containers(tx, &mut tasks, nodes);
        self.retry_rejected(tx, &mut tasks, nodes);
        // Clients of a host port know the node.
        if !self.request.ports.is_empty() {
            self.succeed_in_place(tx, &mut tasks, nodes);
        }
        self.spread(tx, &mut tasks, nodes, |_| true);
        self.succeed_in_place(tx, &mut tasks, nodes);
        tasks.append(&mut waiting);
        tasks
    }

    /// Places tasks on the nodes with the containers that they can inherit, unless they fail there.
    /// Takes out those that fit there as soon as their predecessors have exited.
    fn return_to_containers(
        &self,
        tx: &mut Tx<'_>,
        tasks: &mut Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
    ) -> Vec<Arc<Task>> {
        let mut waiting = Vec::new();
        tasks.retain(|task| {
            let donor = self.history.donor(tx, task).filter(|old| !old.has_slept);
            let Some((old, index)) =
                donor.and_then(|old| Some((old, index_of(nodes, old.node.as_ref()?)?)))
            else {
                return true;
            };
            let info = &nodes[index];
            let rejected = self.history.rejected_by(task, tx.now());
            if info.is_failing(&self.request) || rejected.contains(&info.node.id) {
                return true;
            }
            let waits = old.occupies_node() && self.can_run_on(&info.without(old, &self.request));
            if self.try_node(tx, task, nodes, Some(index)) {
                return false;
            }
            waiting.extend(waits.then(|| Arc::clone(task)));
            !waits
        });
        waiting
    }

    /// Places waking tasks on their last nodes, which have their images, if there is room.
    fn return_after_sleep(
        &self,
        tx: &mut Tx<'_>,
        tasks: &mut Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
    ) {
        tasks.retain(|task| {
            let last = self
                .history
                .before(task)
                .next()
                .filter(|last| last.has_slept && last.has_started());
            let index = last.and_then(|last| index_of(nodes, last.node.as_ref()?));
            let index =
                index.filter(|index| nodes[*index].memory.fit(self.request.demand) == Fit::Good);
            !self.try_node(tx, task, nodes, index)
        });
    }

    /// Places tasks whose predecessors were rejected, mostly for want of their image: on a node
    /// that has run that image, or else on one that was not tried.
    fn retry_rejected(&self, tx: &mut Tx<'_>, tasks: &mut Vec<Arc<Task>>, nodes: &mut [NodeInfo]) {
        let mut with_image: Option<BTreeSet<NodeId>> = None;
        tasks.retain(|task| {
            let rejected = self.history.rejected_by(task, tx.now());
            if rejected.is_empty() {
                return true;
            }
            let with_image = with_image.get_or_insert_with(|| nodes_with_image(tx, task));
            let mut left = vec![Arc::clone(task)];
            self.spread(tx, &mut left, nodes, |id| {
                !rejected.contains(id) && with_image.contains(id)
            });
            self.spread(tx, &mut left, nodes, |id| !rejected.contains(id));
            !left.is_empty()
        });
    }

    /// Gives tasks of a stop-first update the places of their predecessors.
    fn succeed_in_place(
        &self,
        tx: &mut Tx<'_>,
        tasks: &mut Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
    ) {
        tasks.retain(|task| {
            let old = self.history.yielding_to(task);
            let index = old.and_then(|old| index_of(nodes, old.node.as_ref()?));
            !self.try_node(tx, task, nodes, index)
        });
    }

    /// Spreads tasks over the nodes that are `allowed`, and leaves those that fit on none.
    fn spread(
        &self,
        tx: &mut Tx<'_>,
        tasks: &mut Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
        allowed: impl Fn(&NodeId) -> bool,
    ) {
        if tasks.is_empty() {
            return;
        }
        let superseded = self.history.superseded();
        let predecessor = |task: &Arc<Task>| self.history.predecessor(&self.usage, task);
        let is_alone =
            tasks.len() <= RANKED_ALONE && tasks.iter().any(|task| predecessor(task).is_some());
        let all = std::mem::take(tasks);
        for batch in all.chunks(if is_alone { 1 } else { all.len() }) {
            let is_candidate = |info: &NodeInfo| allowed(&info.node.id) && self.can_run_on(info);
            let mut candidates =
                Vec::from_iter((0..nodes.len()).filter(|i| is_candidate(&nodes[*i])));
            let ranking = Ranking::new(
                (&self.request, &superseded),
                batch.first().filter(|_| is_alone).and_then(predecessor),
                candidates.iter().map(|index| &nodes[*index]),
            );
            let mut left = batch.to_vec();
            // Preferences choose a branch before a node, and would choose a branch of full nodes.
            if !self.request.preferences.is_empty() {
                let has_room = |rank: &Rank| rank.fit == Fit::Good && !rank.failing;
                self.fill(tx, &mut left, nodes, (&ranking, &candidates), has_room);
                candidates.retain(|index| left.is_empty() || self.can_run_on(&nodes[*index]));
            }
            self.fill(tx, &mut left, nodes, (&ranking, &candidates), |_| true);
            tasks.append(&mut left);
        }
    }

    /// Gives tasks to the best of the candidates whose rank is `accepted`.
    fn fill(
        &self,
        tx: &mut Tx<'_>,
        tasks: &mut Vec<Arc<Task>>,
        nodes: &mut [NodeInfo],
        (ranking, candidates): (&Ranking<'_>, &[usize]),
        accepted: impl Fn(&Rank) -> bool,
    ) {
        if tasks.is_empty() {
            return;
        }
        let rank =
            |nodes: &[NodeInfo], index| Some(ranking.rank(&nodes[index], index)).filter(&accepted);
        let ranks = candidates.iter().filter_map(|index| rank(nodes, *index));
        let preferences = &self.request.preferences;
        let mut spread = Spread::over(preferences, ranks.collect(), &|index| &*nodes[index].node);
        tasks.retain(|task| {
            let mut is_placed = false;
            spread.take(&mut |index| {
                self.assign(tx, task, &mut nodes[index]);
                is_placed = true;
                rank(nodes, index).filter(|_| self.can_run_on(&nodes[index]))
            });
            !is_placed
        });
    }

    fn can_run_on(&self, info: &NodeInfo) -> bool {
        filter::obstacle(&self.request, info).is_none()
    }

    /// Assigns a task to the node with this index, if it fits there.
    fn try_node(
        &self,
        tx: &mut Tx<'_>,
        task: &Task,
        nodes: &mut [NodeInfo],
        index: Option<usize>,
    ) -> bool {
        let info = index.and_then(|index| nodes.get_mut(index));
        let fitting =
            info.filter(|info| self.history.obstacle(&self.request, task, info).is_none());
        fitting.map(|info| self.assign(tx, task, info)).is_some()
    }

    /// Gives a task its node, unless it must wait for memory there.
    fn assign(&self, tx: &mut Tx<'_>, task: &Task, info: &mut NodeInfo) {
        let old = self.history.predecessor(&self.usage, task);
        if !info.memory.admits(self.request.demand)
            && !old.as_ref().is_some_and(|old| old.stops_first)
            && admission::is_needed(tx, task)
        {
            return admission::hold(tx, task, &info.node.id);
        }
        let (node, claimed) = info.add(&self.request);
        Binding::of(tx, task).settle_on(tx, &info.node);
        let donor = self.history.donor(tx, task);
        let donor = donor.filter(|old| old.node.as_ref() == Some(&node));
        let mut task = Task::clone(task);
        task.container_origin = donor.map(|old| old.origin().clone());
        task.awaits_memory_on = None;
        task.replaces_in_place = old.is_some_and(|old| old.stops_first && old.node == node);
        if task.replaces_in_place {
            info.memory = info.memory.without(self.request.demand);
        }
        task.warning = volumes::left_behind(tx, &task, &info.node);
        task.joined = sidecars::choose(tx, &task, &node);
        task.node = Some(node);
        task.claimed = claimed;
        let message = "scheduler assigned task to node";
        task.status = TaskStatus::new(TaskState::Assigned, tx.now(), message);
        tx.put(task);
    }

    fn reason_to_wait(
        &self,
        tx: &Tx<'_>,
        task: &Task,
        home: &NodeInfo,
        alarm: &mut Alarm,
    ) -> Option<Problem> {
        if !volumes::stays_known(tx, &self.history, task) {
            return None;
        }
        let obstacle = self.history.obstacle(&self.request, task, home);
        volumes::reason_to_wait(tx, (&self.request, task), (home, obstacle), alarm)
    }

    /// Stores on each task without a node why it waits.
    pub(super) fn refuse(&mut self, tx: &mut Tx<'_>, nodes: &[NodeInfo]) -> Vec<Wait> {
        self.request.follow_group(tx);
        let unschedulable =
            |nodes: &[NodeInfo]| Cause::Unschedulable.with(&filter::reason(&self.request, nodes));
        let anywhere = LazyCell::new(|| unschedulable(nodes));
        let mut waits = Vec::new();
        for task in self.tasks.iter().chain(&self.waiting) {
            let home = volumes::home(tx, &self.history, task, nodes).map(|index| &nodes[index]);
            let reason = match (task.node.as_ref().map(|id| index_of(nodes, id)), home) {
                (Some(Some(index)), _) => unschedulable(&nodes[index..=index]),
                (Some(None), _) => Cause::Unschedulable.with("its node has left the swarm"),
                (None, None) => anywhere.clone(),
                (None, Some(home)) => {
                    let mut alarm = Alarm::default();
                    let reason = self.reason_to_wait(tx, task, home, &mut alarm);
                    waits.push(Wait {
                        service: self.request.service.clone(),
                        node: home.node.id.clone(),
                        until: alarm.earliest,
                    });
                    reason.unwrap_or_else(|| anywhere.clone())
                }
            };
            explain(tx, task, reason);
        }
        for task in &self.tracked {
            let Destination::Wait(reason, node) = self.destination(tx, task, nodes) else {
                explain(tx, task, anywhere.clone());
                continue;
            };
            waits.extend(node.map(|node| Wait {
                service: self.request.service.clone(),
                node,
                until: None,
            }));
            explain(tx, task, reason);
        }
        waits
    }
}

fn explain(tx: &mut Tx<'_>, task: &Task, reason: Problem) {
    let status = task.status.clone().because(reason);
    if status != task.status {
        tx.put(Task {
            status,
            ..task.clone()
        });
    }
}

/// The nodes on which a task with the same image has started, as far as such tasks are still known.
fn nodes_with_image(state: &State, task: &Task) -> BTreeSet<NodeId> {
    let image = task.spec.container.image_ref();
    let same = state
        .tasks()
        .filter(|other| other.has_started() && other.spec.container.image_ref() == image);
    same.filter_map(|other| other.node.clone()).collect()
}
