//! Joins the reports of all hosts into the traffic of each service, and into the links of the map.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;

use axum::body::Body;
use futures_util::StreamExt as _;
use http::Request;
use http::header::HOST;
use orch_api_types::text::short_list;
use orch_core::base::ids::{NodeId, ServiceId};
use orch_core::control::find_service;
use orch_core::networking::network::Vni;
use orch_core::networking::network::policy::Peer;
use orch_core::objects::Task;
use orch_core::objects::task::TaskOwner;
use orch_core::objects::token::Scope;
use orch_core::store::State;
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;

use crate::engine::upstream::exchange;
use crate::handlers::networking::net::ejections::{self, Ejection};
use crate::handlers::networking::net::traffic::{
    Counts, Denial, Link, PATH, PERIOD, REMEMBERED, Rates, Report,
};

/// Links are counted in this many spans of time, of which the oldest is dropped.
const SPANS: u32 = 5;
/// Most links that are counted in a span, and shown.
const LINKS: usize = 500;
/// Longest line of a report, in bytes.
const LONGEST_REPORT: usize = 4 << 20;

/// Keeps `shown` current, until this is dropped.
pub async fn follow(manager: Control, scope: &Scope, shown: watch::Sender<String>) {
    let (reports, mut reported) = mpsc::channel(16);
    let mut readers: BTreeMap<NodeId, AbortOnDropHandle<()>> = BTreeMap::new();
    // A hidden tab only glances at the view, for which the hosts need not be called.
    let start = Instant::now() + PERIOD / 2;
    let mut traffic = Traffic::new(start);
    let mut ticks = tokio::time::interval_at(start, PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut fresh = Vec::new();
    loop {
        tokio::select! {
            Some(report) = reported.recv() => {
                fresh.push(report);
                continue;
            }
            _ = ticks.tick() => {}
        }
        let state = manager.state();
        readers.retain(|id, _| state.node(id).is_some_and(|node| node.may_serve()));
        for node in state.nodes().filter(|node| node.may_serve()) {
            readers.entry(node.id.clone()).or_insert_with(|| {
                let reading = read(manager.clone(), node.id.clone(), reports.clone());
                AbortOnDropHandle::new(tokio::spawn(reading))
            });
        }
        traffic.add(&state, std::mem::take(&mut fresh), Instant::now());
        if traffic.is_measured(&state, Instant::now()) {
            let all = traffic.show(&state, Instant::now());
            shown.send_replace(within(scope, &state, all).to_string());
        }
    }
}

/// The figures without those that name a service outside of `scope`.
fn within(scope: &Scope, state: &State, mut figures: Value) -> Value {
    let is_hidden =
        |name: &str| find_service(state, name).is_ok_and(|it| !scope.has(&it.spec.labels));
    let is_own = |name: &str| {
        *scope == Scope::Cluster || find_service(state, name).is_ok_and(|_| !is_hidden(name))
    };
    for part in ["services", "ejected"] {
        if let Some(by_service) = figures[part].as_object_mut() {
            by_service.retain(|name, _| is_own(name));
        }
    }
    if let Some(links) = figures["links"].as_array_mut() {
        links.retain(|link| {
            let ends = ["from", "to"].map(|end| link[end].as_str().unwrap_or_default());
            ends.into_iter().any(is_own) && !ends.into_iter().any(is_hidden)
        });
    }
    figures
}

/// Passes on the reports of a node. Connects again when they end.
async fn read(manager: Control, node: NodeId, reports: mpsc::Sender<(NodeId, Report)>) {
    loop {
        if let Err(error) = read_once(&manager, &node, &reports).await {
            tracing::debug!(%node, %error, "a host does not report its traffic");
        }
        tokio::time::sleep(PERIOD * 2).await;
    }
}

async fn read_once(
    manager: &Control,
    node: &NodeId,
    reports: &mpsc::Sender<(NodeId, Report)>,
) -> anyhow::Result<()> {
    let request = Request::get(PATH)
        .header(HOST, "orchd")
        .body(Body::empty())?;
    let answer = exchange(manager.connect_to(node).await?, request).await?;
    anyhow::ensure!(answer.status().is_success(), "status {}", answer.status());
    let mut pieces = Body::new(answer.into_body()).into_data_stream();
    let mut pending = Vec::new();
    while let Some(piece) = pieces.next().await {
        pending.extend(piece?);
        anyhow::ensure!(pending.len() <= LONGEST_REPORT, "a report is too long");
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let report = serde_json::from_slice(pending.drain(..=end).as_slice())?;
            let report = of_known_services(&manager.state(), report);
            reports.send((node.clone(), report)).await?;
            // A host that reports too often must not fill the manager's memory.
            tokio::time::sleep(PERIOD / 2).await;
        }
    }
    Ok(())
}

/// A report without the names that are no services, which a faulty host could make up without end.
fn of_known_services(state: &State, mut report: Report) -> Report {
    let is_known = |name: &str| state.service_by_name(name).is_some();
    report.services.retain(|name, _| is_known(name));
    for links in report.still_open.iter_mut().chain([&mut report.links]) {
        links.retain(|(link, _)| is_known(&link.service));
    }
    report
}

/// The connections between two names.
type Links = BTreeMap<(String, String), Counts>;

struct Traffic {
    began: Instant,
    /// The last rates of each node, and when they came.
    rates: BTreeMap<NodeId, (Instant, BTreeMap<String, Rates>)>,
    /// The links of each span, with its beginning; the newest first.
    spans: VecDeque<(Instant, Links)>,
    /// The open connections that each node last listed, and when.
    open: BTreeMap<NodeId, (Instant, Links)>,
    /// The ejections of the nodes in `rates`.
    ejections: BTreeMap<NodeId, Vec<Ejection>>,
}

impl Traffic {
    fn new(began: Instant) -> Self {
        Self {
            began,
            rates: BTreeMap::new(),
            spans: VecDeque::new(),
            open: BTreeMap::new(),
            ejections: BTreeMap::new(),
        }
    }

    fn add(&mut self, state: &State, reports: Vec<(NodeId, Report)>, now: Instant) {
        self.rates.retain(|_, (at, _)| now - *at < PERIOD * 3);
        self.ejections
            .retain(|node, _| self.rates.contains_key(node));
        self.spans.retain(|(began, _)| now - *began < REMEMBERED);
        self.open.retain(|_, (at, _)| now - *at < REMEMBERED);
        let current = self
            .spans
            .pop_front_if(|(began, _)| now - *began < REMEMBERED / SPANS);
        let (began, mut links) = current.unwrap_or((now, Links::new()));
        let mut clients = None;
        let mut count = |links: &mut Links, reported: Vec<(Link, Counts)>| {
            for (link, counts) in reported {
                let clients = clients.get_or_insert_with(|| clients_of(state));
                let from = link.client.and_then(|client| clients.get(&client).copied());
                let names = (from.unwrap_or("(outside)").to_owned(), link.service);
                if links.len() < LINKS || links.contains_key(&names) {
                    add(links.entry(names).or_default(), counts);
                }
            }
        };
        for (node, report) in reports {
            count(&mut links, report.links);
            add_denials(&mut links, state, report.denied);
            if let Some(reported) = report.still_open {
                let mut open = Links::new();
                count(&mut open, reported);
                self.open.insert(node.clone(), (now, open));
            }
            self.ejections.insert(node.clone(), report.ejections);
            self.rates.insert(node, (now, report.services));
        }
        self.spans.push_front((began, links));
    }

    /// Whether all nodes have reported, or have had the time to.
    fn is_measured(&self, state: &State, at: Instant) -> bool {
        let mut serving = state.nodes().filter(|node| node.may_serve());
        at - self.began > PERIOD * 3 || serving.all(|node| self.rates.contains_key(&node.id))
    }

    /// A sentence about the ejected tasks of each service that has some.
    fn ejected<'a>(&self, state: &'a State) -> BTreeMap<&'a ServiceId, String> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        let tasks = state.tasks().map(AsRef::as_ref);
        for (task, ejected) in ejections::by_task(state, tasks, &self.ejections) {
            let (ports, nodes) = (short_list(&ejected.ports), short_list(&ejected.nodes));
            let text = format!("{} (port {ports}, by {nodes})", ejected.name);
            services.entry(task.service()).or_default().push(text);
        }
        let sentences = services.into_iter().filter_map(|(id, tasks)| {
            Some((
                id?,
                format!("Ejected after failed connections: {}", short_list(tasks)),
            ))
        });
        sentences.collect()
    }

    fn show(&self, state: &State, at: Instant) -> Value {
        let mut services = BTreeMap::<&str, Rates>::new();
        for (name, rates) in self.rates.values().flat_map(|(_, services)| services) {
            let sum = services.entry(name).or_default();
            sum.connections += rates.connections;
            sum.bytes += rates.bytes;
            sum.refused += rates.refused;
        }
        let mut links = BTreeMap::<&(String, String), Counts>::new();
        for (names, counts) in self.spans.iter().flat_map(|(_, links)| links) {
            add(links.entry(names).or_default(), *counts);
        }
        // Open connections may be counted in a span already, so they are only a lower bound.
        let mut open = BTreeMap::<&(String, String), Counts>::new();
        for (names, counts) in self.open.values().flat_map(|(_, links)| links) {
            add(open.entry(names).or_default(), *counts);
        }
        for (names, open) in open {
            let counts = links.entry(names).or_default();
            counts.connections = counts.connections.max(open.connections);
        }
        let mut links: Vec<_> = links.into_iter().collect();
        links.sort_by_key(|(_, counts)| {
            Reverse((counts.refused > 0 || counts.denied > 0, counts.connections))
        });
        let links = links.into_iter().take(LINKS).map(|((from, to), counts)| {
            let mut link = json!(counts);
            (link["from"], link["to"]) = (json!(from), json!(to));
            link
        });
        let covered = self.spans.back().map(|(began, _)| at - *began);
        let silent = state
            .nodes()
            .filter(|node| !self.rates.contains_key(&node.id));
        json!({
            "time": now().as_nanos() / 1_000_000,
            "seconds": covered.unwrap_or_default().as_secs(),
            "services": services,
            "links": links.collect::<Vec<_>>(),
            "ejected": self.ejected(state),
            "silent": silent.map(|node| node.name()).collect::<Vec<_>>(),
        })
    }
}

fn add_denials(links: &mut Links, state: &State, denials: Vec<(Denial, u64)>) {
    let name = |peer| match peer {
        Peer::Service(name) => state.service_by_name(&name).is_some().then_some(name),
        Peer::Containers => Some("(container)".to_owned()),
        Peer::Any | Peer::Stack(_) | Peer::Range(_) | Peer::Domain(_) => {
            Some("(outside)".to_owned())
        }
    };
    for ((client, server), denied) in denials {
        if let Some(names) = name(client).zip(name(server))
            && (links.len() < LINKS || links.contains_key(&names))
        {
            add(
                links.entry(names).or_default(),
                Counts {
                    denied,
                    ..Counts::default()
                },
            );
        }
    }
}

fn add(sum: &mut Counts, counts: Counts) {
    sum.connections = sum.connections.saturating_add(counts.connections);
    sum.refused = sum.refused.saturating_add(counts.refused);
    sum.denied = sum.denied.saturating_add(counts.denied);
}

/// The name of the service that has each address, or had it last.
fn clients_of(state: &State) -> HashMap<(Vni, IpAddr), &str> {
    let mut tasks: Vec<&Task> = state.tasks().map(AsRef::as_ref).collect();
    tasks.sort_by_key(|task| (task.holds_addresses(), task.meta.created_at));
    let mut clients = HashMap::new();
    for task in tasks {
        let name = match &task.owner {
            TaskOwner::Service { name, .. } => name.as_str(),
            TaskOwner::Attachment { .. } => "(container)",
        };
        for attachment in &task.attachments {
            if let Some(network) = state.network(&attachment.network) {
                clients.extend(
                    task.addresses_of(attachment)
                        .map(|at| ((network.vni, at), name)),
                );
            }
        }
    }
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u128, services: usize) -> (NodeId, Report) {
        let rates = Rates {
            bytes: 10.0,
            ..Rates::default()
        };
        let link = |number: usize| {
            let (client, service) = (None, format!("s{number}"));
            let (connections, refused) = (1, 0);
            (
                Link { client, service },
                Counts {
                    denied: 0,
                    connections,
                    refused,
                },
            )
        };
        let report = Report {
            services: [("s0".to_owned(), rates)].into(),
            links: (0..services).map(link).collect(),
            ..Report::default()
        };
        (NodeId::from_random(node), report)
    }

    #[test]
    fn names_that_are_no_services_are_dropped_from_a_report() {
        let report = of_known_services(&State::default(), report(1, 3).1);
        assert!(report.services.is_empty() && report.links.is_empty());
    }

    #[test]
    fn traffic_of_all_hosts_is_added_and_later_forgotten() {
        let (state, start) = (State::default(), Instant::now());
        let mut traffic = Traffic::new(start);
        traffic.add(&state, vec![report(1, 1), report(2, 10 * LINKS)], start);
        let shown = traffic.show(&state, start);
        assert_eq!(shown["services"]["s0"]["bytes"], 20.0);
        assert_eq!(shown["links"][0]["connections"], 2);
        assert_eq!(shown["links"].as_array().unwrap().len(), LINKS);
        traffic.add(&state, Vec::new(), start + REMEMBERED);
        let shown = traffic.show(&state, start + REMEMBERED);
        assert_eq!(
            (&shown["services"], &shown["links"]),
            (&json!({}), &json!([]))
        );
    }

    #[test]
    fn long_connection_counts_once_and_the_covered_time_is_named() {
        let (state, start) = (State::default(), Instant::now());
        let mut traffic = Traffic::new(start);
        traffic.add(&state, vec![report(1, 1)], start);
        for at in [start + REMEMBERED / 2, start + REMEMBERED] {
            let (node, mut again) = report(1, 1);
            again.still_open = Some(std::mem::take(&mut again.links));
            traffic.add(&state, vec![(node, again)], at);
            let shown = traffic.show(&state, at);
            assert_eq!(shown["links"][0]["connections"], 1);
            assert_eq!(shown["seconds"], 150);
        }
    }
}
