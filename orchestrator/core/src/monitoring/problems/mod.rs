//! The one definition of a problem, for the web UI, `why`, the metrics and notifications.
//!
//! Problems are a function of the state, the nodes' samples and the time. Deployments, drains and
//! canaries that go as planned have none.

mod capacity;
mod clients;
mod cluster;
mod ports;
mod primary;
mod proxy;
mod service;
#[cfg(test)]
mod tests;
mod updates;

use std::time::Duration;

use orch_project::Names;

use crate::base::time::Timestamp;
use crate::objects::Service;
pub use crate::objects::problem::{Kind, ProblemKey, Severity, Subject};
use crate::objects::token::{Scope, stack_of};
use crate::store::State;
use crate::usage::Reports;
pub use clients::Clients;
pub use cluster::of_node;
pub use service::{of_service, of_volume};

/// Something that needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong with which object.
    pub key: ProblemKey,
    /// The cause and the way out, as far as orchd knows them. Never a task's output.
    pub detail: String,
    /// The error of a task's status. The engine may have quoted its spec in it.
    pub task_error: Option<String>,
    /// How long it may last without a notification, because it may pass by itself.
    pub grace: Duration,
    /// When its cause happened. A later time is news, even while the problem lasts.
    pub occurred_at: Option<Timestamp>,
    /// The service whose outage it is.
    pub outage: Option<String>,
    /// The name of the node that is down, if that is its cause.
    pub lost_node: Option<String>,
}

/// What notifications are made from.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// See [`all`].
    pub problems: Vec<Problem>,
    /// The services that have not shown that they serve. That alone is no problem, as in a first
    /// start, but it ends no outage either.
    pub unproven: Names,
}

impl Findings {
    /// Those of the whole cluster.
    pub fn of(state: &State, reports: &Reports, now: Timestamp) -> Self {
        let clients = Clients::new(state, reports, now);
        let unproven = state.services().filter(|it| clients.is_unproven(it));
        Self {
            problems: all(state, reports, now),
            unproven: unproven.map(|it| it.spec.name.clone()).collect(),
        }
    }
}

impl Problem {
    /// A problem outside of stacks, with a minute of grace.
    pub fn new(kind: Kind, object: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            key: ProblemKey {
                kind,
                object: object.into(),
                stack: None,
            },
            detail: detail.into(),
            task_error: None,
            grace: Duration::from_mins(1),
            occurred_at: None,
            outage: None,
            lost_node: None,
        }
    }

    fn after_minutes(mut self, minutes: u64) -> Self {
        self.grace = Duration::from_mins(minutes);
        self
    }

    fn at_once(self) -> Self {
        self.after_minutes(0)
    }

    fn caused_at(mut self, time: Timestamp) -> Self {
        self.occurred_at = Some(time);
        self.at_once()
    }

    fn in_stack(mut self, stack: Option<&str>) -> Self {
        self.key.stack = stack.map(str::to_owned);
        self
    }

    fn of(mut self, service: &Service) -> Self {
        self.outage = self.key.kind.is_outage().then(|| service.spec.name.clone());
        self.in_stack(stack_of(&service.spec.labels))
    }

    /// For what took half of the usual grace to find.
    fn after_half_a_minute(mut self) -> Self {
        self.grace = Duration::from_secs(30);
        self
    }

    /// Whether a caller sees it. Everybody sees nodes and floating IPs.
    pub fn is_in(&self, scope: &Scope) -> bool {
        matches!(self.key.kind.subject(), Subject::Node | Subject::FloatingIp)
            || scope.has_stack(self.key.stack.as_deref())
    }
}

/// All problems of a cluster, the critical ones first. No two have the same key.
pub fn all(state: &State, reports: &Reports, now: Timestamp) -> Vec<Problem> {
    let mut all = Vec::from_iter(
        state
            .services()
            .flat_map(|service| of_service(state, service, now)),
    );
    let clients = Clients::new(state, reports, now);
    all.extend(
        state
            .services()
            .flat_map(|service| clients.problems(service)),
    );
    all.extend(
        state
            .volumes()
            .flat_map(|volume| of_volume(state, volume, now)),
    );
    for stack in state.stacks() {
        all.extend(updates::of_stack(state, &stack.name, now));
        all.extend(updates::unfinished(state, &stack.name));
        all.extend(updates::of_restore(state, stack));
    }
    all.extend(state.nodes().flat_map(|node| of_node(state, node, reports)));
    all.extend(capacity::of_memory(state, now));
    all.extend(capacity::of_addresses(state));
    all.extend(cluster::of_networking(state));
    all.extend(cluster::of_plain_networks(state));
    all.extend(cluster::of_managers(state));
    // Its host names lead to the original.
    if !state.is_rehearsal() {
        all.extend(cluster::of_https(state, now));
    }
    all.extend(cluster::of_backups(state, now));
    all.extend(
        state
            .tokens()
            .filter_map(|token| cluster::of_token(token, now)),
    );
    all.extend(state.receivers().filter_map(|receiver| {
        let error = receiver.delivery.error.as_ref()?;
        Some(Problem::new(Kind::ReceiverFailing, &receiver.name, error).after_minutes(5))
    }));
    all.sort_by_cached_key(|problem| (problem.key.kind.severity(), problem.key.clone()));
    all.dedup_by(|one, other| one.key == other.key);
    all
}
