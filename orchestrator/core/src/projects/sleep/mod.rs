//! Decides when groups fall asleep and wake, from the reports of nodes.
//!
//! Only the phase is stored. Reconciliation stops and starts the tasks by it, and nodes hold first
//! packets by it. See docs/design/sleep.md.

mod activity;
mod backlog;
mod deployments;
mod eviction;
mod memory;
mod queue;
#[cfg(test)]
mod tests;
mod visits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use activity::{Activity, ActivityReport, REPORT_PERIOD};
use activity::{Record, Records};
pub use backlog::{Attempt, Backlog, Probe, Steps};
pub use memory::needed_memory;
pub use visits::{Visit, outside_activity};

use crate::base::ids::NodeId;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::control::begin_phase;
use crate::networking::primary;
use crate::objects::sleep::Client;
pub use crate::objects::sleep::WAKE_TIMEOUT;
use crate::objects::{SleepGroup, SleepPhase, Task};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::sleep_obstacle;

/// How long a group goes on waking after all tasks serve: a process may still fail at its start.
const START_GRACE: Duration = Duration::from_secs(10);
/// The time that nodes have to confirm a closing.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest time for which the clients of a group that cannot wake are refused.
const REFUSAL: Duration = Duration::from_secs(5);
/// The least time between two writes that only store another client.
const CLIENT_PERIOD: Duration = Duration::from_secs(60);
/// The time between two reviews while some group is not asleep.
const TICK: Duration = Duration::from_secs(1);

/// A phase to begin, and why it is not the one that was asked for.
type Transition = (SleepPhase, Option<String>);

/// What a leader remembers about sleep groups. All its times are on the steady clock.
#[derive(Debug, Default)]
pub struct Sleeper {
    records: Records,
    reported_at: BTreeMap<NodeId, Timestamp>,
    due: Option<Timestamp>,
}

impl Sleeper {
    /// Takes a node's report.
    pub fn observe(
        &mut self,
        state: &State,
        node: &NodeId,
        report: &ActivityReport,
        now: Timestamp,
    ) {
        self.reported_at.insert(node.clone(), now);
        for record in self.records.values_mut() {
            if record.nodes.remove(node).is_some_and(|last| last.is_open) {
                record.used_at = now;
            }
        }
        for (name, activity) in report {
            let Some(group) = state.sleep_group(name) else {
                continue;
            };
            let record = self.records.entry(name.clone()).or_default();
            record.nodes.insert(node.clone(), *activity);
            if activity.client.is_some() {
                (record.used_at, record.client) = (now, activity.client);
            }
            if group.phase.holds() {
                self.due = Some(now);
            }
        }
    }

    /// Call this after every commit, and when a term begins.
    pub fn committed(&mut self, before: &State, state: &State) {
        let services = state.changed_services(before);
        let mut services = services.flat_map(|change| change.old.into_iter().chain(change.new));
        if state.changed_sleep_groups(before).next().is_some()
            || services.any(|service| service.spec.sleep_group().is_some())
        {
            self.due = Some(Timestamp::default());
        }
    }

    /// When [`Self::review`] should be called.
    pub fn due(&self) -> Option<Timestamp> {
        self.due
    }

    /// Takes each group at most one step further. The state must be reconciled.
    pub fn review(&mut self, tx: &mut Tx<'_>, now: Timestamp) {
        follow_services(tx);
        end_port_checks(tx);
        let serves = |id: &NodeId| tx.node(id).is_some_and(|node| node.may_serve());
        self.reported_at.retain(|node, _| serves(node));
        self.records
            .retain(|name, _| tx.sleep_group(name).is_some());
        let all_report = tx.nodes().filter(|node| node.may_serve()).all(|node| {
            let last = self.reported_at.get(&node.id);
            last.is_some_and(|last| now.since(*last) < 3 * REPORT_PERIOD)
        });
        for group in Vec::from_iter(tx.sleep_groups().cloned()) {
            let record = self.records.entry(group.name.clone()).or_default();
            record
                .nodes
                .retain(|node, _| self.reported_at.contains_key(node));
            record.follow(group.epoch, now);
            let next = transition(tx, &group, record, all_report, now);
            store_client(tx, &group, record, next.is_some());
            if let Some((phase, setback)) = next {
                begin_phase(tx, &group.name, phase, setback);
                let epoch = tx.sleep_group(&group.name).map(|group| group.epoch);
                record.follow(epoch.unwrap_or_default(), now);
            }
        }
        queue::advance(tx, &mut self.records, now);
        let is_busy = tx
            .sleep_groups()
            .any(|group| group.phase != SleepPhase::Asleep);
        self.due = (is_busy || !tx.is_empty()).then(|| now + TICK);
    }
}

/// The idle time after which a group falls asleep: the longest that one of its services asks for.
pub fn idle_timeout(state: &State, group: &str) -> Option<Duration> {
    let options = state
        .sleepers(group)
        .flat_map(|service| &service.spec.options().sleep);
    options.map(|sleep| sleep.after).max()
}

/// The name of a service of the group that lacks its primary, or a task that should serve.
pub fn unready_service<'a>(state: &'a State, group: &str) -> Option<&'a str> {
    if let Some(service) = state
        .sleepers(group)
        .find(|service| primary::is_awaited(state, service))
    {
        return Some(&service.spec.name);
    }
    // The new task of an update is not missed while the old one serves.
    let serving = state
        .sleeper_tasks(group)
        .filter(|task| task.is_serving() && !task.is_canary);
    let filled = BTreeSet::from_iter(serving.map(|task| (task.service(), task.slot())));
    let is_missed = |task: &Task| {
        task.is_wanted() && !task.runs_once && !filled.contains(&(task.service(), task.slot()))
    };
    let task = state.sleeper_tasks(group).find(|task| is_missed(task))?;
    Some(&state.service(task.service()?)?.spec.name)
}

/// Who may be behind a client that has a node's address. A task gets that address when it calls a
/// published port, and so looks like an outside client even to its own group.
pub fn client_origin(state: &State, group: &str, client: Client) -> Option<String> {
    let node = state.nodes().find(|node| {
        let mut addresses = node.underlay().into_iter().chain(node.status.address);
        addresses.any(|address| Client::Address(address) == client)
    })?;
    let services = state.sleepers(group).filter(|service| {
        let mut tasks = state.tasks_of(Some(&service.id));
        tasks.any(|task| task.is_active() && task.node.as_ref() == Some(&node.id))
    });
    let names = BTreeSet::from_iter(services.map(|service| service.spec.name.as_str()));
    (!names.is_empty()).then(|| {
        format!(
            "node {}, where {} may be calling its own stack through a published port",
            node.name(),
            Vec::from_iter(names).join(" or ")
        )
    })
}

/// Groups exist as long as they have services.
fn follow_services(tx: &mut Tx<'_>) {
    let state = State::clone(tx);
    for group in state.sleep_groups() {
        if state.sleepers(&group.name).next().is_none() {
            tx.remove(ObjectKey::SleepGroup(group.name.clone()));
        }
    }
    for name in state.sleeper_groups() {
        if tx.sleep_group(name).is_none() {
            begin_phase(tx, name, SleepPhase::Awake, None);
        }
    }
}

fn end_port_checks(tx: &mut Tx<'_>) {
    let is_over = |began: Timestamp| began.awaited(WAKE_TIMEOUT, tx.now()).is_none();
    let due = tx
        .sleep_groups()
        .filter(|group| group.woke_at.is_some_and(is_over));
    for group in Vec::from_iter(due.cloned()) {
        tx.put(SleepGroup {
            woke_at: None,
            ..SleepGroup::clone(&group)
        });
    }
}

fn store_client(tx: &mut Tx<'_>, group: &SleepGroup, record: &Record, is_changing: bool) {
    let client = record.client.or(group.client);
    let is_due = is_changing || tx.now().since(group.meta.updated_at) >= CLIENT_PERIOD;
    if client != group.client && is_due {
        tx.put(SleepGroup {
            client,
            ..group.clone()
        });
    }
}

fn transition(
    state: &State,
    group: &SleepGroup,
    record: &mut Record,
    all_report: bool,
    now: Timestamp,
) -> Option<Transition> {
    let age = now.since(record.since);
    let is_holding = record.nodes.values().any(|activity| activity.is_holding);
    match group.phase {
        SleepPhase::Awake => {
            let is_idle = now.since(record.used_at) >= idle_timeout(state, &group.name)?;
            let may_close = is_idle
                && all_report
                && !record.is_in_use()
                && sleep_obstacle(state, &group.name).is_none();
            may_close.then_some((SleepPhase::Closing, None))
        }
        SleepPhase::Closing => finish_closing(state, group, record, age),
        SleepPhase::Asleep => {
            let is_asked = record.current().any(|activity| activity.is_holding);
            (is_asked && !planted::is(Fault::IgnoreHeldPacket))
                .then_some((SleepPhase::Queued, None))
        }
        SleepPhase::Queued => None,
        SleepPhase::Waking => {
            let unready = unready_service(state, &group.name);
            let is_done = record.time_ready(unready.is_none(), now) >= START_GRACE && !is_holding;
            let setback =
                unready.map(|name| format!("service {name} was not ready 2 minutes after waking"));
            (is_done || age >= WAKE_TIMEOUT).then_some((SleepPhase::Awake, setback))
        }
        SleepPhase::Refused => {
            let is_over = (age >= REFUSAL && !is_holding) || age >= CLOSE_TIMEOUT;
            is_over.then(|| (SleepPhase::Asleep, group.setback.clone()))
        }
    }
}

/// A node that holds new connections and has no open one cannot get another. So once all have said
/// that, stopping the tasks cuts off nobody.
fn finish_closing(
    state: &State,
    group: &SleepGroup,
    record: &Record,
    age: Duration,
) -> Option<Transition> {
    let used = record
        .current()
        .find(|activity| activity.is_open || activity.is_holding);
    let used = used.map(|activity| match activity.client {
        Some(client) => match client_origin(state, &group.name, client) {
            Some(origin) => format!("it is in use by {client} ({origin})"),
            None => format!("it is in use by {client}"),
        },
        None => "it is in use".to_owned(),
    });
    if let Some(cause) = used.or_else(|| sleep_obstacle(state, &group.name)) {
        return Some((SleepPhase::Awake, Some(cause)));
    }
    let silent = state
        .nodes()
        .find(|node| node.may_serve() && !record.has_confirmed(&node.id));
    let Some(node) = silent.filter(|_| !planted::is(Fault::SleepUnconfirmed)) else {
        return Some((SleepPhase::Asleep, None));
    };
    let cause = format!("node {} has not reported its connections", node.name());
    (age >= CLOSE_TIMEOUT).then_some((SleepPhase::Awake, Some(cause)))
}
