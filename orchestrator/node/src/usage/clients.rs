//! Reads what this node's clients get: the data plane's ejections and full tables, and the HTTP
//! proxy's counters.
//!
//! Nothing here sends a packet to a user's task, so nothing is woken or kept awake.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use http::header::{CONNECTION, HOST};
use http_body_util::{BodyExt as _, Empty, Limited};
use orch_core::base::ids::TaskId;
use orch_core::base::time::Timestamp;
use orch_core::networking::http::traefik::{self, METRICS_ADDRESS, METRICS_PATH};
use orch_core::networking::http::traffic::{Counters, History};
use orch_core::objects::Task;
use orch_core::usage::{FullTable, NodeSample, Refusal};
use tokio::time::timeout;

use super::sampler::process_of;
use crate::engine::Engine;
use crate::netplane::NetPlane;
use crate::tables;

/// A sample waits at most this long for these figures.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Traefik writes about 1 KB for each combination of route, method and status.
const MAX_METRICS: usize = 32 << 20;
/// A port scan of a virtual IP can eject thousands of closed ports.
const MAX_REFUSALS: usize = 500;
/// Only a client ends an ejection, so the port of an idle one may be open by now. One that is never
/// confirmed must be gone before its problem's minute of grace is.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// What was last read.
pub(super) struct Observer {
    plane: NetPlane,
    engine: Engine,
    /// When the image of each proxy was built, if it has a date.
    builds: BTreeMap<TaskId, Option<Timestamp>>,
    began: Instant,
    read_at: Duration,
    history: History,
    refusals: Vec<Refusal>,
    full_tables: Vec<FullTable>,
}

impl Observer {
    pub(super) fn new(plane: NetPlane, engine: Engine) -> Self {
        Self {
            plane,
            engine,
            builds: BTreeMap::new(),
            began: Instant::now(),
            read_at: Duration::ZERO,
            history: History::default(),
            refusals: Vec::new(),
            full_tables: Vec::new(),
        }
    }

    /// Reads the data plane, and the proxies among `tasks`.
    pub(super) async fn observe(&mut self, tasks: &[Arc<Task>]) {
        let mut readings = Vec::new();
        for task in tasks.iter().filter(|task| traefik::has_metrics(task)) {
            readings.extend(process_of(task).map(|(container, pid)| read_proxy(container, pid)));
        }
        self.read_at = self.began.elapsed();
        let (readings, refusals, full_tables) = tokio::join!(
            join_all(readings),
            refusals(&self.plane),
            tables::nearly_full(&self.plane)
        );
        // A missed reading must not end a problem.
        if let Ok(full_tables) = full_tables {
            self.full_tables = full_tables;
        }
        self.history
            .record(readings.into_iter().collect(), self.read_at);
        self.refusals = refusals.unwrap_or_default();
        _ = timeout(TIMEOUT, self.read_builds(tasks)).await;
    }

    /// Asks the engine once for each proxy.
    async fn read_builds(&mut self, tasks: &[Arc<Task>]) {
        self.builds
            .retain(|id, _| tasks.iter().any(|task| task.id == *id));
        for task in tasks {
            if task.spec.container.options().http_proxy
                && !self.builds.contains_key(&task.id)
                && let Some((container, _)) = process_of(task)
                && let Ok(date) = self.engine.image_date(container).await
            {
                self.builds
                    .insert(task.id.clone(), date.map(Timestamp::from));
            }
        }
    }

    pub(super) fn add_to(&self, sample: &mut NodeSample) {
        sample.refusals.clone_from(&self.refusals);
        sample.full_tables.clone_from(&self.full_tables);
        sample.routes = self.history.sample(self.read_at);
        let builds = self.builds.iter();
        sample.proxy_builds = builds
            .filter_map(|(id, date)| Some((id.clone(), (*date)?)))
            .collect();
    }
}

async fn refusals(plane: &NetPlane) -> Option<Vec<Refusal>> {
    let mut ejections = timeout(TIMEOUT, plane.ejections()).await.ok()?.ok()?;
    ejections.retain(|ejection| ejection.idle <= MAX_IDLE);
    ejections.sort_by_key(|ejection| ejection.idle);
    let latest = ejections.iter().take(MAX_REFUSALS).map(|ejection| Refusal {
        vni: ejection.vni,
        address: ejection.address,
        port: ejection.port,
    });
    Some(latest.collect())
}

async fn read_proxy(container: &str, pid: i64) -> (String, Option<Counters>) {
    let read = timeout(TIMEOUT, scrape(container, pid)).await;
    let read = read.unwrap_or_else(|elapsed| Err(elapsed.into()));
    if let Err(error) = &read {
        tracing::debug!(%error, container, "cannot read the metrics of the HTTP proxy");
    }
    (container.to_owned(), read.ok())
}

async fn scrape(container: &str, pid: i64) -> Result<Counters> {
    let socket = crate::task_socket::open(container, pid, METRICS_ADDRESS.ip()).await?;
    let stream = socket.connect(METRICS_ADDRESS).await?;
    let request = Request::get(METRICS_PATH)
        .header(HOST, METRICS_ADDRESS.to_string())
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let (head, body) = orch_http::exchange(stream, request).await?.into_parts();
    ensure!(head.status.is_success(), "status {}", head.status);
    let body = Limited::new(body, MAX_METRICS).collect().await;
    let body = body.map_err(|error| anyhow!(error))?;
    let parse = || traefik::counters(&String::from_utf8_lossy(&body.to_bytes()));
    Ok(tokio::task::spawn_blocking(parse).await?)
}
