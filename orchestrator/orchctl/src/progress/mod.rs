//! Follows a service until it has converged, as docker's CLI does for commands that are not
//! detached.

mod converge;
mod display;
mod rotation;
mod runs;
pub mod sleep;
pub mod snapshot;

use std::{
    collections::BTreeSet,
    pin::Pin,
    time::{Duration, Instant},
};

use anyhow::bail;
use jiff::Timestamp;
use orch_api_types::orch::Rehearsal;
use orch_project::readiness::Sleep;

pub use converge::{Progress, Verdict, Wish, observe};
pub use display::Display;
pub use rotation::follow as follow_rotation;
pub use runs::next_run;

use crate::{
    client::{Client, segment},
    model::{Node, Service, Task},
    output,
    spec::schedule,
};

/// Time between two requests to the daemon.
const POLL: Duration = Duration::from_millis(100);
/// Time that tasks without a health check have to run before they count. A program that lacks an
/// argument or a file ends earlier, and its service would never be as wanted.
const PROOF: Duration = Duration::from_secs(1);

/// How waiting for a service ended.
#[derive(Debug)]
pub enum Outcome<T> {
    /// All its tasks run its current spec, its update is held at a canary, or a rehearsal has
    /// stopped it.
    Converged,
    /// `stop` came first. Has the service's progress until then.
    Stopped(T, Progress),
}

/// Waits until the service converges. Ctrl-C detaches, which is a success; an update that was
/// paused or rolled back is an error.
pub async fn follow(
    client: &Client,
    service_id: &str,
    wish: Wish,
    quiet: bool,
) -> anyhow::Result<()> {
    let interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    let service = Followed {
        id: service_id,
        name: None,
        wish,
    };
    if let Outcome::Stopped(..) = wait(client, service, quiet, interrupt).await? {
        output::diagnostic(&format!(
            "Operation continuing in background.\n\
             Use `orchctl service ps {service_id}` to check progress."
        ));
    }
    Ok(())
}

/// A service that is waited for.
#[derive(Debug, Clone, Copy)]
pub struct Followed<'a> {
    /// Its id.
    pub id: &'a str,
    /// The beginning of each line, if several services are followed.
    pub name: Option<&'a str>,
    /// What the user has asked for.
    pub wish: Wish,
}

/// Waits until the service converges, or until `stop` is done. An update that was paused or rolled
/// back is an error.
pub async fn wait<T>(
    client: &Client,
    service: Followed<'_>,
    quiet: bool,
    mut stop: Pin<&mut (impl Future<Output = T> + ?Sized)>,
) -> anyhow::Result<Outcome<T>> {
    if rehearsal(client).await.has_stopped(service.id) {
        return Ok(Outcome::Converged);
    }
    let mut display = Display::new(quiet);
    let mut cause = String::new();
    let mut steady = None;
    loop {
        let (found, progress) = ask(client, service).await?;
        if let Some(status) = found.update_status
            && status.state.starts_with("rollback_")
            // Completing a rollback replaces its cause, unless it begins and ends in one step.
            && (status.state != "rollback_completed" || status.started_at == status.completed_at)
        {
            cause = status.message;
        }
        display.show(service.name.unwrap_or("overall progress"), &progress)?;
        match progress.verdict {
            Verdict::Converged if is_proved(&progress, steady.get_or_insert_with(Instant::now)) => {
                let last = match service.name {
                    Some(name) => format!("{name}: converged"),
                    None => format!("verify: Service {} converged", service.id),
                };
                display.finish(&[last])?;
                return Ok(Outcome::Converged);
            }
            Verdict::Held(message) => {
                display.finish(&[])?;
                // Also with --quiet: the user has to act.
                output::diagnostic(&message);
                return Ok(Outcome::Converged);
            }
            Verdict::Failed(reason) => {
                display.finish(&[])?;
                bail!(reason);
            }
            Verdict::Paused(message) => {
                display.finish(&[])?;
                bail!(with_cause(client, &found.id, message).await?);
            }
            Verdict::RolledBack => {
                display.finish(&[])?;
                let message = rolled_back(&cause);
                bail!(with_cause(client, &found.id, message).await?);
            }
            Verdict::Converged => {}
            Verdict::Waiting => steady = None,
        }
        tokio::select! {
            () = tokio::time::sleep(POLL) => {}
            stopped = &mut stop => {
                display.finish(&[])?;
                return Ok(Outcome::Stopped(stopped, progress));
            }
        }
    }
}

/// Whether the swarm is a rehearsal. Docker has none.
pub async fn rehearsal(client: &Client) -> Rehearsal {
    let response = client.get("/orch/swarm/rehearsal").json().await;
    response.unwrap_or_default()
}

/// Whether tasks that run, as they have been seen to do since `steady`, have run for long enough.
/// The hosts' clocks may differ from this one, so they can only shorten the time.
fn is_proved(progress: &Progress, steady: &Instant) -> bool {
    let Some(newest) = &progress.newest else {
        return true;
    };
    let age = newest
        .parse()
        .map(|since| Timestamp::now().duration_since(since));
    steady.elapsed() >= PROOF
        || age.is_ok_and(|age| age.unsigned_abs() >= PROOF && age.is_positive())
}

async fn ask(client: &Client, followed: Followed<'_>) -> anyhow::Result<(Service, Progress)> {
    let path = format!("/services/{}", segment(followed.id));
    let service: Service = client.get(&path).json().await?;
    if let Wish::Run(run) = followed.wish {
        let progress = runs::observe(&service, run, all_tasks(client, &service.id).await?);
        return Ok((service, progress));
    }
    if schedule::is_asked(&service.spec.labels) && next_run(client, &service.id).await?.is_some() {
        return Ok((service, runs::scheduled()));
    }
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    let up: BTreeSet<String> = nodes
        .into_iter()
        .filter(|node| node.status.state != "down")
        .map(|node| node.id)
        .collect();
    if let Some(status) = service.canary_update() {
        let tasks = all_tasks(client, &service.id).await?;
        let progress = converge::observe_canary(&service, status, tasks, &up);
        return Ok((service, progress));
    }
    let filters = serde_json::json!({
        "service": { &service.id: true },
        "_up-to-date": { "true": true },
    });
    let tasks: Vec<Task> = client
        .get("/tasks")
        .query("filters", &filters.to_string())
        .json()
        .await?;
    let mut progress = observe(&service, followed.wish, &tasks, &up);
    if progress.verdict == Verdict::Waiting {
        match sleep::obstacle(client, &service).await? {
            Some(Sleep::Queued(delay)) => progress.overall = delay,
            Some(Sleep::Asleep(cause)) => bail!(cause),
            None => {}
        }
    }
    Ok((service, progress))
}

/// Adds to the message of a failed update why the task that it names has ended.
async fn with_cause(client: &Client, service_id: &str, message: String) -> anyhow::Result<String> {
    let cause = converge::cause(&message, &all_tasks(client, service_id).await?);
    Ok(with_error(message, cause))
}

async fn all_tasks(client: &Client, service_id: &str) -> anyhow::Result<Vec<Task>> {
    let filters = serde_json::json!({ "service": { service_id: true } });
    let call = client.get("/tasks").query("filters", &filters.to_string());
    Ok(call.json().await?)
}

/// The message for an update that was undone. `cause` is the manager's reason, which the status has
/// only while the rollback is in progress.
fn rolled_back(cause: &str) -> String {
    match cause {
        "" => "service update failed: it was rolled back".to_owned(),
        cause => format!("service update failed: {cause}"),
    }
}

fn with_error(message: String, error: Option<String>) -> String {
    match error {
        Some(error) => format!("{message}: {error}"),
        None => message,
    }
}
