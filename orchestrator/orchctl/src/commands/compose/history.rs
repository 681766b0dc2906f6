//! `history` and `rollback`, which need neither the project's files nor an engine.

use std::process::Command;

use anyhow::Result;
use jiff::Timestamp;
use orch_api_types::orch::{Deployment, Problem, RollbackAccepted, RollbackRequest};
use orch_project::hint;
use orch_project::history::{Change, Outcome};
use orch_project::variables::VariableChoice;

use super::stored::StoredProject;
use super::{plans, tool};
use crate::args::{HistoryFlags, ProjectFlags, RollbackTarget, RollbackVariables};
use crate::client::{Client, segment};
use crate::commands::warn;
use crate::{output, view};

pub async fn list(client: &Client, project: &str, flags: &HistoryFlags) -> Result<()> {
    let (deployments, now) = (read(client, project).await?, Timestamp::now());
    let rows = deployments
        .iter()
        .map(|deployment| view::deployment_row(project, deployment, now));
    let text =
        view::DEPLOYMENTS.render(&Vec::from_iter(rows), flags.format.as_deref(), flags.quiet)?;
    Ok(output::list(&text)?)
}

pub async fn rollback(client: &Client, project: &str, target: &RollbackTarget) -> Result<()> {
    let path = format!("/stacks/{}", segment(project));
    let call = client.post_orch(&format!("{path}/rollback"));
    let number = target.words.first().and_then(|word| word.parse().ok());
    let request = RollbackRequest {
        number,
        services: target
            .words
            .iter()
            .skip(number.iter().len())
            .cloned()
            .collect(),
        variables: target.variables.map(|choice| match choice {
            RollbackVariables::Keep => VariableChoice::Keep,
            RollbackVariables::Restore => VariableChoice::Restore,
        }),
    };
    let accepted: RollbackAccepted = call.body(&request)?.json().await?;
    let number = accepted.origin.rollback_to.unwrap_or_default();
    let commit = accepted
        .origin
        .commit
        .map(|commit| format!(" (commit {commit})"));
    output::line(&format!(
        "Rolling {project} back to deployment {number}{}",
        commit.unwrap_or_default()
    ))?;
    for (name, changes) in accepted.changes.iter().filter(|(_, it)| !it.is_empty()) {
        let words = Vec::from_iter(changes.iter().map(|change| change.word()));
        output::line(&format!("  {name}: {}", words.join(", ")))?;
    }
    if let Some(choice) = request.variables.filter(|_| !accepted.variables.is_empty()) {
        let verb = match choice {
            VariableChoice::Keep => "Keeping today's",
            VariableChoice::Restore => "Restoring the earlier",
        };
        let names = Vec::from_iter(accepted.variables).join(", ");
        output::line(&format!("{verb} values of {names}"))?;
    }
    warn(&accepted.notices);
    if accepted.services.is_empty() {
        output::line("No service has to change")?;
    } else if !target.detach {
        plans::watch_accepted(client, format!("{path}/plans/{}", accepted.id)).await?;
    }
    Ok(())
}

/// What is down after a failed deployment, and the command that undoes it, if there is one.
/// `before` is the project as that deployment has found it.
pub(super) async fn way_back(client: &Client, before: &StoredProject) -> Option<String> {
    let project = before.name.as_str();
    let deployments = read(client, project).await.ok()?;
    if deployments.first()?.outcome == Outcome::Succeeded {
        return None;
    }
    let number = deployments
        .iter()
        .find(|deployment| deployment.is_restorable && deployment.outcome == Outcome::Succeeded)?
        .number;
    let problems: Vec<Problem> = client
        .get_orch("/problems")
        .json()
        .await
        .unwrap_or_default();
    let critical = problems
        .iter()
        .filter(|problem| problem.stack == project && problem.severity == "critical");
    let outages = String::from_iter(critical.map(|problem| format!("{}.\n", problem.summary)));
    let mut changes = deployments.first()?.changes.values().flatten();
    let follows_success = deployments.get(1).is_some_and(|last| last.number == number);
    // A rollback creates and removes no service, and leaves jobs alone.
    if changes.all(|change| matches!(change, Change::Created | Change::Removed))
        || (follows_success && has_changed_only_jobs(client, before).await)
    {
        // No whole command: without the user's files and flags, it would remove other services.
        let mut advice = format!(
            "{outages}To undo this, revert the commit and repeat this command, with --build if \
             the project builds images"
        );
        let mut changes = deployments.first()?.changes.values().flatten();
        if changes.any(|change| *change == Change::Created) {
            advice += ". Then remove the services that it has added, with \"orchctl service rm\"";
        }
        return Some(advice);
    }
    Some(format!(
        "{outages}To return to the last deployment that succeeded, run \"{}\"",
        hint::compose(project, &format!("rollback {number}"))
    ))
}

/// Whether a job has failed before any other service was changed, as a migration does.
async fn has_changed_only_jobs(client: &Client, before: &StoredProject) -> bool {
    let Ok(now) = StoredProject::read(client, &before.name).await else {
        return false;
    };
    let mut changed = before
        .services
        .iter()
        .filter(|(name, old)| {
            let new = now.services.get(*name);
            new.is_some_and(|new| new.spec != old.spec)
        })
        .peekable();
    changed.peek().is_some() && changed.all(|(_, old)| old.spec.mode.is_job())
}

/// The commit of the repository with the project's first file; `None` without one, or without Git.
pub(super) fn commit(flags: &ProjectFlags) -> Option<String> {
    let file = std::path::absolute(tool::first_file(flags)?).ok()?;
    let described = Command::new("git")
        .args(["describe", "--always", "--dirty", "--exclude=*"])
        .current_dir(file.parent()?)
        .output()
        .ok()?;
    let commit = String::from_utf8(described.stdout).ok()?;
    described.status.success().then(|| commit.trim().to_owned())
}

async fn read(client: &Client, project: &str) -> Result<Vec<Deployment>> {
    let path = format!("/stacks/{}/history", segment(project));
    Ok(client.get_orch(&path).json().await?)
}
