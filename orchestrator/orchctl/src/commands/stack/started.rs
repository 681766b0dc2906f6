//! Waits for the replicas of a service, as `docker compose up` does. Unlike the wait for
//! convergence, this ends as soon as the outcome is known, and accepts a process that exits.

mod observe;
pub mod task;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde_json::{Value, json};

use super::{POLL, text};
use crate::client::{Client, LogStream, segment};
use crate::model::{Node, Service, Task};
use crate::output;
use crate::progress::{Display, sleep};
use crate::spec::schedule;
pub use observe::Goal;
use observe::{Observation, Observed};

/// How long a replica may wait for something that only a person can change. The tasks of a lost
/// node are replaced well within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// The lines of a failed task's log that an error shows.
const LOG_LINES: &str = "10";
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// A service before it is deployed.
#[derive(Debug, Default)]
pub struct Before {
    /// Its tasks that had ended.
    ended: BTreeSet<String>,
    /// Those of them whose restart policy applies only when their restart delay is over.
    delayed: BTreeSet<String>,
    /// When its last update began.
    update: Option<String>,
}

impl Before {
    /// Asks about a service, if it exists.
    pub async fn of(client: &Client, service: Option<&Value>) -> Result<Self> {
        let Some(service) = service else {
            return Ok(Self::default());
        };
        let tasks = tasks(client, json!({"service": {text(&service["ID"]): true}})).await?;
        let delayed = tasks
            .iter()
            .filter(|task| task.is_over() && task.desired_state == "ready");
        Ok(Self {
            delayed: delayed.map(|task| task.id.clone()).collect(),
            ended: tasks
                .into_iter()
                .filter(Task::is_over)
                .map(|task| task.id)
                .collect(),
            update: service["UpdateStatus"]["StartedAt"]
                .as_str()
                .map(str::to_owned),
        })
    }
}

/// The tasks that match these filters.
pub async fn tasks(client: &Client, filters: Value) -> Result<Vec<Task>> {
    Ok(client
        .get("/tasks")
        .query("filters", &filters.to_string())
        .json()
        .await?)
}

/// The IDs of the nodes that are down.
pub async fn lost_nodes(client: &Client) -> Result<BTreeSet<String>> {
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    Ok(nodes
        .into_iter()
        .filter(Node::is_lost)
        .map(|node| node.id)
        .collect())
}

/// Waits for the service with this ID. Fails if a replica will not reach the goal.
pub async fn wait(client: &Client, id: &str, before: &Before, goal: Goal) -> Result<()> {
    let (mut display, mut stalled_since) = (Display::new(false), None);
    let (mut seen, mut has_waited) = (Vec::new(), false);
    let (cause, task) = loop {
        let service = with_status(client, id).await?;
        if schedule::is_asked(&service.spec.labels) {
            return Ok(());
        }
        let filters = json!({"service": {id: true}, "_up-to-date": {"true": true}});
        seen = observe::with_attempts(tasks(client, filters).await?, seen);
        let observed = Observed {
            service: &service,
            tasks: &seen,
            lost_nodes: &lost_nodes(client).await?,
            before,
        };
        let name = &service.spec.name;
        let observation = match sleep::delay(client, &service).await? {
            Some(delay) => Observation::Waiting(delay),
            None => observed.judge(goal),
        };
        let state = match observation {
            Observation::Reached => {
                if has_waited {
                    display.lines(&[format!("{name}: {}", observed.conclusion(goal))])?;
                }
                display.finish(&[])?;
                if let Some(canary) = service.canary_update() {
                    output::diagnostic(&format!("{name}: {}", canary.message));
                }
                return Ok(());
            }
            Observation::Failed { cause, task } => break (cause, task),
            Observation::Waiting(state) => {
                stalled_since = None;
                state
            }
            Observation::Stalled(state) => {
                if stalled_since.get_or_insert_with(Instant::now).elapsed() > STALL_TIMEOUT {
                    break (format!("{state}: see \"orchctl why {name}\""), None);
                }
                state
            }
        };
        if observed.has_missed_start() {
            client
                .post_orch(&format!("/services/{}/start", segment(id)))
                .done()
                .await?;
        }
        display.lines(&[format!("{name}: {state}")])?;
        has_waited = true;
        tokio::time::sleep(POLL).await;
    };
    display.finish(&[])?;
    match task {
        Some(task) => bail!("{cause}{}", last_lines(client, &task).await),
        None => bail!(cause),
    }
}

async fn with_status(client: &Client, id: &str) -> Result<Service> {
    let filters = json!({"id": {id: true}}).to_string();
    let listed = client
        .get("/services")
        .query("status", "true")
        .query("filters", &filters);
    match listed.json::<Vec<Service>>().await?.pop() {
        Some(service) => Ok(service),
        None => Ok(client
            .get(&format!("/services/{}", segment(id)))
            .json()
            .await?),
    }
}

/// The end of a task's log, as further lines of an error; empty if it cannot be read.
async fn last_lines(client: &Client, task: &Task) -> String {
    let reading = async {
        let call = client.get(&format!("/tasks/{}/logs", segment(&task.id)));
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
