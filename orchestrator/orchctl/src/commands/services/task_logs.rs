//! Shows logs while a command watches their services, and adds those that appear.
//!
//! They are written by a thread of their own, so that a slow reader delays neither the command's
//! other requests nor Ctrl-C.

use std::collections::BTreeSet;
use std::io::{self, Write as _};

use anyhow::{Context as _, Result};
use futures_util::stream;
use orch_api_types::orch::{LogRequest, LogSource};
use tokio::sync::{mpsc, oneshot};

use super::service_logs;
use crate::args::LogFlags;
use crate::client::Client;

/// The logs that a command shows.
pub struct TaskLogs {
    requests: mpsc::UnboundedSender<LogRequest>,
    /// The IDs of the services and tasks that were added.
    added: BTreeSet<String>,
    ended: oneshot::Receiver<Result<()>>,
}

impl TaskLogs {
    pub fn start(client: &Client, flags: LogFlags) -> Result<Self> {
        let (requests, received) = mpsc::unbounded_channel();
        let (result, ended) = oneshot::channel();
        let client = client.clone();
        std::thread::Builder::new().spawn(move || {
            // If this fails, the command has ended and needs no result.
            drop(result.send(show(&client, &flags, received)));
        })?;
        Ok(Self {
            requests,
            added: BTreeSet::new(),
            ended,
        })
    }

    /// Shows the logs of a service's tasks, unless they are shown already.
    pub fn add_service(&mut self, service: LogSource) {
        if self.added.insert(service.id.clone()) {
            self.request(LogRequest::Service(service));
        }
    }

    /// Shows a task's log, unless it is shown already.
    pub fn add_task(&mut self, task: LogSource) {
        if self.added.insert(task.id.clone()) {
            self.request(LogRequest::Task(task));
        }
    }

    /// Waits until the logs are written as far as they go by now.
    pub async fn finish(mut self) -> Result<()> {
        self.request(LogRequest::Finish);
        self.ended().await
    }

    /// Before [`Self::finish`], this returns only with an error.
    pub async fn ended(&mut self) -> Result<()> {
        (&mut self.ended).await.context("cannot show the logs")?
    }

    fn request(&self, request: LogRequest) {
        // If this fails, `ended` has the reason.
        drop(self.requests.send(request));
    }
}

fn show(
    client: &Client,
    flags: &LogFlags,
    mut requests: mpsc::UnboundedReceiver<LogRequest>,
) -> Result<()> {
    let requests = stream::poll_fn(move |context| requests.poll_recv(context));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(service_logs::show(client, requests, flags))?;
    Ok(io::stdout().flush()?)
}
