//! A host's report on its traffic, which a manager reads while its page is open.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use futures_util::stream;
use orch_core::networking::network::Vni;
use orch_core::networking::network::policy::Peer;
use orch_dataplane::{FlowDecision, FlowEvent, FlowState, Observer, ServiceCounters};
use orchd_node::netplane::NetPlane;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::Instant;

use super::ejections::{self, Ejection};
use super::{flows, policy};
use crate::context::Api;
use crate::error::ApiError;
use crate::server::turns::Turns;

/// The route, which only managers can call.
pub const PATH: &str = "/orch/traffic";
/// Time between two reports.
pub const PERIOD: Duration = Duration::from_secs(2);
/// Time for which the page shows a connection. One that is still open is then reported again.
pub const REMEMBERED: Duration = Duration::from_secs(300);
/// Most pairs of a client and a service in one report.
const LINKS: usize = 2000;

/// What has happened since the last report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The services that had traffic.
    pub services: BTreeMap<String, Rates>,
    /// New connections. The first report also has those that are open.
    pub links: Vec<(Link, Counts)>,
    /// Connections of earlier reports that are still open, if the table was read for this one.
    #[serde(default)]
    pub still_open: Option<Vec<(Link, Counts)>>,
    /// The ejections in force.
    #[serde(default)]
    pub ejections: Vec<Ejection>,
    /// The connections that network policy has denied since the last report.
    #[serde(default)]
    pub denied: Vec<(Denial, u64)>,
}

/// The client and the server of denied connections.
pub type Denial = (Peer, Peer);

/// The traffic of a service, per second.
#[derive(Debug, Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    pub connections: f64,
    pub bytes: f64,
    pub refused: f64,
}

/// A client and the service that it calls.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    /// `None` for all clients outside the cluster's networks.
    pub client: Option<(Vni, IpAddr)>,
    pub service: String,
}

/// The connections of a link.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub connections: u64,
    pub refused: u64,
    #[serde(default)]
    pub denied: u64,
}

#[derive(Default)]
struct Links(BTreeMap<Link, Counts>);

impl Links {
    fn count(&mut self, client: Option<(Vni, IpAddr)>, service: Option<String>, refused: bool) {
        let Some(link) = service.map(|service| Link { client, service }) else {
            return;
        };
        if self.0.len() < LINKS || self.0.contains_key(&link) {
            let counts = self.0.entry(link).or_default();
            counts.refused += u64::from(refused);
            counts.connections += u64::from(!refused);
        }
    }
}

struct Reporter {
    plane: NetPlane,
    turns: Turns,
    events: Receiver<FlowEvent>,
    counted: (Instant, BTreeMap<String, ServiceCounters>),
    /// When the open connections were last reported.
    listed: Option<Instant>,
    /// The totals of denials at the last report.
    denied: BTreeMap<Denial, u64>,
}

/// A line of JSON for each [`Report`], until the data plane stops.
pub async fn report(State(api): State<Api>, turns: Turns) -> Result<Body, ApiError> {
    let plane = api.plane()?;
    let reporter = Reporter {
        events: plane.flow_events().await?,
        counted: (
            Instant::now(),
            plane.look(|plane| plane.service_counters()).await?,
        ),
        listed: None,
        denied: denials(&plane).await?,
        plane,
        turns,
    };
    Ok(Body::from_stream(stream::unfold(
        reporter,
        async |mut reporter| {
            let mut line = serde_json::to_vec(&reporter.next().await?).ok()?;
            line.push(b'\n');
            Some((Ok::<_, Infallible>(Bytes::from(line)), reporter))
        },
    )))
}

impl Reporter {
    async fn next(&mut self) -> Option<Report> {
        let is_first = self.listed.is_none();
        let mut open = self.open_connections().await;
        let mut links = open.take_if(|_| is_first).unwrap_or_default();
        let end = Instant::now() + PERIOD;
        // The time limit alone would not end this while events are waiting all the time.
        while let Ok(event) = tokio::time::timeout_at(end, self.events.recv()).await
            && Instant::now() < end + PERIOD
        {
            match event {
                Ok(event) => {
                    let client = event.vni.map(|vni| (vni, event.source.ip()));
                    links.count(
                        client,
                        event.service,
                        event.decision != FlowDecision::Opened,
                    );
                }
                // In a flood, the links are a sample. The rates below stay exact.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
        let mut ejections = ejections::local(&self.plane).await.ok()?;
        ejections.retain(|ejection| ejection.seconds > 0);
        let counters = self
            .plane
            .look(|plane| plane.service_counters())
            .await
            .ok()?;
        let (since, before) = std::mem::replace(&mut self.counted, (Instant::now(), counters));
        let services = self.counted.1.iter().filter_map(|(name, now)| {
            let rates = rates(
                before.get(name).unwrap_or(&Default::default()),
                now,
                since.elapsed(),
            );
            (rates != Rates::default()).then(|| (name.clone(), rates))
        });
        let before = std::mem::replace(&mut self.denied, denials(&self.plane).await.ok()?);
        let denied = self.denied.iter().filter_map(|(ends, total)| {
            let new = total.saturating_sub(before.get(ends).copied().unwrap_or_default());
            (new > 0).then(|| (ends.clone(), new))
        });
        Some(Report {
            denied: denied.take(LINKS).collect(),
            ejections,
            services: services.collect(),
            links: links.0.into_iter().collect(),
            still_open: open.map(|open| open.0.into_iter().collect()),
        })
    }

    /// The connections in the table, which had their events before they would be shown. `None` if
    /// they are not due.
    async fn open_connections(&mut self) -> Option<Links> {
        let listed = self.listed.map(|at| at.elapsed());
        if listed.is_some_and(|ago| ago < REMEMBERED / 2) {
            return None;
        }
        self.listed = Some(Instant::now());
        let _turn = self.turns.table().await.ok()?;
        let read = flows::read(&self.plane, move |entries| {
            let mut links = Links::default();
            for entry in entries.into_iter().filter(flows::is_led) {
                // Closed connections stay in the table for a while.
                if entry.state == FlowState::Established {
                    let client = entry.vni.map(|vni| (vni, entry.source.ip()));
                    links.count(client, entry.service, false);
                }
            }
            links
        });
        read.await.ok()
    }
}

/// The totals of denied connections. All outside addresses count as one, [`Peer::Any`].
async fn denials(plane: &NetPlane) -> Result<BTreeMap<Denial, u64>, ApiError> {
    let seen = policy::observe(plane, Observer::counted).await?;
    let mut totals = BTreeMap::new();
    for it in seen.connections.into_iter().filter(|it| it.is_denied) {
        let server = if it.server.is_outside() {
            Peer::Any
        } else {
            it.server
        };
        *totals.entry((it.client, server)).or_default() += it.count;
    }
    Ok(totals)
}

fn rates(before: &ServiceCounters, now: &ServiceCounters, time: Duration) -> Rates {
    // A counter begins again when its service is created again.
    let rate = |before: u64, now: u64| now.saturating_sub(before) as f64 / time.as_secs_f64();
    Rates {
        connections: rate(before.flows, now.flows),
        bytes: rate(before.bytes, now.bytes),
        refused: rate(before.refused, now.refused),
    }
}
