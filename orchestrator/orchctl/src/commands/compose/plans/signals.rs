//! Sends signals to tasks: for `kill` and for `--timeout`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use orch_common::labels::container::PRE_STOP;
use orch_project::plan::{Plan, Step, StepState};
use serde_json::json;

use super::Submission;
use crate::client::{Client, segment};
use crate::model::Task;
use crate::output;
use crate::progress::snapshot::{lost_nodes, tasks};
use crate::stack::NAMESPACE;

/// Follows the steps of a plan that wait for tasks to exit.
pub(super) struct Sender<'a> {
    client: &'a Client,
    submission: &'a Submission,
    /// When each of those steps was first seen running.
    since: BTreeMap<usize, Instant>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(client: &'a Client, submission: &'a Submission) -> Self {
        Self {
            client,
            submission,
            since: BTreeMap::new(),
        }
    }

    /// A failure is only a warning, because the step has a deadline of its own.
    pub(super) async fn send_due(&mut self, plan: &Plan) {
        for (index, step) in plan.steps.iter().enumerate() {
            if step.stops_tasks()
                && step.state == StepState::Running
                && let Err(error) = self.send(index, step).await
            {
                output::warn_once(&format!(
                    "cannot signal the tasks of {}: {error}",
                    step.name
                ));
            }
        }
    }

    async fn send(&mut self, index: usize, step: &Step) -> Result<()> {
        let project = &self.submission.project;
        let elapsed = self
            .since
            .entry(index)
            .or_insert_with(Instant::now)
            .elapsed();
        let timeout = self
            .submission
            .stop_timeout
            .map(|seconds| Duration::from_secs(seconds.into()));
        if timeout.is_none_or(|timeout| elapsed < timeout) {
            return Ok(());
        }
        let lost = lost_nodes(self.client).await?;
        let mut left = tasks(
            self.client,
            json!({"label": [format!("{NAMESPACE}={}", project.name)]}),
        )
        .await?;
        left.retain(|task| {
            !lost.contains(&task.node_id)
                && !has_pre_stop_hook(task)
                && step
                    .baseline
                    .iter()
                    .any(|baseline| baseline.live.contains(&task.id))
        });
        for task in &left {
            signal(self.client, task, "SIGKILL").await?;
        }
        Ok(())
    }
}

/// `--timeout` does not cut such a hook short, and `kill` does not run it.
pub fn has_pre_stop_hook(task: &Task) -> bool {
    task.spec.container_spec.labels.contains_key(PRE_STOP)
}

/// Sends a signal to a task, if its process runs.
pub async fn signal(client: &Client, task: &Task, signal: &str) -> Result<()> {
    let (true, Some(container)) = (task.status.is_up(), &task.status.container_status) else {
        return Ok(());
    };
    let call = client.post(&format!(
        "/containers/{}/kill",
        segment(&container.container_id)
    ));
    match call.query("signal", signal).done().await {
        // It has ended meanwhile.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        sent => Ok(sent?),
    }
}
