//! Sends the statuses of tasks to the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::base::ids::TaskId;
use orch_core::cluster::dispatch::TaskReport;
use orch_core::objects::task::TaskStatus;
use orchd_loops::{Backoff, round};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::client::ManagerClient;
use crate::search::MAX_PAUSE;

/// Time between reports. Those that come meanwhile are sent together.
const REPORT_BATCH: Duration = Duration::from_millis(20);

/// The task that repeats reports until a manager has taken them.
pub(super) struct Reporter {
    pub client: ManagerClient,
    pub queue: mpsc::Receiver<TaskReport>,
}

impl Reporter {
    pub(super) async fn run(mut self) {
        let mut waiting: BTreeMap<TaskId, TaskStatus> = BTreeMap::new();
        let mut backoff = Backoff::new(REPORT_BATCH, MAX_PAUSE);
        // Each step of an update waits for a report, so a single one is sent at once.
        let mut next = Instant::now();
        loop {
            if waiting.is_empty() {
                let Some(report) = self.queue.recv().await else {
                    return;
                };
                waiting.insert(report.id, report.status);
            }
            self.gather(&mut waiting, next).await;
            let batch: Vec<TaskReport> = waiting
                .iter()
                .map(|(id, status)| TaskReport {
                    id: id.clone(),
                    status: status.clone(),
                })
                .collect();
            match round(self.client.report_tasks(&batch)).await {
                Ok(()) => {
                    waiting.clear();
                    backoff.reset();
                }
                Err(error) => {
                    tracing::debug!(%error, tasks = batch.len(), "cannot report tasks yet");
                    backoff.grow();
                }
            }
            next = Instant::now() + backoff.pause();
        }
    }

    /// Takes further reports until `end`; newer ones replace older ones.
    async fn gather(&mut self, waiting: &mut BTreeMap<TaskId, TaskStatus>, end: Instant) {
        let end = tokio::time::sleep_until(end);
        tokio::pin!(end);
        loop {
            tokio::select! {
                () = &mut end => return,
                Some(report) = self.queue.recv() => {
                    waiting.insert(report.id, report.status);
                }
            }
        }
    }
}
