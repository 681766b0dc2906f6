//! Follows a move, backup or restore until its tasks run again.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_api_types::orch::{Volume, VolumeChanged, VolumeOperation};
use tokio::time::{Instant, sleep};

use crate::args::WaitFlags;
use crate::client::{Call, Client};
use crate::model::Task;
use crate::output;
use crate::progress::{self, Display, Followed, Outcome, Progress, Wish};

const POLL: Duration = Duration::from_millis(200);
/// How long the manager may fail to respond, as during an election. The operation continues.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long tasks may take to start before the reason is shown.
const SILENT_WAIT: Duration = Duration::from_secs(10);
/// How long that reason may stay the same. A database may replay its log for minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Begins an operation on the volume `name`, and waits as the flags say.
pub(super) async fn run(
    client: &Client,
    name: &str,
    call: Call<'_>,
    wait: &WaitFlags,
) -> Result<()> {
    if wait.detach == Some(true) {
        begin(call).await?;
        return Ok(output::line(name)?);
    }
    let ended_before = ended_users(client, name).await?;
    let id = begin(call).await?;
    let Some(ended) = await_outcome(client, name, &id, wait.quiet).await? else {
        return Ok(());
    };
    for service in &ended.restarted_services {
        let context = || format!("{name}: {}, but {service} has not converged", ended.message);
        let awaited = await_tasks(client, service, &ended_before).await;
        awaited.with_context(context)?;
    }
    Ok(output::report(&format!("{name}: {}\n", ended.message))?)
}

/// The [ended replicas](ended_replicas) of all services that use a volume.
async fn ended_users(client: &Client, name: &str) -> Result<Vec<Task>> {
    let services = match super::get(client, name).json::<Volume>().await {
        Ok(volume) => volume.services,
        // A restore can create the volume.
        Err(error) if error.is_not_found() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let mut ended = Vec::new();
    for service in &services {
        ended.extend(ended_replicas(client, service).await?);
    }
    Ok(ended)
}

/// An operation that has succeeded.
pub(super) struct Ended {
    pub message: String,
    restarted_services: Vec<String>,
}

pub(super) async fn begin(call: Call<'_>) -> Result<String> {
    let begun: VolumeChanged = call.query("queue", "true").json().await?;
    begun.operation.context("the daemon has named no operation")
}

/// `None` if the user has detached with Ctrl-C.
pub(super) async fn await_outcome(
    client: &Client,
    name: &str,
    id: &str,
    quiet: bool,
) -> Result<Option<Ended>> {
    let mut display = Display::new(quiet);
    let volume = tokio::select! {
        ended = until_ended(client, name, id, &mut display) => ended?,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(&format!(
                "Operation continuing in background.\nUse `orchctl volume cancel {name}` to abort it."
            ));
            return Ok(None);
        }
    };
    display.finish(&[])?;
    let outcome = (volume
        .last_operation
        .into_iter()
        .chain(volume.earlier_operations))
    .find(|outcome| outcome.id == id);
    let outcome = outcome.context("another operation has followed: see \"orchctl volume ls\"")?;
    if !outcome.succeeded {
        bail!(
            "the {} of {name} has failed: {}",
            outcome.kind,
            outcome.message
        );
    }
    let services = Some(volume.services).filter(|_| outcome.kind != "backup");
    Ok(Some(Ended {
        message: outcome.message,
        restarted_services: services.unwrap_or_default(),
    }))
}

/// Waits until a service runs again. Says what it waits for if that takes long, and fails if
/// nothing changes for much longer, or if a task fails and is not restarted. The failures in
/// `ended_before` are older than the operation, and do not count.
pub(super) async fn await_tasks(
    client: &Client,
    service: &str,
    ended_before: &[Task],
) -> Result<()> {
    let followed = Followed {
        id: service,
        name: None,
        wish: Wish::Rollback,
    };
    let (mut reason, mut changed_at) = (String::new(), Instant::now());
    loop {
        // A service that runs once, such as a migration, does not run again for a move.
        let ended = ended_replicas(client, service).await?;
        let is_new = |task: &Task| ended_before.iter().all(|old| old.id != task.id);
        if let Some(failed) = ended.iter().find(|task| task.has_failed() && is_new(task)) {
            bail!(
                "its task has failed ({}) and is not restarted: see \"orchctl why {service}\"",
                failed.status.err
            );
        }
        if let Some(last) = ended.first() {
            let state = &last.status.state;
            output::diagnostic(&format!(
                "{service} is not restarted: its last task is {state}"
            ));
            return Ok(());
        }
        let stop = std::pin::pin!(async {
            tokio::select! {
                () = sleep(SILENT_WAIT) => Stop::Slow,
                _ = tokio::signal::ctrl_c() => Stop::Interrupted,
            }
        });
        let progress = match progress::wait(client, followed, true, stop).await? {
            Outcome::Converged => return Ok(()),
            Outcome::Stopped(Stop::Interrupted, _) => {
                output::diagnostic(&format!("Use `orchctl why {service}` to check progress."));
                return Ok(());
            }
            Outcome::Stopped(Stop::Slow, progress) => progress,
        };
        let now = what_is_awaited(&progress);
        if now != reason {
            output::diagnostic(&format!("Waiting for {service}: {now}"));
            (reason, changed_at) = (now, Instant::now());
        }
        ensure!(
            changed_at.elapsed() < STALL_TIMEOUT,
            "the data is in place, but {service} does not run ({reason}): see \"orchctl why \
             {service}\""
        );
    }
}

/// The last task of each replica, if the service has no task that runs or is about to.
pub(super) async fn ended_replicas(client: &Client, service: &str) -> Result<Vec<Task>> {
    let filters = serde_json::json!({ "service": { service: true } });
    let call = client.get("/tasks").query("filters", &filters.to_string());
    let mut tasks: Vec<Task> = call.json().await?;
    if tasks
        .iter()
        .any(|task| matches!(task.desired_state.as_str(), "ready" | "running"))
    {
        return Ok(Vec::new());
    }
    tasks.sort_by_key(|task| task.created_at.parse::<jiff::Timestamp>().ok());
    let newest = BTreeMap::from_iter(tasks.into_iter().map(|task| (task.slot, task)));
    let ended = newest.into_values();
    Ok(ended
        .filter(|task| task.desired_state == "shutdown")
        .collect())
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

/// Why the wait for a service was stopped.
enum Stop {
    Slow,
    Interrupted,
}

async fn until_ended(
    client: &Client,
    name: &str,
    id: &str,
    display: &mut Display,
) -> Result<Volume> {
    let mut responded = Instant::now();
    loop {
        match super::get(client, name).json::<Volume>().await {
            Ok(volume) => {
                responded = Instant::now();
                let mut queued = volume.queued_operations.iter();
                let is_queued = queued.any(|request| request.id == id);
                match volume.operation.as_ref().filter(|own| own.id == id) {
                    None if is_queued => display.lines(&queue_lines(&volume))?,
                    Some(operation) => display.lines(&lines(operation))?,
                    None if volume.installing && volume.problem.is_empty() => {}
                    None => return Ok(volume),
                }
            }
            Err(error) if error.is_not_found() || responded.elapsed() > OUTAGE_TIMEOUT => {
                return Err(error.into());
            }
            Err(_) => {}
        }
        sleep(POLL).await;
    }
}

fn lines(operation: &VolumeOperation) -> Vec<String> {
    let mut lines = vec![format!(
        "{}: {}",
        operation.volumes.join(", "),
        operation.status
    )];
    if !operation.progress.is_empty() {
        lines.push(format!("progress: {}", operation.progress));
    }
    lines.extend(operation.downtime_milliseconds.map(|milliseconds| {
        format!(
            "estimated downtime: a restart and up to {}s",
            milliseconds.div_ceil(1000)
        )
    }));
    lines
}

fn queue_lines(volume: &Volume) -> Vec<String> {
    let waiting = format!("{}: waiting for the operation before it", volume.name);
    let running = volume.operation.iter().flat_map(lines);
    [waiting].into_iter().chain(running).collect()
}
