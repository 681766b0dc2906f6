//! What a node must ask its tasks, besides their health checks.
//!
//! A starting task must answer as the task does that it replaces. See docs/design/deployments.md.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::stores::is_store;
use orch_project::plan::{Action, StepState};

use crate::base::ids::TaskId;
use crate::objects::answer::{
    Answer, Answers, Demand, Demands, ProbeRequest, Survey, SurveyedPort, keep_best,
};
use crate::objects::net::Protocol;
use crate::objects::node::Availability;
use crate::objects::options::primary::PrimaryCheck;
use crate::objects::{Level, Service, Task};
use crate::store::State;
use crate::tasks::orchestrate::{has_trials, is_up_to_date};
use crate::tasks::sidecars::shares_network;
use crate::tasks::task_state::TaskState;

/// What a starting task must do before it runs.
#[derive(Debug, Default)]
pub struct Awaited {
    /// Its ports that must accept a connection.
    pub ports: BTreeSet<u16>,
    /// Those of them that must do more.
    pub demands: Demands,
}

pub(super) fn primary_check(state: &State, task: &Task) -> Option<(TaskId, PrimaryCheck)> {
    let options = state.service(task.service()?)?.spec.options();
    let check = options.endpoint.primary.clone()?;
    Some((task.id.clone(), check))
}

/// A standby need not listen, so a service with a primary check is not probed. Nor is one whose
/// sidecar may be the one that listens, because that waits for it.
fn probed_service<'a>(state: &'a State, task: &Task) -> Option<&'a Service> {
    let service = state.service(task.service()?)?;
    let is_probed = service.spec.has_visitors()
        && service.spec.options().endpoint.primary.is_none()
        && !shares_network(state, service);
    is_probed.then_some(service)
}

/// How a task is probed, by the ports of its service's current spec.
fn ports_of(service: &Service, task: &Task) -> BTreeMap<u16, SurveyedPort> {
    let (mut ports, image) = (BTreeMap::new(), &task.spec.container.image);
    let published = service.spec.endpoint.ports.iter();
    for config in published.filter(|it| it.protocol == Protocol::Tcp && has_trials(service)) {
        let stable = |published| service.stable_target_of(task, published, Protocol::Tcp);
        let port = config.published.and_then(stable).unwrap_or(config.target);
        let request = (!is_store(image, port)).then(|| ProbeRequest {
            host: "localhost".to_owned(),
            path: "/".to_owned(),
        });
        ports.insert(config.target, SurveyedPort { port, request });
    }
    let stable = service.stable_spec().filter(|_| service.is_stable(task));
    for (routed, options) in &service.spec.options().http {
        let port = service.routed_port_of(task, *routed);
        if stable.is_none_or(|spec| spec.options().http.contains_key(&port)) {
            let location = options.locations.first().filter(|_| !is_store(image, port));
            let request = location.map(|location| ProbeRequest {
                host: location.host.as_str().replace('*', "www"),
                path: format!("{}/", location.path),
            });
            ports.insert(*routed, SurveyedPort { port, request });
        }
    }
    ports
}

/// Whether a deployment has yet to reach a service. Its migration may break the old version first.
fn is_planned(state: &State, service: &Service) -> bool {
    let plans = state
        .unfinished_plans()
        .filter(|it| it.plan.is_deployment());
    plans.flat_map(|it| &it.plan.steps).any(|step| {
        matches!(step.action, Action::Deploy { .. })
            && step.state == StepState::Pending
            && step.name == service.spec.name
    })
}

/// The survey of a project's task that an update, a drain or a rebalancing is about to replace.
pub fn survey(state: &State, task: &Task) -> Option<Survey> {
    let service = probed_service(state, task).filter(|it| has_trials(it) && task.is_serving())?;
    let node = state.node(task.node.as_ref()?)?;
    let moving = service.balance.as_ref().and_then(|it| it.moving.as_ref());
    let is_leaving = !is_up_to_date(service, task)
        || node.spec.availability == Availability::Drain
        || moving.is_some_and(|moving| moving.old == task.id)
        || is_planned(state, service);
    let can_answer =
        node.may_serve() && !node.is_below(Level::CURRENT) && !task.attachments.is_empty();
    (is_leaving && can_answer).then(|| Survey {
        round: service
            .update_status
            .as_ref()
            .map_or_default(|it| it.started_at),
        ports: ports_of(service, task),
    })
}

/// The best that the version before a task has answered. Until its survey is in, that may be all.
fn former_answers(state: &State, service: &Service, task: &Task) -> Answers {
    let replaced = task.replaces.as_ref().and_then(|it| it.task.as_ref());
    let predecessor = replaced.and_then(|id| state.task(id));
    let unasked = predecessor.filter(|old| old.status.answers.is_none());
    if let Some(pending) = unasked.and_then(|old| survey(state, old)) {
        let ports = pending.ports.into_keys();
        return ports.map(|port| (port, Answer::Response)).collect();
    }
    let mut best = service
        .trial
        .as_ref()
        .map_or_default(|it| it.answers.clone());
    let tasks = state.tasks_of(Some(&service.id));
    let alike =
        tasks.filter(|it| predecessor.is_some_and(|old| old.spec_version == it.spec_version));
    for answers in alike.filter_map(|it| it.status.answers.as_ref()) {
        keep_best(&mut best, answers);
    }
    best
}

/// `None` unless a task that does not run yet is probed.
pub fn awaited(state: &State, task: &Task) -> Option<Awaited> {
    let service = probed_service(state, task).filter(|_| task.status.state < TaskState::Running)?;
    let (former, mut awaited) = (former_answers(state, service, task), Awaited::default());
    for (key, SurveyedPort { port, request }) in ports_of(service, task) {
        let route = service.spec.options().http.get(&key);
        let former = former.get(&key).copied().unwrap_or_default();
        let answer = match (route, former) {
            // It need not understand the request, even if the version before it did.
            (Some(route), _) if route.is_h2c => Answer::NotHttp,
            (Some(_), _) => former.max(Answer::NotHttp),
            (None, Answer::Refused) => continue,
            (None, Answer::Accepted | Answer::NotHttp) => Answer::Accepted,
            (None, Answer::ServerError | Answer::Response) => former,
        };
        awaited.ports.insert(port);
        if let Some(request) = request.filter(|_| answer > Answer::Accepted) {
            awaited.demands.0.insert(port, Demand { request, answer });
        }
    }
    (!awaited.ports.is_empty()).then_some(awaited)
}
