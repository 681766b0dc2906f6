//! `--dry-run`: prints a plan, with what it would change and restart.

use anyhow::Result;
use orch_api_types::orch::{Preview, PreviewRequest};
use orch_project::plan::{Action, Effect, Plan};

use crate::client::{Client, segment};
use crate::commands::compose::plans::Submission;
use crate::output;
use crate::spec::schedule;
use crate::stack::{Stack, StoredFile};

/// Prints the plan of a request without specs.
pub fn removal(submission: &Submission) -> Result<()> {
    print(submission, None)
}

/// Prints the plan that deploys a stack.
pub async fn deployment(client: &Client, submission: &Submission, stack: &Stack) -> Result<()> {
    let contents =
        |files: &[StoredFile]| files.iter().filter_map(|file| file.spec.clone()).collect();
    let request = PreviewRequest {
        services: submission.specs.values().cloned().collect(),
        secrets: contents(&stack.secrets),
        configs: contents(&stack.configs),
    };
    let call = client.post_orch(&format!(
        "/stacks/{}/preview",
        segment(&submission.project.name)
    ));
    match call.body(&request)?.json().await {
        Ok(preview) => print(submission, Some(&preview)),
        Err(error) if error.is_refusal() => {
            output::diagnostic(&format!(
                "The manager cannot say which services change: {error}"
            ));
            print(submission, None)
        }
        Err(error) => Err(error.into()),
    }
}

fn print(submission: &Submission, preview: Option<&Preview>) -> Result<()> {
    let (mut plan, mut lines) = (submission.plan()?, Vec::new());
    for (index, step) in plan.steps.clone().into_iter().enumerate() {
        let name = step.name;
        match step.action {
            Action::Deploy { .. } => {
                let changes = preview.map(|preview| changes(submission, preview, &mut plan, index));
                if changes.as_ref().is_some_and(Vec::is_empty) {
                    lines.push(format!("Service {name} is up to date"));
                    continue;
                }
                lines.push(format!("Would deploy service {name}"));
                let details = waits(&plan, index).chain(changes.unwrap_or_default());
                lines.extend(details.map(|detail| format!("  {detail}")));
            }
            Action::Remove(kind) => lines.push(format!("Would remove {} {name}", kind.noun())),
            Action::RemoveVolumes(names) => lines.extend(
                names
                    .iter()
                    .map(|name| format!("Would remove volume {name}")),
            ),
            Action::Start
            | Action::Await(_)
            | Action::Stop
            | Action::ForgetData
            | Action::ForgetProject
            | Action::Save
            | Action::Stage
            | Action::Replace
            | Action::Install => {}
        }
    }
    Ok(lines.iter().try_for_each(|line| output::line(line))?)
}

fn waits(plan: &Plan, index: usize) -> impl Iterator<Item = String> {
    let step = &plan.steps[index];
    step.needs
        .iter()
        .chain(&step.follows)
        .filter_map(|earlier| {
            Some(format!(
                "waits until {} is {}",
                plan.steps[*earlier].name,
                plan.goal(*earlier)?.word()
            ))
        })
}

/// What a step would do to its service. Notes a restart in the plan, for the dependents.
fn changes(
    submission: &Submission,
    preview: &Preview,
    plan: &mut Plan,
    index: usize,
) -> Vec<String> {
    let name = &plan.steps[index].name;
    let (Some(known), spec) = (preview.get(name), &submission.specs[name]) else {
        return vec!["creates it".to_owned()];
    };
    let mut changes = Vec::new();
    if !known.fields.is_empty() {
        let fields = known
            .fields
            .iter()
            .map(|field| field.trim_start_matches("TaskTemplate."));
        changes.push(format!("changes {}", Vec::from_iter(fields).join(", ")));
    }
    let restarts = known.restarts || plan.forces(index);
    if schedule::is_asked(&spec.labels) {
        return changes;
    } else if spec.mode.is_job() {
        changes.push("runs it again".to_owned());
    } else if restarts {
        changes.push("restarts its tasks".to_owned());
    }
    plan.steps[index].effect = restarts.then_some(Effect::Restarted);
    changes
}
