//! Waits for the one task of a command, such as `run`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_project::watch::STALL_TIMEOUT;
use serde_json::json;

use crate::client::Client;
use crate::model::Task;
use crate::output;
use crate::progress::snapshot::{lost_nodes, task_view, tasks};

const POLL: Duration = Duration::from_millis(100);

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
                    false => task_view(&task).is_stalled().then_some(task.status.err),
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
