//! `why` and `plan`: tables for people.

use jiff::Timestamp;
use orch_api_types::orch::{Ejections, PlannedStep, PlannedVolume, Problem, Reasons, Stuck};
use orch_api_types::text::short_list;

use super::sleep::sleep_lines;
use crate::format::{align, human_duration};
use crate::view::{
    failure::in_short, http::route_line, natural_order, time::seconds_since,
    waiting::WAITS_FOR_ITS_TURN,
};

/// The longest reason in a table, in characters.
const MAX_REASON: usize = 300;

/// What a service waits for, what failed, and where another task of it could run.
pub fn reasons(reasons: &Reasons, now: Timestamp) -> String {
    let Reasons {
        service,
        running,
        wanted,
        waiting,
        failed,
        hosts,
        is_job,
        exhausted,
        lost_volumes,
        volume_switches,
        primary,
        canary,
        canary_failure,
        ejections,
        memory,
        routes,
        problems,
        services: _,
        sleep,
    } = reasons;
    let mut out = format!("{service}: {running} of {wanted} tasks run\n");
    out.extend(primary.iter().map(|task| format!("primary: {task}\n")));
    out.extend(sleep.as_ref().map(sleep_lines));
    let is_noted = |detail| volume_switches.contains(detail) || lost_volumes.contains(detail);
    out.extend(
        problems
            .iter()
            .filter(|problem| !is_noted(&problem.detail))
            .map(problem_line),
    );
    if let Some(failure) = canary_failure {
        out += &format!("the canary is failing: {failure}\n");
    }
    for note in canary.iter().chain(volume_switches).chain(lost_volumes) {
        out += &format!("{note}\n");
    }
    if !exhausted.is_empty() {
        let verb = if *is_job { "run" } else { "update --force" };
        out += &format!(
            "{}: the restart limit is reached; start again with \"orchctl service {verb} {service}\"\n",
            exhausted.join(", ")
        );
    }
    out.extend(routes.iter().map(|route| route_line(route) + "\n"));
    out += &stuck("WAITING", waiting, now);
    out += &stuck("FAILED", failed, now);
    out.extend(ejections.as_ref().map(ejected));
    let mut hosts: Vec<_> = hosts.iter().collect();
    hosts.sort_by(|a, b| natural_order(&a.name, &b.name));
    let lines = hosts.into_iter().map(|host| {
        let verdict = match (host.obstacles.as_slice(), host.failing) {
            ([], false) if !host.volumes.is_empty() => {
                format!("preferred: has the volume {}", host.volumes.join(", "))
            }
            ([], false) => "could run there".to_owned(),
            ([], true) => "could run there, as a last resort: recent tasks failed there".to_owned(),
            (obstacles, _) => format!("cannot: {}", obstacles.join("; ")),
        };
        format!("{}\t{}\t{verdict}", host.name, host.tasks)
    });
    out += "\n";
    out += &table("HOST\tTASKS\tANOTHER ONE", lines);
    out.extend(memory.as_ref().map(crate::view::usage::task_memory));
    out
}

fn problem_line(problem: &Problem) -> String {
    format!("{}: {}\n", problem.severity, problem.sentence())
}

/// Each problem, with the command that shows more.
pub fn problems(problems: &[Problem]) -> String {
    if problems.is_empty() {
        return "no problems\n".to_owned();
    }
    let entry =
        |problem: &Problem| format!("{}  see \"{}\"\n", problem_line(problem), problem.command);
    problems.iter().map(entry).collect()
}

/// The problems and the services of a stack.
pub fn stack_reasons(stack: &Reasons) -> String {
    let rows = stack
        .services
        .iter()
        .map(|service| format!("{}\t{}/{}", service.name, service.running, service.wanted));
    format!(
        "{}: {} of {} tasks run\n{}{}\n{}",
        stack.service,
        stack.running,
        stack.wanted,
        stack.sleep.as_ref().map(sleep_lines).unwrap_or_default(),
        problems(&stack.problems),
        table("SERVICE\tTASKS", rows)
    )
}

fn table(heading: &str, lines: impl Iterator<Item = String>) -> String {
    let lines: Vec<String> = std::iter::once(heading.to_owned()).chain(lines).collect();
    align(&lines)
}

fn ejected(ejections: &Ejections) -> String {
    let lines = ejections.tasks.iter().map(|task| {
        let retry = match task.seconds {
            0 => "with the next one".to_owned(),
            seconds => format!("in {seconds} s"),
        };
        let (ports, nodes) = (short_list(&task.ports), short_list(&task.nodes));
        let why = "connections were refused or unanswered";
        format!("{}\t{ports}\t{nodes}\t{why}; retry {retry}", task.name)
    });
    let mut out = String::new();
    if !ejections.tasks.is_empty() {
        out += &format!("\n{}", table("EJECTED\tPORTS\tBY\tWHY", lines));
    }
    if let missing @ 1.. = ejections.missing_nodes {
        out += &format!("\n{missing} of the nodes did not report their ejected tasks in time\n");
    }
    out
}

fn stuck(heading: &str, tasks: &[Stuck], now: Timestamp) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let lines = tasks.iter().map(|task| {
        let age = human_duration(seconds_since(&task.since, now));
        let host = if task.host.is_empty() {
            "-"
        } else {
            &task.host
        };
        let why = match (task.state.as_str(), task.why.as_str()) {
            ("ready", "prepared") => WAITS_FOR_ITS_TURN.to_owned(),
            (_, why) => in_short(why, "", MAX_REASON),
        };
        let (state, age) = (task.state.as_str(), age.to_lowercase());
        let state = match state {
            "failed" | "rejected" | "complete" | "shutdown" | "orphaned" => {
                format!("{state} {age} ago")
            }
            _ => format!("{state} for {age}"),
        };
        format!("{}\t{host}\t{state}\t{why}", task.name)
    });
    format!(
        "\n{}",
        table(&format!("{heading}\tHOST\tSTATE\tWHY"), lines)
    )
}

/// What a planned change would do to tasks and volumes.
pub fn planned_changes(tasks: &[PlannedStep], volumes: &[PlannedVolume]) -> String {
    if volumes.is_empty() {
        return steps(tasks);
    }
    let lines = volumes
        .iter()
        .map(|PlannedVolume { name, from, to }| format!("{name}\twould move from {from} to {to}"));
    let moves = table("VOLUME\tWHAT", lines);
    if tasks.is_empty() {
        return moves;
    }
    format!("{}\n{moves}", steps(tasks))
}

/// What would happen to each slot that a planned change affects.
fn steps(steps: &[PlannedStep]) -> String {
    if steps.is_empty() {
        return "nothing would change\n".to_owned();
    }
    let lines = steps.iter().map(|step| {
        let PlannedStep {
            name,
            from,
            to,
            wanted,
            error,
        } = step;
        let what = match (from.as_str(), to.as_str()) {
            (_, "") if *wanted => format!("would wait: {error}"),
            (from, "") => format!("would stop on {from}"),
            ("", to) => format!("would start on {to}"),
            (from, to) if from == to => format!("would be replaced on {to}"),
            (from, to) => format!("would move from {from} to {to}"),
        };
        format!("{name}\t{what}")
    });
    table("TASK\tWHAT", lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_api_types::orch::Suitability;

    #[test]
    fn host_that_has_the_volumes_is_shown_as_preferred() {
        let host = |name: &str, volumes: &[&str]| Suitability {
            name: name.to_owned(),
            volumes: volumes.iter().map(|name| (*name).to_owned()).collect(),
            ..Suitability::default()
        };
        let service = Reasons {
            hosts: vec![host("n1", &["data"]), host("n2", &[])],
            ..Reasons::default()
        };
        let text = reasons(&service, Timestamp::UNIX_EPOCH);
        assert!(text.contains("preferred: has the volume data"), "{text}");
        assert!(text.contains("could run there"), "{text}");
    }

    #[test]
    fn plan_shows_what_would_happen_to_each_task() {
        let step = |from: &str, to: &str, wanted| PlannedStep {
            name: "web.1".to_owned(),
            from: from.to_owned(),
            to: to.to_owned(),
            wanted,
            error: "no suitable node".to_owned(),
        };
        let all = [
            step("n1", "n2", true),
            step("n1", "n1", true),
            step("", "n1", true),
            step("n1", "", false),
            step("n1", "", true),
        ];
        assert_eq!(
            steps(&all),
            "TASK      WHAT\n\
             web.1     would move from n1 to n2\n\
             web.1     would be replaced on n1\n\
             web.1     would start on n1\n\
             web.1     would stop on n1\n\
             web.1     would wait: no suitable node\n"
        );
        assert_eq!(steps(&[]), "nothing would change\n");
    }
}
