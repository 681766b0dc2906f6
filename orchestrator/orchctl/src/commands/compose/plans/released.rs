//! Carries a plan out through the routes for single objects, below feature level 6.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use orch_api_types::orch::{PlanStatus, StackVolumes};
use orch_api_types::{Labels, ServiceSpec};
use orch_stack::Names;
use orch_stack::plan::{Action, Deleted, Effect, Kind, Plan, Step, StepState};
use orch_stack::readiness::{Baseline, Failure, ServiceView};
use orch_stack::request::Verb;
use orch_stack::translate::Objects;
use orch_stack::watch::Watch;
use serde::Deserialize;
use serde_json::json;

use super::Submission;
use crate::client::{self, Client, segment};
use crate::commands::warn;
use crate::model::Created;
use crate::output;
use crate::progress::snapshot;
use crate::project::cluster_name;
use crate::spec::stop_switch;
use crate::stack::NAMESPACE;

pub(super) struct Executor<'a> {
    client: &'a Client,
    submission: &'a Submission,
    plan: Plan,
    watches: BTreeMap<usize, Watch>,
    began: Instant,
}

/// An object as an update needs it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Versioned<Spec> {
    version: Version,
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    index: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Updated {
    warnings: Vec<String>,
    unchanged: bool,
}

impl<'a> Executor<'a> {
    /// Records the mounts of the services that the plan removes. A failure, as from a used-up
    /// quota, must not keep them from being removed.
    pub(super) async fn begin(
        client: &'a Client,
        submission: &'a Submission,
        objects: &Objects,
        plan: Plan,
    ) -> Self {
        let removals = plan
            .steps
            .iter()
            .filter(|step| step.action == Action::Remove(Kind::Service));
        let leaving = removals.map(|step| step.name.clone()).collect();
        if plan
            .steps
            .iter()
            .all(|step| step.action != Action::ForgetData)
            && let Some(labels) = submission
                .project
                .record
                .clone()
                .remember(objects, &leaving)
            && let Err(error) = write_mounts_config(client, objects, &labels).await
        {
            output::diagnostic(&format!(
                "Cannot record the mounts of {}, so \"up\" may not notice a renamed data \
                 directory, and needs its backup flags again: {error}",
                objects.stack
            ));
        }
        Self {
            client,
            submission,
            plan,
            watches: BTreeMap::new(),
            began: Instant::now(),
        }
    }

    pub(super) fn cancel(&mut self) {
        self.plan.cancel();
    }

    /// Takes each step as far as it can go now.
    pub(super) async fn advance(&mut self) -> Result<PlanStatus> {
        let mut waits = BTreeMap::new();
        for index in 0..self.plan.steps.len() {
            if self.plan.is_due(index)
                && let Err(error) = self.begin_step(index).await
            {
                self.plan
                    .end(index, Err(Failure::new(format!("{error:#}"))));
            }
            let step = &self.plan.steps[index];
            if step.state != StepState::Running {
                continue;
            }
            let view = self.view(step).await?;
            if view.has_missed_start(&self.plan.baseline(index)) {
                self.start_ended(&step.name).await?;
            }
            let watch = self.watches.entry(index).or_default();
            let wait = watch.advance(&mut self.plan, index, view, self.began.elapsed());
            waits.extend(wait.map(|wait| (index, wait.message)));
        }
        Ok(PlanStatus {
            plan: self.plan.clone(),
            waits,
        })
    }

    async fn begin_step(&mut self, index: usize) -> Result<()> {
        let (step, project) = (&self.plan.steps[index], &self.submission.project);
        let name = step.name.as_str();
        let (effect, baseline) = match &step.action {
            Action::Await(_) => {
                self.plan.begin(index, None, None);
                return Ok(());
            }
            Action::RemoveVolumes(names) => {
                let deleted = remove_volumes(self.client, &project.name, names).await?;
                self.plan.end(index, Ok(Some(Effect::Deleted(deleted))));
                return Ok(());
            }
            Action::Deploy { .. } => self.deploy(index).await?,
            Action::Start => self.start(name).await?,
            Action::Stop => {
                let effect = self.stop(name).await?;
                (effect, Some(self.view(step).await?.before_stop()))
            }
            Action::Remove(Kind::Service) => {
                let effect = self.remove(Kind::Service, name).await?;
                (effect, Some(self.view(step).await?.before_stop()))
            }
            Action::Remove(kind) => (self.remove(*kind, name).await?, None),
            Action::Save | Action::Stage | Action::Replace | Action::Install => {
                bail!("only the leader saves and replaces a project's volumes")
            }
            Action::ForgetProject => (Effect::Unchanged, None),
            Action::ForgetData => {
                for name in &project.record.kept_configs {
                    self.remove(Kind::Config, name).await?;
                }
                (Effect::Changed, None)
            }
        };
        self.plan.begin(index, Some(effect), baseline);
        Ok(())
    }

    /// Stopping tasks outlive their service, so they are found by their stack.
    async fn view(&self, step: &Step) -> Result<ServiceView> {
        let project = &self.submission.project;
        let (true, Some(service)) = (step.stops_tasks(), project.services.get(&step.name)) else {
            return snapshot::fetch(self.client, &step.name).await;
        };
        let filters = json!({"label": [format!("{NAMESPACE}={}", project.name)]});
        let mut tasks = snapshot::tasks(self.client, filters).await?;
        tasks.retain(|task| task.service_id == service.id);
        let lost = snapshot::lost_nodes(self.client).await?;
        Ok(snapshot::service_view(service, &tasks, &|node| {
            lost.contains(node)
        }))
    }

    async fn deploy(&self, index: usize) -> Result<(Effect, Option<Baseline>)> {
        let name = &self.plan.steps[index].name;
        let new = &self.submission.specs[name];
        let exists = match self.read(name).await {
            Err(error) if error.is_not_found() => false,
            found => found?.spec.labels.get(NAMESPACE) == new.labels.get(NAMESPACE),
        };
        if !exists {
            let login = self.submission.logins.get(name).cloned();
            let call = self.client.post("/services/create").registry_auth(login);
            warn(&call.body(new)?.json::<Created>().await?.warnings);
            return Ok((Effect::Created, None));
        }
        // These commands only edit the spec that they have read.
        if matches!(self.plan.verb, Verb::Restart | Verb::Scale) {
            let is_same =
                self.read(name).await?.spec == self.submission.project.services[name].spec;
            ensure!(is_same, "another command has changed it meanwhile");
        }
        let baseline = snapshot::fetch(self.client, name).await?.before_start();
        let replace = |spec: &mut ServiceSpec| {
            let forced = spec.task_template.force_update + u64::from(self.plan.forces(index));
            spec.clone_from(new);
            spec.task_template.force_update = forced;
        };
        let effect = self.update(name, replace).await?;
        self.start_ended(name).await?;
        Ok((effect, Some(baseline)))
    }

    async fn start(&self, name: &str) -> Result<(Effect, Option<Baseline>)> {
        let view = snapshot::fetch(self.client, name).await?;
        if !view.needs_start() {
            return Ok((Effect::Unchanged, None));
        }
        let effect = self.update(name, |spec| stop_switch(spec).start()).await?;
        self.start_ended(name).await?;
        Ok((effect, Some(view.before_start())))
    }

    async fn stop(&self, name: &str) -> Result<Effect> {
        let view = snapshot::fetch(self.client, name).await?;
        // The update would wake a sleeping stack that is about to be removed.
        let is_needless = self.plan.verb != Verb::Stop && view.before_stop().live.is_empty();
        if is_needless || !view.needs_stop() {
            return Ok(Effect::Unchanged);
        }
        let effect = self.update(name, |spec| stop_switch(spec).stop()).await?;
        Ok(if effect == Effect::Unchanged {
            effect
        } else {
            Effect::Changed
        })
    }

    async fn remove(&self, kind: Kind, name: &str) -> Result<Effect> {
        let call = if kind == Kind::Image {
            self.client.delete("/orch/images").query("name", name)
        } else {
            self.client
                .delete(&format!("/{}s/{}", kind.noun(), segment(name)))
        };
        match call.done().await {
            Ok(()) => Ok(Effect::Changed),
            Err(error) if error.is_not_found() => Ok(Effect::Unchanged),
            // That is the status for an object in use.
            Err(client::Error::Daemon {
                status, message, ..
            }) if status == 400 && kind != Kind::Service => Ok(Effect::Kept(message)),
            Err(error) => Err(error.into()),
        }
    }

    async fn read(&self, name: &str) -> Result<Versioned<ServiceSpec>, client::Error> {
        self.client
            .get(&format!("/services/{}", segment(name)))
            .json()
            .await
    }

    /// A job runs again, even if nothing changes.
    async fn update(&self, name: &str, change: impl FnOnce(&mut ServiceSpec)) -> Result<Effect> {
        let old = self.read(name).await?;
        let mut spec = old.spec.clone();
        change(&mut spec);
        let call = self
            .client
            .post(&format!("/services/{}/update", segment(name)));
        let call = call
            .query("ifChanged", "true")
            .query("version", &old.version.index.to_string());
        let login = self.submission.logins.get(name).cloned();
        let updated: Updated = call.registry_auth(login).body(&spec)?.json().await?;
        if self.submission.specs.contains_key(name) {
            warn(&updated.warnings);
        }
        Ok(if updated.unchanged {
            Effect::Unchanged
        } else if self.read(name).await?.spec.task_template == old.spec.task_template {
            Effect::Changed
        } else {
            Effect::Restarted
        })
    }

    async fn start_ended(&self, name: &str) -> Result<()> {
        let call = self
            .client
            .post_orch(&format!("/services/{}/start", segment(name)));
        Ok(call.done().await?)
    }
}

/// Has all nodes delete volumes of a project.
async fn remove_volumes(client: &Client, project: &str, names: &Names) -> Result<Deleted> {
    let call = client.delete(&format!("/orch/stacks/{}/volumes", segment(project)));
    let names = Vec::from_iter(names.iter().cloned()).join(",");
    let removed: StackVolumes = call.query("names", &names).json().await?;
    let copies = removed
        .volumes
        .iter()
        .map(|copy| format!("{} on {}", copy.name, copy.node));
    Ok(Deleted {
        copies: copies.collect(),
        kept: Names::new(),
        errors: removed.errors,
    })
}

async fn write_mounts_config(client: &Client, objects: &Objects, labels: &Labels) -> Result<()> {
    let (name, call) = match objects.mounts_config() {
        Some((name, _)) => {
            let path = format!("/configs/{}", segment(name));
            let known: Versioned<serde::de::IgnoredAny> = client.get(&path).json().await?;
            let call = client.post(&format!("{path}/update"));
            (
                name.clone(),
                call.query("version", &known.version.index.to_string()),
            )
        }
        None => (
            cluster_name(&objects.stack, "orchctl-mounts"),
            client.post("/configs/create"),
        ),
    };
    let spec = json!({"Name": name, "Labels": labels, "Data": "Cg=="});
    Ok(call.body(&spec)?.done().await?)
}
