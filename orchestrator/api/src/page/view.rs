//! What the page shows of the cluster's state: one sentence, the hosts, services, volumes and
//! floating IPs.

use std::collections::BTreeMap;

use orch_core::control::task_name;
use orch_core::monitoring::health::{Condition, Health};
use orch_core::monitoring::problems::{Kind, Problem, Subject, of_node};
use orch_core::objects::node::{Availability, NodeState};
use orch_core::objects::service::ServiceMode;
use orch_core::objects::{Node, Service, Task};
use orch_core::store::State;
use orch_core::tasks::orchestrate::cron::next_run;
use orch_core::usage::Reports;
use orchd_cluster::manager::now;
use orchd_node::engine::labels::STACK;
use serde_json::{Value, json};

use super::audience::Audience;
use super::problems::{Problems, reason};
use super::routes;
use crate::access::caller::stack_of_task;
use crate::convert::scalar::millis;
use crate::convert::words::{self, AVAILABILITIES, NODE_STATES, PROTOCOLS, ROLES};
use crate::redact::plain_error;

use crate::convert::address;

/// Tasks of a host that are shown.
const TASKS: usize = 200;

/// The parts of the page by their keys, each as JSON. A browser gets those that differ.
pub type View = BTreeMap<String, String>;

/// The parts for a state. `leader` is a raft id, and `manager` the name of this host.
pub fn of(
    state: &State,
    reports: &Reports,
    audience: &Audience,
    leader: Option<u64>,
    manager: &str,
) -> View {
    let scope = &audience.scope;
    let services = state
        .services()
        .filter(|of| scope.has(&of.spec.labels))
        .map(|of| (of.as_ref(), Health::of(state, of)));
    let services: Vec<(&Service, Health<'_>)> = services.collect();
    let mut warnings = Vec::new();
    if leader.is_none() {
        warnings.push("The swarm has no leader, so this view may be stale.".to_owned());
    }
    let problems = Problems::find(state, reports, audience);
    let routes = routes::visible(state, reports, audience);
    let outages = routes::outages(&routes);
    let of_services = problems.worst(Subject::Service);
    warnings.extend(problems.warnings());
    let mut addresses = Vec::from_iter(state.floating_ips().map(|ip| address::render(state, ip)));
    for address in &mut addresses {
        address.problem = audience.message(&address.problem);
        address
            .services
            .retain(|name| state.is_service_in(scope, name));
    }
    let headline = problems.headline(services.len());
    let (sentence, tone) =
        headline.map_or_else(|| sentence(audience, &services), |text| (text, "bad"));
    let tone = if leader.is_none() { "bad" } else { tone };
    let summary = json!({
        "tone": tone,
        "sentence": sentence,
        "others": problems.other_services(),
        "manager": manager,
        "warnings": warnings,
    });
    let hosts = state.nodes().map(|node| {
        (
            format!("host/{}", node.id),
            host(state, audience, node, leader, reports),
        )
    });
    let services = services.iter().map(|(shown, health)| {
        let name = shown.spec.name.as_str();
        let fault = match of_services.get(name) {
            Some(problem) => Some(Fault::of_problem(state, problem, health)),
            None => outages.get(name).copied().map(Fault::of_outage),
        };
        let part = service(state, audience, shown, health, fault);
        (format!("service/{}", shown.id), part)
    });
    let parts = [("summary".to_owned(), summary)]
        .into_iter()
        .chain(hosts)
        .chain(services)
        .chain(addresses.into_iter().map(floating_ip))
        .chain(routes::parts(state, &routes))
        .chain(super::volumes::parts(state, audience));
    parts.map(|(key, part)| (key, part.to_string())).collect()
}

fn floating_ip(ip: orch_api_types::orch::Address) -> (String, Value) {
    let tone = match ip.state.as_str() {
        _ if !ip.problem.is_empty() => "bad",
        "active" => "good",
        _ => "busy",
    };
    let part = json!({
        "name": ip.address,
        "state": ip.state,
        "tone": tone,
        "why": ip.problem,
        "announce": ip.announce,
        "holders": ip.holders,
        "services": ip.services,
    });
    (format!("address/{}", ip.address), part)
}

/// The word and the tone of a condition.
fn words_for(condition: Condition) -> (&'static str, &'static str) {
    match condition {
        Condition::Healthy => ("running", "good"),
        Condition::Done => ("done", "good"),
        Condition::Working => ("working", "good"),
        Condition::Asleep => ("asleep", "idle"),
        Condition::Stopped => ("stopped", "idle"),
        Condition::Starting => ("starting", "busy"),
        Condition::Updating => ("updating", "busy"),
        Condition::Paused => ("update failed", "bad"),
        Condition::Degraded => ("degraded", "bad"),
        Condition::Down => ("down", "bad"),
        Condition::Failed => ("failed", "bad"),
    }
}

/// What a service without a problem waits for.
fn progress(audience: &Audience, service: &Service, health: &Health<'_>) -> Option<String> {
    let update = service
        .update_status
        .as_ref()
        .filter(|_| service.is_updating());
    let text = health
        .error
        .map(|error| audience.error(error))
        .or_else(|| Some(audience.message(&update?.message)))?;
    (!text.is_empty() && words_for(health.condition).1 != "good")
        .then(|| plain_error(&text, &service.spec.task.container.image))
}

/// The next and the last run of a scheduled job.
fn schedule(state: &State, service: &Service, health: &Health<'_>) -> Option<Value> {
    let runs = service.runs.as_ref()?;
    let last = service.job.as_ref().map(|run| {
        let result = match (health.condition, runs.current) {
            (Condition::Failed, _) => "failed",
            (_, Some(_)) => "in progress",
            (_, None) if run.completed() == 0 => "did not complete",
            (_, None) => "succeeded",
        };
        json!({ "time": millis(run.started_at), "result": result })
    });
    let success = state.stats_of(&service.id).and_then(|of| of.last_success);
    let next = next_run(state, service, now()).map(millis);
    Some(json!({ "next": next, "last": last, "success": success.map(millis) }))
}

/// The headline while there is no problem.
fn sentence(audience: &Audience, services: &[(&Service, Health<'_>)]) -> (String, &'static str) {
    let with = |tone: &'static str| {
        (services.iter()).filter(move |(_, health)| words_for(health.condition).1 == tone)
    };
    let changing = with("busy").min_by_key(|(of, health)| (health.running > 0, &of.spec.name));
    if let Some((service, health)) = changing {
        let name = &service.spec.name;
        let does = if health.condition == Condition::Updating {
            "is being updated"
        } else {
            "is starting"
        };
        let why =
            progress(audience, service, health).map_or(".".to_owned(), |why| format!(": {why}"));
        let count = match with("busy").count() {
            1 => String::new(),
            count => format!("{count} of {} services are changing. ", services.len()),
        };
        return (format!("{count}{name} {does}{why}"), "busy");
    }
    let asleep = services
        .iter()
        .filter(|(_, health)| health.condition == Condition::Asleep);
    if let count @ 1.. = asleep.count() {
        let sentence = format!(
            "No problems. Asleep: {count} of {} services.",
            services.len()
        );
        return (sentence, "good");
    }
    let sentence = match (with("good").count(), with("idle").count()) {
        (0, 0) => return ("There are no services yet.".to_owned(), "idle"),
        (0, _) => return ("All services are stopped.".to_owned(), "idle"),
        (1, 0) => "The only service is running.".to_owned(),
        (good, 0) => format!("All {good} services are running."),
        (_, 1) => "All services are running, except for one that is scaled to 0.".to_owned(),
        (_, idle) => format!("All services are running, except for {idle} that are scaled to 0."),
    };
    (sentence, "good")
}

/// What is wrong with a service.
struct Fault {
    word: &'static str,
    why: String,
}

impl Fault {
    fn of_problem(state: &State, problem: &Problem, health: &Health<'_>) -> Self {
        let words = [
            (Kind::CrashLoop, "crashing"),
            (Kind::Unhealthy, "unhealthy"),
            (Kind::PortRefusing, "refusing"),
            (Kind::RolledBack, "rolled back"),
        ];
        let own = words.iter().find(|(kind, _)| *kind == problem.key.kind);
        Self {
            word: own.map_or(words_for(health.condition).0, |(_, word)| word),
            why: reason(state, problem),
        }
    }

    /// Its tasks run, but the visitors of a route get errors.
    fn of_outage(outage: &str) -> Self {
        Self {
            word: "failing",
            why: outage.to_owned(),
        }
    }
}

fn service(
    state: &State,
    audience: &Audience,
    service: &Service,
    health: &Health<'_>,
    fault: Option<Fault>,
) -> Value {
    let spec = &service.spec;
    let (word, tone) = match &fault {
        Some(fault) => (fault.word, "bad"),
        None => words_for(health.condition),
    };
    let why = fault.map(|fault| fault.why);
    let is_between_runs = service.runs.is_some() && health.condition == Condition::Done;
    let ports = service.endpoint.ports.iter().filter_map(|port| {
        let protocol = words::word(PROTOCOLS, port.protocol);
        Some(format!("{}:{}/{protocol}", port.published?, port.target))
    });
    json!({
        "name": spec.name,
        "stack": spec.labels.get(STACK),
        "image": spec.task.container.image.split('@').next(),
        "mode": match spec.mode {
            ServiceMode::Replicated { .. } => "replicated",
            ServiceMode::Global => "global",
            ServiceMode::ReplicatedJob { .. } => "replicated job",
            ServiceMode::GlobalJob => "global job",
        },
        "running": health.running,
        "wanted": health.wanted,
        "state": if is_between_runs { "scheduled" } else { word },
        "tone": tone,
        "why": why.or_else(|| progress(audience, service, health)),
        "schedule": schedule(state, service, health),
        "ports": ports.collect::<Vec<_>>(),
        "urls": super::https::urls(service),
    })
}

fn state_of(node: &Node) -> &'static str {
    match node.status.state == NodeState::Unreachable {
        true => "unreachable",
        false => words::word(NODE_STATES, node.shown_state()),
    }
}

fn host(
    state: &State,
    audience: &Audience,
    node: &Node,
    leader: Option<u64>,
    reports: &Reports,
) -> Value {
    let is_shown = |task: &&Task| {
        task.service().is_some()
            && audience.scope.has_stack(stack_of_task(state, task))
            && !task.status.state.is_terminal()
            && (task.is_wanted() || node.may_serve())
    };
    let tasks = state.tasks_on(&node.id).map(AsRef::as_ref).filter(is_shown);
    let mut tasks: Vec<(String, &Task)> =
        tasks.map(|task| (task_name(state, task), task)).collect();
    // Tasks that do not run come first, so that the limit never hides them.
    tasks.sort_by(|(a, one), (b, other)| (one.is_serving(), a).cmp(&(other.is_serving(), b)));
    let shown = tasks.iter().take(TASKS).map(|(name, task)| {
        let (state, tone) = match (task.is_serving(), task.is_wanted()) {
            _ if !node.may_serve() => ("unknown", "bad"),
            (true, _) if task.is_canary => ("canary", "busy"),
            (true, _) => ("running", "good"),
            (false, true) => (task.status.state.as_str(), "busy"),
            (false, false) => ("stopping", "idle"),
        };
        let service = task.service();
        json!({ "id": task.id, "name": name, "service": service, "state": state, "tone": tone })
    });
    let leads = node
        .manager
        .as_ref()
        .is_some_and(|manager| Some(manager.raft_id) == leader);
    let trouble = of_node(state, node, reports)
        .into_iter()
        .next()
        .map(|problem| reason(state, &audience.problem(problem)));
    let tone = match (&trouble, node.spec.availability == Availability::Active) {
        (Some(_), _) => "bad",
        (None, true) => "good",
        (None, false) => "idle",
    };
    json!({
        "name": node.name(),
        "role": if leads { "leader" } else { words::word(ROLES, node.serves_as()) },
        "state": state_of(node),
        "availability": words::word(AVAILABILITIES, node.spec.availability),
        "tone": tone,
        "trouble": trouble,
        "tasks": shown.collect::<Vec<_>>(),
        "more": tasks.len().saturating_sub(TASKS),
    })
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;

    use super::*;

    fn said(conditions: &[(&str, Condition)]) -> String {
        let services = conditions
            .iter()
            .map(|(name, _)| fixtures::service(1, name));
        let services: Vec<Service> = services.collect();
        let health = |(_, condition): &(&str, Condition)| Health {
            condition: *condition,
            wanted: 2,
            running: 1,
            starting: 0,
            waiting: 0,
            exited: 0,
            error: None,
            last_failure: None,
        };
        let all: Vec<_> = services.iter().zip(conditions.iter().map(health)).collect();
        sentence(&Audience::ADMIN, &all).0
    }

    #[test]
    fn sentence_names_a_service_that_is_changing() {
        use Condition::{Done, Healthy, Starting};
        assert_eq!(said(&[]), "There are no services yet.");
        assert_eq!(
            said(&[("a", Healthy), ("b", Done)]),
            "All 2 services are running."
        );
        assert_eq!(said(&[("a", Healthy), ("b", Starting)]), "b is starting.");
    }
}
