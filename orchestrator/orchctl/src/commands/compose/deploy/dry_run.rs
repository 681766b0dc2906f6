//! `--dry-run`: prints the leader's plan, with what it would change and restart.

use anyhow::Result;
use orch_api_types::orch::Preview;
use orch_project::plan::{Action, Effect, Kind, Plan, Step};

use crate::client::Client;
use crate::commands::compose::plans::Submission;
use crate::commands::{fail_with, warn};
use crate::output;
use crate::spec::schedule;

/// Fails if the leader would refuse the request.
pub async fn print(client: &Client, submission: &Submission) -> Result<()> {
    let preview = submission.preview(client).await?;
    let refusals = preview.refusals.iter();
    let refusals = refusals.map(|it| format!("{} {}: {}", it.kind.noun(), it.name, it.message));
    fail_with(refusals.collect())?;
    warn(&preview.warnings);
    let steps = preview.plan.steps.iter();
    let mut lines = steps.flat_map(|step| describe(submission, &preview, step));
    Ok(lines.try_for_each(|line| output::line(&line))?)
}

fn describe(submission: &Submission, preview: &Preview, step: &Step) -> Vec<String> {
    let name = &step.name;
    match &step.action {
        Action::Provide(kind) if step.effect == Some(Effect::Created) => {
            vec![format!("Would create {} {name}", kind.noun())]
        }
        Action::Provide(Kind::Network) => vec![format!("Would set orch.only of network {name}")],
        Action::Provide(kind) => vec![format!("Would update {} {name}", kind.noun())],
        Action::ReplaceNetwork => {
            vec![format!(
                "Would stop the services on network {name}, and replace it"
            )]
        }
        Action::Deploy { .. } => {
            let changes = changes(submission, preview, step);
            if changes.is_empty() {
                return vec![format!("Service {name} is up to date")];
            }
            let mut lines = vec![format!("Would deploy service {name}")];
            let details = waits(&preview.plan, step).chain(changes);
            lines.extend(details.map(|detail| format!("  {detail}")));
            lines
        }
        Action::Remove(kind) => match &step.effect {
            Some(Effect::Kept(reason)) => {
                vec![format!("Would keep {} {name}: {reason}", kind.noun())]
            }
            _ => vec![format!("Would remove {} {name}", kind.noun())],
        },
        Action::RemoveVolumes(names) => Vec::from_iter(
            names
                .iter()
                .map(|name| format!("Would remove volume {name}")),
        ),
        Action::Start
        | Action::Await(_)
        | Action::TestTunnels
        | Action::Stop
        | Action::ForgetData
        | Action::ForgetProject
        | Action::Save
        | Action::Stage
        | Action::Replace
        | Action::Install => Vec::new(),
    }
}

fn waits(plan: &Plan, step: &Step) -> impl Iterator<Item = String> {
    let earlier = step.needs.iter().chain(&step.follows);
    earlier.filter_map(|index| {
        let name = &plan.steps.get(*index)?.name;
        Some(format!(
            "waits until {name} is {}",
            plan.goal(*index)?.word()
        ))
    })
}

/// What a step would do to its service.
fn changes(submission: &Submission, preview: &Preview, step: &Step) -> Vec<String> {
    let (fields, spec) = (
        preview.fields.get(&step.name),
        submission.specs.get(&step.name),
    );
    let (Some(fields), Some(spec)) = (fields, spec) else {
        return vec!["creates it".to_owned()];
    };
    let fields = fields
        .iter()
        .map(|it| it.trim_start_matches("TaskTemplate."));
    let fields = Vec::from_iter(fields.filter(|field| *field != "ForceUpdate"));
    let mut changes = Vec::new();
    if !fields.is_empty() {
        changes.push(format!("changes {}", fields.join(", ")));
    }
    if schedule::is_asked(&spec.labels) || step.effect == Some(Effect::Unchanged) {
        return changes;
    } else if spec.mode.is_job() {
        changes.push("runs it again".to_owned());
    } else if step.effect == Some(Effect::Started) {
        changes.push("starts it".to_owned());
    } else if step.effect != Some(Effect::Changed) {
        changes.push("restarts its tasks".to_owned());
    }
    changes
}
