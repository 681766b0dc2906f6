//! Decides when an attached `up` stops its services, and with which exit code it ends.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use orch_project::Names;

use crate::args::ComposeUp;
use crate::commands::compose::replicas::Snapshot;
use crate::model::{Service, Task};
use crate::project::Project;

/// Which exit of a task stops all services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Abort {
    Never,
    OnExit,
    OnFailure,
}

/// When the command ends.
#[derive(Debug)]
pub struct Ending {
    abort: Abort,
    /// The name in the cluster of the service whose exit code it returns.
    code_from: Option<String>,
    /// The dependencies of that service. It could never run if a successful job among them stopped
    /// all services.
    awaited: Names,
}

impl Ending {
    pub fn of(project: &Project, args: &ComposeUp) -> Result<Self> {
        let (mut code_from, mut awaited) = (None, Names::new());
        if let Some(key) = &args.exit_code_from {
            let selected = project.select(&args.services, !args.start.no_deps)?;
            ensure!(
                selected.contains(key),
                "--exit-code-from: no such service: {key}"
            );
            let (name, graph) = (project.cluster_name(key), project.graph()?);
            awaited.extend(graph.dependencies(&name).into_iter().map(str::to_owned));
            code_from = Some(name);
        }
        let abort = if args.abort_on_container_failure {
            Abort::OnFailure
        } else if args.abort_on_container_exit || code_from.is_some() {
            Abort::OnExit
        } else {
            Abort::Never
        };
        Ok(Self {
            abort,
            code_from,
            awaited,
        })
    }

    /// The exit code of the first task that stops all services.
    pub fn abort(&self, snapshot: &Snapshot) -> Option<i64> {
        let is_awaited_job = |service: &Service| {
            service.spec.mode.is_job() && self.awaited.contains(&service.spec.name)
        };
        let aborts = |task: &&Task| match self.abort {
            Abort::Never => false,
            Abort::OnExit => {
                task.has_failed() || !snapshot.service_of(task).is_some_and(is_awaited_job)
            }
            Abort::OnFailure => task.has_failed(),
        };
        first_exit(snapshot.tasks.iter().filter(aborts))?.exit_code()
    }

    /// The command's exit code once its services have stopped, after an `abort` with that code or
    /// without one. `None` if the service of `--exit-code-from` has no exit code.
    pub fn code(&self, snapshot: &Snapshot, abort: Option<i64>) -> Option<i64> {
        let Some(name) = &self.code_from else {
            return Some(abort.unwrap_or(0));
        };
        let own = snapshot.tasks.iter().filter(|task| {
            let service = snapshot.service_of(task);
            service.is_some_and(|service| service.spec.name == *name)
        });
        let newest = own
            .clone()
            .max_by_key(|task| task.created_at.parse::<Timestamp>().ok());
        first_exit(own).or(newest)?.exit_code()
    }
}

/// The first of these tasks to exit by itself.
fn first_exit<'a>(tasks: impl Iterator<Item = &'a Task>) -> Option<&'a Task> {
    tasks
        .filter(|task| task.status.has_run_and_ended())
        .min_by_key(|task| task.status.timestamp.parse::<Timestamp>().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// These services have ended in this order, in a state and with a code. The others run.
    fn snapshot(ends: &[(&str, &str, i64)]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (name, mode) in [
            ("db", "Replicated"),
            ("migrate", "ReplicatedJob"),
            ("report", "ReplicatedJob"),
            ("test", "Replicated"),
        ] {
            let status = match ends.iter().enumerate().find(|(_, end)| end.0 == name) {
                Some((second, (_, state, code))) => json!({
                    "State": state,
                    "Cause": orch_common::Cause::Exited,
                    "Timestamp": format!("2026-01-01T00:00:0{second}Z"),
                    "ContainerStatus": {"ExitCode": code},
                }),
                None => json!({"State": "running"}),
            };
            let service = json!({"ID": name, "Spec": {"Name": name, "Mode": {mode: {}}}});
            let task = json!({"ServiceID": name, "Status": status});
            let service = serde_json::from_value(service).unwrap();
            snapshot.services.insert(name.to_owned(), service);
            snapshot.tasks.push(serde_json::from_value(task).unwrap());
        }
        snapshot
    }

    fn ending(abort: Abort, code_from: Option<&str>) -> Ending {
        Ending {
            abort,
            code_from: code_from.map(str::to_owned),
            awaited: code_from.iter().map(|_| "migrate".to_owned()).collect(),
        }
    }

    #[test]
    fn first_exit_or_failure_aborts_unless_the_named_service_waits_for_that_job() {
        use Abort::{Never, OnExit, OnFailure};
        let migrated = ("migrate", "complete", 0);
        for (abort, code_from, ends, expected) in [
            (Never, None, vec![("test", "failed", 3)], None),
            (OnExit, None, vec![], None),
            (OnExit, None, vec![migrated], Some(0)),
            (OnExit, None, vec![("db", "shutdown", 143)], None),
            (
                OnExit,
                None,
                vec![("test", "failed", 3), ("db", "failed", 1)],
                Some(3),
            ),
            (OnExit, Some("test"), vec![migrated], None),
            (
                OnExit,
                Some("test"),
                vec![("migrate", "failed", 2)],
                Some(2),
            ),
            (
                OnExit,
                Some("test"),
                vec![("report", "complete", 0)],
                Some(0),
            ),
            (OnFailure, None, vec![migrated, ("db", "complete", 0)], None),
            (
                OnFailure,
                None,
                vec![migrated, ("test", "failed", 3)],
                Some(3),
            ),
        ] {
            let found = ending(abort, code_from).abort(&snapshot(&ends));
            assert_eq!(found, expected, "{abort:?} {code_from:?} {ends:?}");
        }
    }

    #[test]
    fn exit_code_is_that_of_the_named_service_also_if_it_was_stopped() {
        let stopped = snapshot(&[("db", "failed", 1), ("test", "shutdown", 137)]);
        let code = |code_from| ending(Abort::OnExit, code_from).code(&stopped, Some(1));
        assert_eq!(code(None), Some(1));
        assert_eq!(code(Some("test")), Some(137));
        assert_eq!(code(Some("report")), None);
    }
}
