//! Waits for single tasks. Like the wait for a service, these end even if the cluster cannot go on.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::observe::is_stalled;
use super::{STALL_TIMEOUT, lost_nodes, tasks};
use crate::client::Client;
use crate::model::Task;
use crate::output;
use crate::stack::NAMESPACE;

const POLL: Duration = Duration::from_millis(100);
/// Docker's default.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Waits until the task of a job meets a condition, or has ended. Shows why it is pending.
pub async fn until(client: &Client, job: &str, is_met: impl Fn(&Task) -> bool) -> Result<Task> {
    let (mut shown, mut progressed_at) = (String::new(), Instant::now());
    loop {
        let obstacle = match tasks(client, json!({"service": [job]})).await?.pop() {
            Some(task) if is_met(&task) || task.is_over() || task.desired_state == "shutdown" => {
                return Ok(task);
            }
            Some(task) => {
                if task.status.err != shown && !task.status.err.is_empty() {
                    output::diagnostic(&task.status.err);
                    shown.clone_from(&task.status.err);
                }
                match lost_nodes(client).await?.contains(&task.node_id) {
                    true => Some("its node is down".to_owned()),
                    false => is_stalled(&task).then_some(task.status.err),
                }
            }
            None => Some("the cluster has not created it".to_owned()),
        };
        match obstacle {
            Some(obstacle) => ensure!(
                progressed_at.elapsed() < STALL_TIMEOUT,
                "the task could not run for {} s: {obstacle}",
                STALL_TIMEOUT.as_secs()
            ),
            None => progressed_at = Instant::now(),
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The time that a task has between its stop signal and SIGKILL.
pub fn grace_period(task: &Task) -> Duration {
    let nanoseconds = task.spec.container_spec.stop_grace_period;
    nanoseconds.map_or(GRACE_PERIOD, Duration::from_nanos)
}

/// Fails if a task has exceeded its stop timeout. They were all told to stop at `since`.
pub fn check_stopping(tasks: &[Task], since: Instant) -> Result<()> {
    for task in tasks {
        ensure!(
            since.elapsed() < grace_period(task).saturating_add(STALL_TIMEOUT),
            "task {0} has not stopped after {1} s ({2}): check the Docker Engine on its node",
            task.id,
            since.elapsed().as_secs(),
            task.status.message
        );
    }
    Ok(())
}

/// Waits until the tasks of a stack that are meant have ended, except on nodes that are down.
pub async fn until_stopped(
    client: &Client,
    stack: &str,
    is_meant: impl Fn(&Task) -> bool,
) -> Result<()> {
    let since = Instant::now();
    loop {
        let lost = lost_nodes(client).await?;
        let mut left = tasks(client, json!({"label": [format!("{NAMESPACE}={stack}")]})).await?;
        left.retain(|task| is_meant(task) && !task.is_over() && !lost.contains(&task.node_id));
        if left.is_empty() {
            return Ok(());
        }
        check_stopping(&left, since)?;
        tokio::time::sleep(POLL).await;
    }
}
