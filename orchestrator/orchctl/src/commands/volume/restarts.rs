//! Waits for the tasks that a move or restore has stopped to run again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use orch_api_types::orch::Volume;
use tokio::time::{Instant, sleep};

use crate::client::{Client, segment};
use crate::model::{Service, Task};
use crate::output;
use crate::progress::{self, Followed, Outcome, Progress, Wish};

/// Time between two checks for replicas that have ended.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long tasks may take to start before the reason is shown.
const SILENT_WAIT: Duration = Duration::from_secs(10);
/// How long that reason may stay the same. A database may replay its log for minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// How long tasks may take to start before a paused update is reported as the reason.
const PAUSED_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a service's replicas.
#[derive(Debug, Default)]
struct Replicas {
    /// The last task of each replica that is not restarted.
    ended: Vec<Task>,
    /// The IDs of the tasks that run.
    running: Vec<String>,
    /// Whether another replica does not run yet.
    is_starting: bool,
}

impl Replicas {
    async fn fetch(client: &Client, service: &str) -> Result<Self> {
        let filters = serde_json::json!({ "service": { service: true } });
        let call = client.get("/tasks").query("filters", &filters.to_string());
        Ok(Self::of(call.json().await?))
    }

    fn of(mut tasks: Vec<Task>) -> Self {
        let is_desired = |task: &Task| matches!(task.desired_state.as_str(), "ready" | "running");
        let age = |task: &Task| task.created_at.parse::<jiff::Timestamp>().ok();
        tasks.sort_by_key(|task| (is_desired(task), age(task)));
        let last = BTreeMap::from_iter(tasks.into_iter().map(|task| (task.slot, task)));
        let mut replicas = Self::default();
        for task in last.into_values() {
            if is_desired(&task) && task.status.state == "running" {
                replicas.running.push(task.id);
            } else if is_desired(&task) {
                replicas.is_starting = true;
            } else if task.desired_state == "shutdown" {
                replicas.ended.push(task);
            }
        }
        replicas
    }
}

/// The services that use any of these volumes.
pub(super) async fn users(client: &Client, volumes: &[String]) -> Result<BTreeSet<String>> {
    let mut services = BTreeSet::new();
    for name in volumes {
        match super::get(client, name).json::<Volume>().await {
            Ok(volume) => services.extend(volume.services),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(services)
}

/// The ended replicas of all services that use these volumes.
pub(super) async fn ended_users(client: &Client, volumes: &[String]) -> Result<Vec<Task>> {
    let mut ended = Vec::new();
    for service in users(client, volumes).await? {
        ended.extend(Replicas::fetch(client, &service).await?.ended);
    }
    Ok(ended)
}

/// Waits until a service runs again. Says what it waits for if that takes long, and fails if
/// nothing changes for much longer, or if a task fails and is not restarted. The failures in
/// `ended_before` are older than the operation, and do not count.
pub(super) async fn await_tasks(
    client: &Client,
    service: &str,
    ended_before: &[Task],
) -> Result<()> {
    if progress::rehearsal(client).await.has_stopped(service)
        || progress::sleep::is_asleep(client, service).await
    {
        return Ok(());
    }
    let mut watch = Watch {
        client,
        service,
        ended_before,
        running: Vec::new(),
    };
    tokio::select! {
        outcome = watch.until_running() => outcome,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(&format!("Use `orchctl why {service}` to check progress."));
            Ok(())
        }
    }
}

/// The state of [`await_tasks`].
struct Watch<'a> {
    client: &'a Client,
    service: &'a str,
    ended_before: &'a [Task],
    /// The IDs of the tasks that ran at the previous check.
    running: Vec<String>,
}

impl Watch<'_> {
    async fn until_running(&mut self) -> Result<()> {
        let (client, service) = (self.client, self.service);
        let followed = Followed {
            id: service,
            name: None,
            wish: Wish::Rollback,
        };
        let began = Instant::now();
        let (mut reason, mut changed_at) = (String::new(), began);
        let is_paused = self.is_update_paused().await?;
        while !self.has_settled_without_converging(is_paused).await? {
            let next_check = std::pin::pin!(sleep(CHECK_INTERVAL));
            // `progress::wait` would fail because of the pause.
            if is_paused && began.elapsed() < PAUSED_TIMEOUT {
                next_check.await;
                continue;
            }
            let outcome = progress::wait(client, followed, true, next_check).await?;
            let Outcome::Stopped((), progress) = outcome else {
                break;
            };
            let now = what_is_awaited(&progress);
            if now != reason && began.elapsed() >= SILENT_WAIT {
                output::diagnostic(&format!("Waiting for {service}: {now}"));
                (reason, changed_at) = (now, Instant::now());
            }
            ensure!(
                changed_at.elapsed() < STALL_TIMEOUT,
                "the data is in place, but {service} does not run ({reason}): see \"orchctl why \
                 {service}\""
            );
        }
        Ok(())
    }

    async fn is_update_paused(&self) -> Result<bool> {
        let path = format!("/services/{}", segment(self.service));
        let service: Service = self.client.get(&path).json().await?;
        let state = service.update_status.map(|status| status.state);
        Ok(matches!(
            state.as_deref(),
            Some("paused" | "rollback_paused")
        ))
    }

    /// A service never converges if its update is paused, or if a replica has ended, as a migration
    /// does. Returns whether that is so and all other replicas run. They must run at two checks,
    /// because a task may fail right after its start.
    async fn has_settled_without_converging(&mut self, is_paused: bool) -> Result<bool> {
        let service = self.service;
        let replicas = Replicas::fetch(self.client, service).await?;
        let is_new = |task: &Task| self.ended_before.iter().all(|old| old.id != task.id);
        let mut ended = replicas.ended.iter();
        if let Some(failed) = ended.find(|task| task.has_failed() && is_new(task)) {
            bail!(
                "its task has failed ({}) and is not restarted: see \"orchctl why {service}\"",
                failed.status.err
            );
        }
        let is_stable = !replicas.is_starting && replicas.running == self.running;
        self.running = replicas.running;
        let Some(last) = replicas.ended.first().filter(|_| is_stable) else {
            return Ok(is_stable && is_paused);
        };
        let state = &last.status.state;
        output::diagnostic(&format!(
            "a replica of {service} is not restarted: its last task is {state}"
        ));
        Ok(true)
    }
}

/// The error or the state of the task that is furthest behind.
fn what_is_awaited(progress: &Progress) -> String {
    let slowest = progress.tasks.iter().min_by_key(|task| task.bar);
    let text = slowest.map(|task| format!("{} {}", task.text, task.note));
    match text.unwrap_or_default().trim() {
        "" => format!("no task is starting ({})", progress.overall),
        text => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ended slots, and whether one is starting. Each task is a slot, a desired state and a
    /// state; the oldest comes first.
    fn classify(tasks: &[(u64, &str, &str)]) -> (Vec<u64>, bool) {
        let tasks = tasks
            .iter()
            .enumerate()
            .map(|(second, (slot, desired, state))| {
                let task = serde_json::json!({
                    "Slot": slot,
                    "CreatedAt": format!("2020-01-01T00:00:0{second}Z"),
                    "DesiredState": desired,
                    "Status": { "State": state },
                });
                serde_json::from_value(task).unwrap()
            });
        let replicas = Replicas::of(tasks.collect());
        let ended = replicas.ended.iter().map(|task| task.slot);
        (ended.collect(), replicas.is_starting)
    }

    #[test]
    fn each_replica_ends_or_starts_by_itself() {
        let (failed, running) = ((1, "shutdown", "failed"), (2, "running", "running"));
        assert_eq!(classify(&[failed, running]), (vec![1], false));
        assert_eq!(classify(&[failed, (2, "ready", "ready")]), (vec![1], true));
        assert_eq!(classify(&[failed, (1, "ready", "ready")]), (vec![], true));
        assert_eq!(classify(&[failed, (1, "remove", "ready")]), (vec![], false));
        let failed_update = (2, "shutdown", "rejected");
        assert_eq!(classify(&[running, failed_update]), (vec![], false));
    }
}
