//! Waits for the tasks that a move or restore has stopped to run again.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use orch_api_types::orch::Volume;
use orch_project::Names;
use orch_project::readiness::{Baseline, Desired, Goal, Readiness, ServiceView};
use orch_project::watch::Watch;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::output;
use crate::progress::{self, snapshot};

const POLL: Duration = Duration::from_millis(200);
/// How long tasks must run, because they may fail right after their start.
const PROOF: Duration = Duration::from_secs(1);
/// How long tasks may take to start before the reason is shown.
const SILENT_WAIT: Duration = Duration::from_secs(10);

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

/// The ended tasks of all services that use these volumes.
pub(super) async fn ended_users(client: &Client, volumes: &[String]) -> Result<Baseline> {
    let mut baseline = Baseline::default();
    for service in users(client, volumes).await? {
        baseline.ended.extend(
            snapshot::fetch(client, &service)
                .await?
                .before_start()
                .ended,
        );
    }
    Ok(baseline)
}

/// Waits until a service runs again. Says what it waits for if that takes long, and fails if
/// nothing changes for much longer, or if a task fails and is not restarted. The failures in
/// `ended_before` are older than the operation, and do not count.
pub(super) async fn await_tasks(
    client: &Client,
    service: &str,
    ended_before: &Baseline,
) -> Result<()> {
    if progress::rehearsal(client).await.has_stopped(service)
        || progress::sleep::is_asleep(client, service).await
    {
        return Ok(());
    }
    tokio::select! {
        outcome = until_resumed(client, service, ended_before) => outcome,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(&format!("Use `orchctl why {service}` to check progress."));
            Ok(())
        }
    }
}

async fn until_resumed(client: &Client, service: &str, baseline: &Baseline) -> Result<()> {
    let (began, mut watch) = (Instant::now(), Watch::default());
    let (mut shown, mut ready_since) = (String::new(), None);
    loop {
        let view = snapshot::fetch(client, service).await?;
        match watch.check(view.clone(), baseline, Goal::Resumed, began.elapsed()) {
            Readiness::Ready(_)
                if ready_since.get_or_insert_with(Instant::now).elapsed() < PROOF => {}
            Readiness::Ready(_) => {
                mention_ended_replica(&view);
                return Ok(());
            }
            Readiness::Failed(failure) if failure.task.is_some() => bail!(failure.message),
            Readiness::Failed(late) => bail!(
                "the data is in place, but {service} does not run: {}",
                late.message
            ),
            Readiness::Waiting(wait) => {
                ready_since = None;
                if wait.message != shown && began.elapsed() >= SILENT_WAIT {
                    output::diagnostic(&format!("Waiting for {service}: {}", wait.message));
                    shown = wait.message;
                }
            }
        }
        sleep(POLL).await;
    }
}

fn mention_ended_replica(view: &ServiceView) {
    let wanted = view
        .tasks
        .iter()
        .filter(|task| task.desired <= Desired::Running);
    let filled = Names::from_iter(wanted.map(|task| task.replica.clone()));
    let mut stopped = view
        .tasks
        .iter()
        .filter(|task| task.desired == Desired::Shutdown);
    if let Some(last) = stopped.rfind(|task| !filled.contains(&task.replica)) {
        let (name, state) = (&view.name, format!("{:?}", last.state).to_lowercase());
        output::diagnostic(&format!(
            "a replica of {name} is not restarted: its last task is {state}"
        ));
    }
}
