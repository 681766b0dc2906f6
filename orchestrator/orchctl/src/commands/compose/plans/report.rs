//! Prints what a plan does, and turns its end into the command's result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use orch_api_types::orch::PlanStatus;
use orch_project::Names;
use orch_project::plan::{Action, Effect, Interruption, Kind, Plan, Step, StepState};
use orch_project::request::Verb;

use super::GaveWay;
use super::submission::Submission;
use crate::client::{Client, LogStream, segment};
use crate::commands::fail_with;
use crate::model::Task;
use crate::output;
use crate::progress::Display;

/// The lines of a failed task's log that an error shows.
const LOG_LINES: &str = "10";
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Report<'a> {
    client: &'a Client,
    /// The request, if this command has made it.
    submission: Option<&'a Submission>,
    display: Display,
    /// The plan as it was last shown.
    plan: Plan,
    /// The indexes of the waits that were shown, and so get a last line.
    shown_waits: BTreeSet<usize>,
    /// The lines about waits that a pipe or a file has got. None is repeated there.
    logged: BTreeSet<String>,
}

impl<'a> Report<'a> {
    pub(super) fn new(client: &'a Client, submission: Option<&'a Submission>) -> Self {
        Self {
            client,
            submission,
            display: Display::new(submission.is_some_and(|it| it.is_quiet)),
            plan: Plan::default(),
            shown_waits: BTreeSet::new(),
            logged: BTreeSet::new(),
        }
    }

    /// Prints what is new. Returns whether a step has changed.
    pub(super) fn show(&mut self, status: PlanStatus) -> Result<bool> {
        let before = std::mem::replace(&mut self.plan, status.plan);
        let has_changed = before != self.plan;
        if has_changed {
            self.display.lines(&[])?;
        }
        for (index, step) in self.plan.steps.iter().enumerate() {
            let old = before.steps.get(index);
            if let Some(effect) = &step.effect
                && old.is_none_or(|old| old.effect.is_none())
            {
                self.print_effect(index, effect)?;
            }
            if let StepState::Failed(failure) = &step.state
                && !step.is_required
                && old.is_none_or(|old| !old.has_ended())
            {
                output::diagnostic(&format!("{}: {}", self.subject(index), failure.message));
            }
        }
        // One line for each service, with the earliest of its goals.
        let mut waits = Vec::from_iter(status.waits);
        waits.retain(|(index, _)| {
            self.plan
                .steps
                .get(*index)
                .is_some_and(|step| step.is_wait() || step.handles_data())
        });
        waits.sort_by_key(|(index, _)| self.plan.goal(*index));
        let mut lines = BTreeMap::new();
        for (index, message) in waits {
            let name = match self.plan.steps[index].name.as_str() {
                "" => "volumes",
                name => name,
            };
            lines.entry(name).or_insert_with(|| {
                self.shown_waits.insert(index);
                format!("{name}: {message}")
            });
        }
        let mut lines = Vec::from_iter(lines.into_values());
        lines.retain(|line| output::is_live() || self.logged.insert(line.clone()));
        self.display.lines(&lines)?;
        Ok(has_changed)
    }

    fn print_effect(&self, index: usize, effect: &Effect) -> Result<()> {
        let Step { action, name, .. } = &self.plan.steps[index];
        let line = match (action, effect) {
            (Action::ForgetProject, Effect::Kept(reason)) => {
                output::diagnostic(&format!("Keeping the config of the home node: {reason}"));
                return Ok(());
            }
            (_, Effect::Kept(reason)) => {
                output::diagnostic(&format!("Keeping {name}: {reason}"));
                return Ok(());
            }
            (_, Effect::Deleted(deleted)) => {
                for name in &deleted.kept {
                    output::diagnostic(&format!("Keeping volume {name}: a service still uses it"));
                }
                let mut lines = deleted
                    .copies
                    .iter()
                    .map(|copy| format!("Removed volume {copy}"));
                return Ok(lines.try_for_each(|line| output::line(&line))?);
            }
            (_, Effect::Reached(reached)) => {
                if let Some(notice) = &reached.notice {
                    output::diagnostic(&format!("{name}: {notice}"));
                }
                if !self.shown_waits.contains(&index) {
                    return Ok(());
                }
                format!("{name}: {}", reached.summary)
            }
            (Action::Provide(kind), Effect::Created) => format!("Creating {} {name}", kind.noun()),
            (Action::Provide(Kind::Network), _) => format!("Setting orch.only of network {name}"),
            (Action::Provide(kind), _) => format!("Updating {} {name}", kind.noun()),
            (Action::ReplaceNetwork, _) => {
                format!("Replacing network {name}, whose settings have changed")
            }
            (Action::Deploy { .. }, Effect::Changed) if self.plan.verb == Verb::Swarm => {
                let known = self.submission.and_then(|it| it.project.services.get(name));
                let id = known.map(|service| format!(" (id: {})", service.id));
                format!("Updating service {name}{}", id.unwrap_or_default())
            }
            (Action::Deploy { .. }, _) => match (self.plan.verb, effect) {
                (Verb::Scale, _) => return Ok(()),
                (Verb::Restart, _) => format!("Restarting service {name}"),
                (_, Effect::Created) => format!("Creating service {name}"),
                (_, Effect::Started) => format!("Starting service {name}"),
                (_, Effect::Unchanged) => format!("Service {name} is up to date"),
                (_, Effect::Changed) => format!("Updating service {name} without a restart"),
                _ => format!("Updating service {name}"),
            },
            // A finished job gets no baseline, because it is not started.
            (Action::Start, _) if self.plan.steps[index].baseline.is_some() => {
                format!("Starting service {name}")
            }
            (Action::Save, _) => format!("Saved volume {name}"),
            (Action::Replace, _) => "Replacing the volumes".to_owned(),
            (Action::Stop, Effect::Changed) => format!("Stopping service {name}"),
            (Action::Remove(Kind::Service), _) if self.plan.recreates(index) => {
                output::line(&format!(
                    "Recreating service {name} because its mode changed"
                ))?;
                format!("Removing service {name}")
            }
            (Action::Remove(kind), Effect::Changed) => format!("Removing {} {name}", kind.noun()),
            _ => return Ok(()),
        };
        Ok(output::line(&line)?)
    }

    /// What the error of a step begins with.
    fn subject(&self, index: usize) -> String {
        let Step {
            action,
            name,
            is_required,
            ..
        } = &self.plan.steps[index];
        let is_needed = self.plan.verb == Verb::Run
            || self
                .plan
                .steps
                .iter()
                .any(|step| step.needs.contains(&index));
        match action {
            Action::Await(_) if !is_required => {
                format!("optional dependency failed to start: {name}")
            }
            Action::Await(_) if is_needed => format!("dependency failed to start: {name}"),
            Action::Await(_) => name.clone(),
            Action::Deploy { .. } | Action::Start => format!("service {name}"),
            Action::Provide(kind) => format!("{} {name}", kind.noun()),
            Action::ReplaceNetwork | Action::TestTunnels => format!("network {name}"),
            Action::Stop => format!("cannot stop service {name}"),
            Action::Remove(kind) => format!("cannot remove {} {name}", kind.noun()),
            Action::Save => format!("the backup is incomplete: cannot save volume {name}"),
            Action::Stage => "cannot fetch the backup".to_owned(),
            Action::Replace | Action::Install => "cannot replace the volumes".to_owned(),
            Action::RemoveVolumes(_) | Action::ForgetData | Action::ForgetProject => {
                "cannot remove all data".to_owned()
            }
        }
    }

    /// A line for each running step, for a command that stops waiting.
    pub(super) fn unfinished(&self, is_interrupted: bool) -> Vec<String> {
        let running = self
            .plan
            .steps
            .iter()
            .filter(|step| step.state == StepState::Running && !step.handles_data())
            .filter(|step| step.action != Action::TestTunnels);
        let lines = running.map(|step| {
            let name = &step.name;
            if step.stops_tasks() {
                format!("{name} is still stopping; the cluster continues")
            } else if !step.is_wait() {
                "the nodes continue to delete the volumes".to_owned()
            } else if is_interrupted {
                format!("{name} is not ready yet; the cluster continues")
            } else {
                format!("{name} was not ready in time: see \"orchctl why {name}\"")
            }
        });
        Vec::from_iter(Names::from_iter(lines))
    }

    /// Fails with the `errors`, and with all that the plan has not achieved.
    pub(super) async fn outcome(&mut self, mut errors: Vec<String>) -> Result<()> {
        self.display.finish(&[])?;
        let mut failed = Names::new();
        for (index, step) in self.plan.steps.iter().enumerate() {
            if let StepState::Failed(failure) = &step.state
                && step.is_required
                && failed.insert(step.name.clone())
            {
                let log = match &failure.task {
                    Some(task) => last_lines(self.client, task).await,
                    None => String::new(),
                };
                errors.push(format!("{}: {}{log}", self.subject(index), failure.message));
            }
        }
        let is_about_data = self.plan.steps.iter().any(Step::handles_data);
        let is_superseded = self.plan.interruption == Some(Interruption::Superseded);
        if is_superseded {
            errors.push("a newer command for this project has taken over".to_owned());
        } else if self.plan.interruption.is_none() && !self.plan.has_ended() && is_about_data {
            errors.push("the cluster continues the command to its end".to_owned());
        } else if errors.is_empty() && (self.plan.interruption.is_some() || !self.plan.has_ended())
        {
            errors.push("the command was canceled".to_owned());
        }
        let mut skipped = Vec::new();
        for step in self.plan.steps.iter().filter(|step| step.changes_service()) {
            if step.state == StepState::Canceled && !skipped.contains(&step.name.as_str()) {
                skipped.push(&step.name);
            }
        }
        if !skipped.is_empty() && !is_about_data {
            let what = if self.plan.verb == Verb::Remove {
                "removed"
            } else {
                "changed"
            };
            // After a failure, a deployment names its way back instead.
            let advice = if is_superseded || (self.plan.is_deployment() && !failed.is_empty()) {
                ""
            } else {
                ". Run the command again to continue"
            };
            errors.push(format!("Not {what}: {}{advice}", skipped.join(", ")));
        }
        errors.extend(self.left_stopped());
        match fail_with(errors) {
            Err(error) if is_superseded => Err(GaveWay(error.to_string()).into()),
            outcome => outcome,
        }
    }

    /// Names the services that have stopped for a new network, and have not been deployed.
    fn left_stopped(&self) -> Option<String> {
        let mut names = Names::new();
        for step in &self.plan.steps {
            if step.action == Action::Stop && step.effect == Some(Effect::Changed) {
                names.insert(step.name.clone());
            } else if step.changes_service() && step.effect.is_some() {
                names.remove(&step.name);
            }
        }
        let is_left = self.plan.verb == Verb::Up
            && self.plan.interruption != Some(Interruption::Superseded)
            && !names.is_empty();
        is_left.then(|| format!("Left stopped: {}", Vec::from_iter(names).join(", ")))
    }
}

/// The end of a task's log, as further lines of an error; empty if it cannot be read.
async fn last_lines(client: &Client, id: &str) -> String {
    let reading = async {
        let path = format!("/tasks/{}", segment(id));
        let task: Task = client.get(&path).json().await?;
        let call = client.get(&format!("{path}/logs"));
        let call = call
            .query("stdout", "1")
            .query("stderr", "1")
            .query("tail", LOG_LINES);
        let mut stream = LogStream::new(call.stream().await?, task.spec.container_spec.tty);
        let mut bytes = Vec::new();
        while let Some(frame) = stream.next().await? {
            bytes.extend_from_slice(&frame.payload);
        }
        anyhow::Ok(bytes)
    };
    let bytes = tokio::time::timeout(LOG_TIMEOUT, reading)
        .await
        .ok()
        .and_then(Result::ok);
    let log = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default());
    log.lines().flat_map(|line| ["\n  | ", line]).collect()
}
