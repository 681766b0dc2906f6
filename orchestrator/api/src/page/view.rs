//! What the page shows of the cluster's state: one sentence, the hosts, services, volumes and
//! floating IPs.

use std::collections::BTreeMap;

use orch_core::cluster_backup;
use orch_core::control::{encryption_warnings, task_name};
use orch_core::health::{Condition, Health};
use orch_core::objects::node::{Availability, NodeState};
use orch_core::objects::service::ServiceMode;
use orch_core::objects::token::Scope;
use orch_core::objects::{Node, Service, Task};
use orch_core::orchestrate::cron::next_run;
use orch_core::store::State;
use orchd_cluster::manager::now;
use orchd_node::engine::labels::STACK;
use serde_json::{Value, json};

use crate::access::caller::stack_of_task;
use crate::convert::scalar::millis;
use crate::convert::words::{self, AVAILABILITIES, NODE_STATES, PROTOCOLS, ROLES};
use crate::redact::plain_error;

use crate::convert::address;

/// Tasks of a host that are shown.
const TASKS: usize = 200;
/// Troubled hosts that are named at the top.
const WARNINGS: usize = 5;

/// The parts of the page by their keys, each as JSON. A browser gets those that differ.
pub type View = BTreeMap<String, String>;

/// The parts for a state. `leader` is a raft id, and `manager` the name of this host.
pub fn of(state: &State, scope: &Scope, leader: Option<u64>, manager: &str) -> View {
    let services = state
        .services()
        .filter(|of| scope.has(&of.spec.labels))
        .map(|of| (of.as_ref(), Health::of(state, of)));
    let services: Vec<(&Service, Health<'_>)> = services.collect();
    let mut warnings = Vec::new();
    if leader.is_none() {
        warnings.push("The swarm has no leader, so this view may be stale.".to_owned());
    }
    let troubled = state
        .nodes()
        .filter_map(|node| Some((node.name(), trouble(node)?)));
    warnings.extend(
        troubled
            .take(WARNINGS)
            .map(|(host, why)| format!("Node {host}: {why}")),
    );
    warnings.extend(encryption_warnings(state).into_iter().take(WARNINGS));
    let backups = cluster_backup::problem(state, now()).filter(|_| *scope == Scope::Cluster);
    warnings.extend(backups.map(|problem| format!("Swarm backups: {problem}.")));
    let mut addresses = Vec::from_iter(state.floating_ips().map(|ip| address::render(state, ip)));
    for address in &mut addresses {
        address
            .services
            .retain(|name| state.is_service_in(scope, name));
    }
    let troubled = addresses
        .iter()
        .filter(|ip| !ip.problem.is_empty())
        .take(WARNINGS);
    warnings.extend(troubled.map(|ip| format!("Floating IP {}: {}", ip.address, ip.problem)));
    warnings.extend(super::https::warnings(state, scope, now()).take(WARNINGS));
    let (sentence, tone) = sentence(state, &services);
    let tone = if leader.is_none() { "bad" } else { tone };
    let summary =
        json!({ "tone": tone, "sentence": sentence, "manager": manager, "warnings": warnings });
    let hosts = state.nodes().map(|node| {
        (
            format!("host/{}", node.id),
            host(state, scope, node, leader),
        )
    });
    let services = services
        .iter()
        .map(|(of, health)| (format!("service/{}", of.id), service(state, of, health)));
    let parts = [("summary".to_owned(), summary)]
        .into_iter()
        .chain(hosts)
        .chain(services)
        .chain(addresses.into_iter().map(floating_ip))
        .chain(super::routes::parts(state, scope))
        .chain(super::volumes::parts(state, scope));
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

/// The word and the tone of a condition, and what a sentence says about it.
fn words_for(condition: Condition) -> (&'static str, &'static str, &'static str) {
    match condition {
        Condition::Healthy => ("running", "good", "runs"),
        Condition::Done => ("done", "good", "is done"),
        Condition::Working => ("working", "good", "works"),
        Condition::Stopped => ("stopped", "idle", "is stopped"),
        Condition::Starting => ("starting", "busy", "is starting"),
        Condition::Updating => ("updating", "busy", "is being updated"),
        Condition::Paused => ("paused", "bad", "has a paused update"),
        Condition::Degraded => ("degraded", "bad", "is missing tasks"),
        Condition::Down => ("down", "bad", "is down"),
        Condition::Failed => ("failed", "bad", "has failed"),
    }
}

fn why(state: &State, service: &Service, health: &Health<'_>) -> Option<String> {
    let update = service
        .update_status
        .as_ref()
        .filter(|_| service.is_updating());
    let update = update.map(|status| plain_error(&status.message, ""));
    let why = health
        .error
        .map(|error| explain(state, service, error))
        .or(update)
        .filter(|why| !why.is_empty());
    why.filter(|_| words_for(health.condition).1 != "good")
}

/// A task's error as `orchctl service ls` shows it, or the scheduler's with the unmet constraints.
fn explain(state: &State, service: &Service, error: &str) -> String {
    let task = &service.spec.task;
    if !error.contains("scheduling constraints not satisfied") {
        return plain_error(error, &task.container.image);
    }
    let constraints = &task.placement.constraints;
    let unmet = constraints.iter().zip(&constraints.options().0);
    let unmet = unmet
        .filter(|(_, constraint)| state.nodes().any(|node| !constraint.holds(node)))
        .map(|(expression, _)| expression.as_str());
    format!("{error}: {}", unmet.collect::<Vec<_>>().join(", "))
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

/// Says whether all services run, and else which one does not and why.
fn sentence(state: &State, services: &[(&Service, Health<'_>)]) -> (String, &'static str) {
    let with = |tone: &'static str| {
        (services.iter()).filter(move |(_, health)| words_for(health.condition).1 == tone)
    };
    for (tone, are) in [("bad", "have problems"), ("busy", "are changing")] {
        let worst = with(tone).min_by_key(|(of, health)| (health.running > 0, &of.spec.name));
        let Some((service, health)) = worst else {
            continue;
        };
        let (name, does) = (&service.spec.name, words_for(health.condition).2);
        let why = why(state, service, health).map_or(".".to_owned(), |why| format!(": {why}"));
        let count = match with(tone).count() {
            1 => String::new(),
            count => format!("{count} of {} services {are}. ", services.len()),
        };
        return (format!("{count}{name} {does}{why}"), tone);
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

fn service(state: &State, service: &Service, health: &Health<'_>) -> Value {
    let spec = &service.spec;
    let (word, tone, _) = words_for(health.condition);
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
        "why": why(state, service, health),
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

fn trouble(node: &Node) -> Option<String> {
    if let Some(unfit) = node.current_fault() {
        return Some(format!("{} ({})", state_of(node), unfit.cause));
    }
    if node.status.state != NodeState::Ready {
        return Some(match node.status.message.as_str() {
            "" => state_of(node).to_owned(),
            message => format!("{} ({message})", state_of(node)),
        });
    }
    let full_disk = node
        .description
        .as_ref()
        .and_then(|host| host.full_disk.clone());
    full_disk.or_else(|| node.certificate_refusal.clone())
}

fn host(state: &State, scope: &Scope, node: &Node, leader: Option<u64>) -> Value {
    let is_shown = |task: &&Task| {
        task.service().is_some()
            && scope.has_stack(stack_of_task(state, task))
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
        json!({ "id": task.id, "name": name, "service": task.service(), "state": state, "tone": tone })
    });
    let leads = node
        .manager
        .as_ref()
        .is_some_and(|manager| Some(manager.raft_id) == leader);
    let trouble = trouble(node);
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
            running: u64::from(*condition != Condition::Down),
            starting: 0,
            waiting: 0,
            error: Some("exit 1").filter(|_| words_for(*condition).1 == "bad"),
            last_failure: None,
        };
        let all: Vec<_> = services.iter().zip(conditions.iter().map(health)).collect();
        sentence(&State::default(), &all).0
    }

    #[test]
    fn sentence_names_the_worst_service_and_its_reason() {
        use Condition::{Degraded, Done, Down, Healthy, Starting};
        assert_eq!(said(&[]), "There are no services yet.");
        assert_eq!(
            said(&[("a", Healthy), ("b", Done)]),
            "All 2 services are running."
        );
        assert_eq!(said(&[("a", Healthy), ("b", Starting)]), "b is starting.");
        assert_eq!(said(&[("a", Starting), ("b", Down)]), "b is down: exit 1");
        assert_eq!(
            said(&[("a", Degraded), ("b", Down), ("c", Healthy)]),
            "2 of 3 services have problems. b is down: exit 1"
        );
    }

    #[test]
    fn engine_error_is_shortened_and_escaped() {
        let error = "failed to create shim task: exec: \"a\x1b\": executable file not found";
        let shown = explain(&State::default(), &fixtures::service(1, "web"), error);
        assert_eq!(shown, "command not found: a\\x1b");
    }
}
