//! Follows a move, backup or restore until its tasks run again.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_api_types::orch::{Volume, VolumeChanged, VolumeOperation};
use tokio::time::{Instant, sleep};

use crate::args::WaitFlags;
use crate::client::{Call, Client};
use crate::commands::service;
use crate::output;
use crate::progress::{Display, Wish};

const POLL: Duration = Duration::from_millis(200);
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
    follow(client, name, &id, wait.quiet).await
}

pub(super) async fn begin(call: Call<'_>) -> Result<String> {
    let begun: VolumeChanged = call.json().await?;
    begun.operation.context("the daemon has named no operation")
}

pub(super) async fn follow(client: &Client, name: &str, id: &str, quiet: bool) -> Result<()> {
    let mut display = Display::new(quiet);
    let volume = tokio::select! {
        ended = until_ended(client, name, id, &mut display) => ended?,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(&format!(
                "Operation continuing in background.\nUse `orchctl volume cancel {name}` to abort it."
            ));
            return Ok(());
        }
    };
    display.finish(&[])?;
    let outcome = volume.last_operation.filter(|outcome| outcome.id == id);
    let outcome = outcome.context("another operation has followed: see \"orchctl volume ls\"")?;
    if !outcome.succeeded {
        bail!(
            "the {} of {name} has failed: {}",
            outcome.kind,
            outcome.message
        );
    }
    let silently = WaitFlags {
        detach: None,
        quiet: true,
    };
    for service in volume.services.iter().filter(|_| outcome.kind != "backup") {
        service::wait(client, service, Wish::Rollback, &silently).await?;
    }
    Ok(output::report(&format!("{name}: {}\n", outcome.message))?)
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
                match volume
                    .operation
                    .as_ref()
                    .filter(|operation| operation.id == id)
                {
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
