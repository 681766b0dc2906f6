//! `volume verify`.

use anyhow::{Context as _, Result, ensure};
use orch_api_types::orch::VolumeVerification;
use tokio::time::sleep;

use super::{act, operation};
use crate::args::WaitFlags;
use crate::client::Client;
use crate::format::decimal_size;
use crate::output;
use crate::progress::Display;

pub(super) async fn run(client: &Client, name: &str, wait: &WaitFlags) -> Result<()> {
    let id = operation::begin(act(client, name, "verify")).await?;
    if wait.detach == Some(true) {
        return Ok(output::line(name)?);
    }
    let mut display = Display::new(wait.quiet);
    let ended = tokio::select! {
        ended = until_ended(client, name, &id, &mut display) => ended?,
        () = operation::detached(name) => anyhow::bail!("{name} is not verified yet"),
    };
    display.finish(&[])?;
    ensure!(
        ended.last_id == id,
        "the verification of {name} was canceled, or its node is down: run it again"
    );
    ensure!(
        ended.error.is_empty(),
        "the verification of {name} has failed: {}",
        ended.error
    );
    let verified = ended
        .last_success
        .context("the daemon has named no snapshot")?;
    Ok(output::report(&format!(
        "{name}: snapshot {:.8} of {:.19}Z is intact ({} read)\n",
        verified.snapshot,
        verified.taken_at,
        decimal_size(verified.bytes)
    ))?)
}

async fn until_ended(
    client: &Client,
    name: &str,
    id: &str,
    display: &mut Display,
) -> Result<VolumeVerification> {
    loop {
        let verification = operation::poll(client, name)
            .await?
            .verification
            .unwrap_or_default();
        let Some(running) = verification.running.as_ref().filter(|own| own.id == id) else {
            return Ok(verification);
        };
        let mut lines = vec![format!("{name}: {}", running.status)];
        if !running.progress.is_empty() {
            lines.push(format!("progress: {}", running.progress));
        }
        display.lines(&lines)?;
        sleep(operation::POLL).await;
    }
}
