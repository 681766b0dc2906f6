//! Submits a request for a project, and watches its plan to the end.

mod report;
mod submission;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use orch_api_types::orch::{PlanAccepted, PlanStatus};
use orch_project::{Names, hint};

use report::Report;
pub use submission::Submission;
use tokio::signal::unix::{self, Signal, SignalKind};

use super::stored::await_deletion;
use crate::client::{self, Client, segment};
use crate::commands::warn;
use crate::output;
use crate::poll::poll_until;

/// How often a command plans again because others have changed the project.
const MAX_ATTEMPTS: usize = 20;
/// The shortest and the longest time between two looks at a plan. It grows while nothing changes.
const MIN_POLL: Duration = Duration::from_millis(30);
const MAX_POLL: Duration = Duration::from_millis(250);
/// How long no manager may respond, as during an election or a restart.
pub const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a deployment waits for the job of an earlier one, unless it has `--wait-timeout`.
const JOB_TIMEOUT: Duration = Duration::from_mins(15);
const JOB_POLL: Duration = Duration::from_secs(1);

/// The error of a command whose project belongs to another command now, so that it must advise no
/// way back.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct GaveWay(String);

/// The error of a command that Ctrl-C has ended.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Interrupted(String);

/// Carries out what `prepare` asks for. Calls that again if the project has changed meanwhile.
pub async fn run(
    client: &Client,
    mut prepare: impl AsyncFnMut() -> Result<Submission>,
) -> Result<()> {
    let mut submission = prepare().await?;
    let mut interrupts = unix::signal(SignalKind::interrupt())?;
    for _ in 0..MAX_ATTEMPTS {
        if Box::pin(attempt(client, &submission, &mut interrupts)).await? {
            return Ok(());
        }
        let name = &submission.project.name;
        unless_interrupted(&mut interrupts, await_deletion(client, name)).await??;
        if !unless_interrupted(&mut interrupts, Box::pin(await_jobs(client, &submission))).await?? {
            output::diagnostic(&format!(
                "Project {name} has changed meanwhile: planning again"
            ));
        }
        submission = unless_interrupted(&mut interrupts, Box::pin(prepare())).await??;
    }
    bail!(
        "other commands keep changing project {}: try again later",
        submission.project.name
    )
}

/// Waits for the running jobs that a deployment would end. Returns whether there were any.
async fn await_jobs(client: &Client, submission: &Submission) -> Result<bool> {
    if submission.specs.is_empty() {
        return Ok(false);
    }
    // If a stale request cannot be tried, the next attempt says why.
    let running = || async {
        submission
            .preview(client)
            .await
            .map_or_default(|it| it.awaited_jobs)
    };
    let jobs = running().await;
    if jobs.is_empty() {
        return Ok(false);
    }
    let project = &submission.project;
    let members = jobs
        .iter()
        .filter_map(|name| project.record.services.get(name));
    let keys = Vec::from_iter(members.map(|member| member.key.as_str())).join(" ");
    let stop = hint::compose(&project.name, &format!("stop {keys}"));
    let names = Vec::from_iter(jobs).join(", ");
    output::diagnostic(&format!(
        "Waiting for the job {names} of an earlier deployment. To end it, run \"{stop}\""
    ));
    let limit = submission
        .wait_timeout
        .filter(|it| !it.is_zero())
        .unwrap_or(JOB_TIMEOUT);
    if poll_until(JOB_POLL, limit, running, Names::is_empty)
        .await
        .is_empty()
    {
        return Ok(true);
    }
    bail!(GaveWay(format!(
        "nothing was deployed, because the job {names} of an earlier deployment still runs: try \
         again later, or run \"{stop}\" first"
    )))
}

async fn unless_interrupted<T>(
    interrupts: &mut Signal,
    work: impl Future<Output = T>,
) -> Result<T> {
    tokio::select! {
        biased;
        _ = interrupts.recv() => Err(Interrupted("the command was canceled before it was submitted".to_owned()).into()),
        result = work => Ok(result),
    }
}

/// Returns `false` if the submission is stale, and has changed nothing.
async fn attempt(
    client: &Client,
    submission: &Submission,
    interrupts: &mut Signal,
) -> Result<bool> {
    if submission.request.operation.is_empty() && submission.specs.is_empty() {
        return Ok(true);
    }
    let path = match submit(client, submission).await {
        Err(error) if error.is_conflict() => return Ok(false),
        path => path?,
    };
    watch(client, Some(submission), &path, interrupts).await?;
    Ok(true)
}

/// Returns the plan's path.
async fn submit(client: &Client, submission: &Submission) -> Result<String, client::Error> {
    let path = format!("/stacks/{}/plans", segment(&submission.project.name));
    let body = submission.body();
    let accepted: PlanAccepted = client.post_orch(&path).body(&body)?.json().await?;
    warn(&accepted.warnings);
    Ok(format!("{path}/{}", accepted.id))
}

/// Watches the plan at this path, which the leader has made from a request of its own.
pub async fn watch_accepted(client: &Client, path: String) -> Result<()> {
    let mut interrupts = unix::signal(SignalKind::interrupt())?;
    Box::pin(watch(client, None, &path, &mut interrupts)).await
}

async fn watch(
    client: &Client,
    submission: Option<&Submission>,
    path: &str,
    interrupts: &mut Signal,
) -> Result<()> {
    let mut report = Report::new(client, submission);
    let limit = submission
        .and_then(|submission| submission.wait_timeout)
        .unwrap_or(Duration::MAX);
    let is_interrupted = tokio::select! {
        ended = follow(client, path, &mut report) => {
            ended?;
            return report.outcome(Vec::new()).await;
        }
        _ = interrupts.recv() => true,
        () = tokio::time::sleep(limit) => false,
    };
    let unfinished = report.unfinished(is_interrupted);
    let status = tokio::select! {
        status = cancel(client, path) => status?,
        _ = interrupts.recv() => bail!("the command was not canceled; the cluster continues"),
    };
    report.show(status)?;
    match report.outcome(unfinished).await {
        Err(error) if is_interrupted => Err(Interrupted(error.to_string()).into()),
        outcome => outcome,
    }
}

async fn follow(client: &Client, path: &str, report: &mut Report<'_>) -> Result<()> {
    let mut changed_at = Instant::now();
    loop {
        let status = status(client, path).await?;
        let has_ended = status.plan.has_ended();
        if report.show(status)? {
            changed_at = Instant::now();
        }
        if has_ended {
            return Ok(());
        }
        tokio::time::sleep((changed_at.elapsed() / 10).clamp(MIN_POLL, MAX_POLL)).await;
    }
}

async fn status(client: &Client, path: &str) -> Result<PlanStatus> {
    through_outage(|| client.get_orch(path).json()).await
}

async fn cancel(client: &Client, path: &str) -> Result<PlanStatus> {
    through_outage(|| client.post_orch(&format!("{path}/cancel")).done()).await?;
    status(client, path).await
}

/// Repeats a request about a plan while the managers cannot answer it.
async fn through_outage<T, F: Future<Output = Result<T, client::Error>>>(
    request: impl Fn() -> F,
) -> Result<T> {
    let is_final = |outcome: &Result<T, client::Error>| {
        let error = outcome.as_ref().err();
        error.is_none_or(|error| error.is_not_found() || error.is_refusal())
    };
    match poll_until(MAX_POLL, OUTAGE_TIMEOUT, request, is_final).await {
        Err(error) if error.is_not_found() => bail!(
            "the cluster no longer has this command's plan, because that ended minutes ago or \
             the cluster was restored: run the command again"
        ),
        Err(error) if error.is_refusal() => Err(error.into()),
        result => result.context("cannot follow the command; the cluster continues it"),
    }
}
