//! Follows a move, backup or restore until its tasks run again.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_api_types::orch::{Volume, VolumeChanged, VolumeOperation};
use orch_project::readiness::Baseline;
use tokio::time::sleep;

use super::restarts;
use crate::args::WaitFlags;
use crate::client::{self, Call, Client};
use crate::output;
use crate::poll::poll_until;
use crate::progress::Display;

pub(super) const POLL: Duration = Duration::from_millis(200);
/// How long the manager may fail to respond, as during an election. The operation continues.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Begins an operation on the volume `name`, and waits as the flags say.
pub(super) async fn run(
    client: &Client,
    name: &str,
    call: Call<'_>,
    wait: &WaitFlags,
) -> Result<()> {
    let id = begin(call).await?;
    if wait.detach == Some(true) {
        return Ok(output::line(name)?);
    }
    let Some(ended) = await_outcome(client, name, &id, wait.quiet).await? else {
        return Ok(());
    };
    let Scope {
        volumes,
        ended_before,
    } = &ended.scope;
    for service in restarts::users(client, volumes).await? {
        let context = || format!("{name}: {}, but {service} has not converged", ended.message);
        let awaited = restarts::await_tasks(client, &service, ended_before).await;
        awaited.with_context(context)?;
    }
    Ok(output::report(&format!("{name}: {}\n", ended.message))?)
}

/// Waits until a new volume has the data of its source. Returns the result for users.
pub(in crate::commands) async fn await_copy(
    client: &Client,
    name: &str,
    id: &str,
) -> Result<String> {
    let ended = await_outcome(client, name, id, true).await?;
    Ok(ended
        .with_context(|| format!("{name} is still being copied"))?
        .message)
}

/// An operation that has succeeded.
pub(super) struct Ended {
    pub message: String,
    /// The node that now has the volume.
    pub node: String,
    scope: Scope,
}

/// The volumes whose tasks an operation restarts.
#[derive(Default)]
struct Scope {
    volumes: Vec<String>,
    /// Their replicas that had ended when the operation was first seen.
    ended_before: Baseline,
}

impl Scope {
    async fn fetch(client: &Client, kind: &str, volumes: &[String]) -> Result<Self> {
        if kind == "backup" || kind == "clone" {
            return Ok(Self::default());
        }
        Ok(Self {
            volumes: volumes.to_vec(),
            ended_before: restarts::ended_users(client, volumes).await?,
        })
    }
}

pub(super) async fn begin(call: Call<'_>) -> Result<String> {
    let begun: VolumeChanged = call.query("queue", "true").json().await?;
    begun.operation.context("the daemon has named no operation")
}

/// Returns when the user presses Ctrl-C.
pub(super) async fn detached(name: &str) {
    tokio::signal::ctrl_c().await.ok();
    output::diagnostic(&format!(
        "Operation continuing in background.\nUse `orchctl volume cancel {name}` to abort it."
    ));
}

/// Reads a volume, and waits for a manager that does not respond.
pub(super) async fn poll(client: &Client, name: &str) -> Result<Volume> {
    let read = || super::get(client, name).json();
    let is_final =
        |read: &Result<_, client::Error>| !matches!(read, Err(error) if !error.is_not_found());
    Ok(poll_until(POLL, OUTAGE_TIMEOUT, read, is_final).await?)
}

/// `None` if the user has detached with Ctrl-C.
pub(super) async fn await_outcome(
    client: &Client,
    name: &str,
    id: &str,
    quiet: bool,
) -> Result<Option<Ended>> {
    let mut display = Display::new(quiet);
    let (volume, scope) = tokio::select! {
        ended = until_ended(client, name, id, &mut display) => ended?,
        () = detached(name) => return Ok(None),
    };
    display.finish(&[])?;
    let current = volume.copies.into_iter().find(|copy| copy.current);
    let node = current.unwrap_or_default().node;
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
    let scope = match scope {
        Some(scope) => scope,
        None => Scope::fetch(client, &outcome.kind, &[name.to_owned()]).await?,
    };
    let message = outcome.message;
    Ok(Some(Ended {
        message,
        node,
        scope,
    }))
}

/// The volume after the operation, and the operation's scope if it was seen running.
async fn until_ended(
    client: &Client,
    name: &str,
    id: &str,
    display: &mut Display,
) -> Result<(Volume, Option<Scope>)> {
    let mut scope = None;
    loop {
        let volume = poll(client, name).await?;
        let mut queued = volume.queued_operations.iter();
        let is_queued = queued.any(|request| request.id == id);
        match volume.operation.as_ref().filter(|own| own.id == id) {
            None if is_queued => display.lines(&queue_lines(&volume))?,
            Some(operation) => {
                if scope.is_none() {
                    // A failure, as during an election, is retried with the next poll.
                    let fetched = Scope::fetch(client, &operation.kind, &operation.volumes);
                    scope = fetched.await.ok();
                }
                display.lines(&lines(operation))?;
            }
            None if volume.installing && volume.problem.is_empty() => {}
            None => return Ok((volume, scope)),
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
    // Without a terminal, lines with the same label would take turns to be printed.
    let waiting = format!(
        "{} (queued): waiting for the operation before it",
        volume.name
    );
    let running = volume.operation.iter().flat_map(lines);
    [waiting].into_iter().chain(running).collect()
}
