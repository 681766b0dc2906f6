//! `/orch/net/trace`: what would happen to a packet. Its ends can be names, ids or addresses.
//!
//! A manager knows every host and answers from the store. Another node answers from its own
//! assignment, which has the same data about everything that its tasks' packets pass.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::control::{find_network, find_node, find_task};
use orch_core::networking::network::policy::Identity;
use orch_core::networking::network::{self, DesiredNetwork, Found, Vni};
use orch_core::objects::task::SlotId;
use orch_core::store::State as Store;
use orch_dataplane::DropReason;
use orch_dataplane::trace::{self, Cluster, Hop, Host, Outcome, Packet, Sender};
use orchd_daemon::Membership;

use super::target::{Target, resolve_outside};
use crate::context::Api;
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::Params;

/// `GET /orch/net/trace?from=SRC&to=DST[:PORT][/PROTO]&network=NETWORK`.
pub async fn trace(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Json<orch::Trace>, ApiError> {
    let local = api.plane()?.look(|plane| Ok(plane.traced())).await?;
    let store = match api.daemon.membership() {
        Membership::Member(member) => member.manager.map(|manager| manager.state()),
        Membership::Inactive | Membership::Pending | Membership::Locked | Membership::Error(_) => {
            None
        }
    };
    let turn = turns.encoder().await;
    let mut known = Known::new(local, store);
    drop(turn);
    let (from, mut target) = (params.text("from"), Target::parse(params.text("to"))?);
    let network = params.text("network");
    let (sources, name) = (known.sources(from, network)?, target.dns_name());
    if known.is_outside_name(&sources, &target) {
        if let Some(refusal) = known.refused_query(&sources, &name) {
            return Ok(Json(refusal));
        }
        let addresses = resolve_outside(&name)
            .await
            .map_err(|error| not_found(&error))?;
        if let Some(address) = addresses.first() {
            known
                .notes
                .push(format!("{name} resolves to {address} on this node"));
            (target.name, known.cluster.resolved) = (address.to_string(), Some(name));
        }
    }
    let question = known.question(from, &target, network)?;
    let hops = trace::trace(
        &known.cluster,
        question.node,
        question.sender,
        question.packet,
    );
    Ok(Json(orch::Trace {
        packet: question.packet.to_string(),
        notes: question.notes,
        hops: hops.iter().map(|hop| show(&known.cluster, hop)).collect(),
    }))
}

fn show(cluster: &Cluster, hop: &Hop) -> orch::Hop {
    let outcomes = hop.outcomes.iter();
    let outcomes: Vec<_> = outcomes
        .map(|outcome| orch::Outcome {
            verdict: outcome.verdict().to_owned(),
            text: cluster.words(outcome),
        })
        .collect();
    orch::Hop {
        host: cluster.host_name(hop.node),
        program: hop.program.to_owned(),
        packet: hop.packet.to_string(),
        steps: hop.steps.clone(),
        outcomes,
    }
}

/// A packet, and the host where it is first seen.
struct Question {
    node: IpAddr,
    sender: Sender,
    packet: Packet,
    /// Assumptions that the user should know.
    notes: Vec<String>,
}

/// What this host knows of the cluster.
struct Known {
    cluster: Cluster,
    /// This host's copy, for names and endpoints, which are the same on all hosts.
    desired: Arc<DesiredNetwork>,
    store: Option<Store>,
    notes: Vec<String>,
}

impl Known {
    fn new((node, local): (IpAddr, Host), store: Option<Store>) -> Self {
        let desired = Arc::clone(&local.desired);
        let mut cluster = Cluster {
            now: orchd_cluster::manager::now(),
            ..Cluster::default()
        };
        let mut notes = Vec::new();
        match &store {
            Some(state) => add_cluster(&mut cluster, state),
            None => {
                notes.push(
                    "based on this node's view of the cluster; ask a manager for a full trace"
                        .to_owned(),
                );
                let mut common = DesiredNetwork::clone(&desired);
                common.peers.insert(node);
                let common = Arc::new(common);
                for peer in &desired.peers {
                    let host = Host {
                        desired: Arc::clone(&common),
                        addresses: BTreeSet::from([*peer]),
                        ..Host::default()
                    };
                    cluster.hosts.insert(*peer, host);
                }
            }
        }
        let tunnel_port = local.tunnel_port;
        cluster.hosts.insert(node, local);
        for host in cluster.hosts.values_mut() {
            host.tunnel_port = tunnel_port;
        }
        Self {
            cluster,
            desired,
            store,
            notes,
        }
    }

    /// The addresses of the sender, if it is a task.
    fn sources(&self, from: &str, network: &str) -> Result<Vec<(Vni, IpAddr)>, ApiError> {
        match network {
            "" => self.task(from, None),
            text => self.task(from, Some(self.network(text)?)),
        }
    }

    fn identity(&self, sources: &[(Vni, IpAddr)]) -> Option<&Identity> {
        sources
            .iter()
            .find_map(|source| self.desired.identities.get(source))
    }

    /// The cluster's response to the sender's DNS query.
    fn resolve(&self, sources: &[(Vni, IpAddr)], to: &Target) -> Option<Found<'_>> {
        let networks = Vec::from_iter(sources.iter().map(|(vni, _)| *vni));
        let resolver = self.desired.resolver(self.identity(sources), &networks);
        let project = sources
            .iter()
            .find_map(|(vni, address)| self.desired.project_at(*vni, *address));
        resolver.in_project(project).find(&to.dns_name())
    }

    fn is_outside_name(&self, sources: &[(Vni, IpAddr)], to: &Target) -> bool {
        let is_known = self.resolve(sources, to).is_some() || self.any_address(&to.name).is_some();
        !sources.is_empty() && !is_known && to.dns_name().contains('.')
    }

    /// The trace of the sender's DNS query, if policy refuses it.
    fn refused_query(&self, sources: &[(Vni, IpAddr)], name: &str) -> Option<orch::Trace> {
        let reason = self.desired.query_refusal(self.identity(sources)?, name)?;
        let node = self.desired.endpoints.get(sources.first()?)?;
        let packet = format!("DNS query for {name}");
        let outcome = orch::Outcome {
            verdict: Outcome::Dropped(DropReason::Policy).verdict().to_owned(),
            text: "refused with NXDOMAIN, and counted as policy".to_owned(),
        };
        let exception = "it resolves once a CNAME or SRV record of a listed name has led to it";
        let hop = orch::Hop {
            host: self.cluster.host_name(*node),
            program: "orchd".to_owned(),
            packet: packet.clone(),
            steps: vec![reason, exception.to_owned()],
            outcomes: vec![outcome],
        };
        Some(orch::Trace {
            packet,
            notes: self.notes.clone(),
            hops: vec![hop],
        })
    }

    fn question(&self, from: &str, to: &Target, network: &str) -> Result<Question, ApiError> {
        let mut notes = self.notes.clone();
        notes.push("the packet is the first of a new connection".to_owned());
        let sources = self.sources(from, network)?;
        if sources.is_empty() {
            return self.of_host_or_outside(from, to, notes);
        }
        let resolved = self.resolve(&sources, to);
        let reaches = |(vni, source): &(Vni, IpAddr)| {
            let found = match resolved {
                Some((network, _)) if network != *vni => return None,
                Some((_, addresses)) => addresses.iter().copied().collect(),
                None => self.in_network(*vni, &to.name),
            };
            let found = found.into_iter().find(|a| a.is_ipv4() == source.is_ipv4());
            found.map(|destination| (*vni, *source, destination))
        };
        let any = |(vni, source): &(Vni, IpAddr)| {
            let found = self.any_address(&to.name)?;
            (found.is_ipv4() == source.is_ipv4()).then_some((*vni, *source, found))
        };
        let found = sources.iter().find_map(reaches);
        // A container's default route is never on an internal network.
        let mut routes = sources.clone();
        routes.sort_by_key(|(vni, _)| {
            self.desired
                .networks
                .get(vni)
                .map(|network| network.internal)
        });
        let Some((vni, source, destination)) = found.or_else(|| routes.iter().find_map(any)) else {
            return Err(not_found(&format!(
                "\"{}\" does not resolve to an address of the same IP family in the networks of \
                 {from}",
                to.name
            )));
        };
        let attached = self.cluster.hosts.iter().find(|(_, host)| {
            let attached = host.attached.as_ref();
            attached.is_some_and(|attached| attached.contains(&(vni, source)))
        });
        let node = attached.map(|(node, _)| *node);
        let node = node.or_else(|| self.desired.endpoints.get(&(vni, source)).copied());
        let packet = Packet {
            source,
            destination,
            transport: to.transport,
        };
        Ok(Question {
            node: node
                .ok_or_else(|| not_found(&format!("{from} is not assigned to a node yet")))?,
            sender: Sender::Task(vni),
            packet,
            notes,
        })
    }

    fn of_host_or_outside(
        &self,
        from: &str,
        to: &Target,
        mut notes: Vec<String>,
    ) -> Result<Question, ApiError> {
        let sender_host = self.host(from);
        let source = sender_host.or_else(|| from.parse().ok());
        let source = source
            .ok_or_else(|| not_found(&format!("\"{from}\" is not a task, node or address")))?;
        let destination = self.any_address(&to.name).ok_or_else(|| {
            not_found(&format!(
                "\"{}\" is not an address or a node: only tasks can resolve service names",
                to.name
            ))
        })?;
        let (node, sender) = match (sender_host, self.cluster.host_of(destination)) {
            (Some(node), _) => (node, Sender::Process),
            (None, Some(node)) => (node, Sender::Outside),
            (None, None) => {
                return Err(ApiError::bad_request(format!(
                    "{source} is outside the cluster and {destination} is not a node: orchd does \
                     not handle their packets"
                )));
            }
        };
        if sender == Sender::Outside {
            notes.push(format!(
                "{source} is treated as an address outside the cluster"
            ));
        }
        let packet = Packet {
            source,
            destination,
            transport: to.transport,
        };
        Ok(Question {
            node,
            sender,
            packet,
            notes,
        })
    }

    /// Networks and addresses of the task with this address, name or id.
    fn task(&self, text: &str, only: Option<Vni>) -> Result<Vec<(Vni, IpAddr)>, ApiError> {
        let endpoints = self.endpoints();
        let fits = |(vni, _): &(Vni, IpAddr)| only.is_none_or(|only| *vni == only);
        let found: Vec<(Vni, IpAddr)> = if let Ok(address) = text.parse::<IpAddr>() {
            let of_address = endpoints.iter().filter(|(_, known)| *known == address);
            of_address.copied().filter(fits).collect()
        } else {
            let lower = text.to_lowercase();
            let names = self.desired.names.iter();
            let named = names.filter(|((_, name), _)| *name == lower);
            let named = named.flat_map(|((vni, _), set)| set.iter().map(|a| (*vni, *a)));
            let named = named.filter(|known| endpoints.contains(known));
            let by_id = self
                .store
                .iter()
                .flat_map(|state| task_addresses(state, text));
            named.chain(by_id).filter(fits).collect()
        };
        let networks: BTreeSet<Vni> = found.iter().map(|(vni, _)| *vni).collect();
        let is_address = text.parse::<IpAddr>().is_ok();
        if is_address && networks.len() > 1 {
            let names = networks.iter().map(|vni| self.cluster.network_name(*vni));
            let names: Vec<_> = names.collect();
            return Err(ApiError::bad_request(format!(
                "{text} is a task's address in {}: choose one with --network",
                names.join(" and in ")
            )));
        }
        Ok(found)
    }

    fn endpoints(&self) -> BTreeSet<(Vni, IpAddr)> {
        let attached = self.cluster.hosts.values();
        let attached = attached.filter_map(|host| host.attached.as_ref()).flatten();
        let endpoints = self.desired.endpoints.keys();
        endpoints.chain(attached).copied().collect()
    }

    /// The addresses that `text` means in a network: those of a task's id, or an address in the
    /// network's ranges.
    fn in_network(&self, vni: Vni, text: &str) -> Vec<IpAddr> {
        if let Ok(address) = text.parse::<IpAddr>() {
            let network = self.desired.networks.get(&vni);
            let mut subnets = network.iter().flat_map(|network| &network.subnets);
            let inside = subnets.any(|subnet| subnet.range.contains(&address));
            return Vec::from_iter(inside.then_some(address));
        }
        let by_id = self
            .store
            .iter()
            .flat_map(|state| task_addresses(state, text));
        by_id
            .filter(|(of, _)| *of == vni)
            .map(|(_, address)| address)
            .collect()
    }

    /// The address in `text`, or that of the host with this name.
    fn any_address(&self, text: &str) -> Option<IpAddr> {
        text.parse().ok().or_else(|| self.host(text))
    }

    /// The host with this name, id or address, by its address in the underlay.
    fn host(&self, text: &str) -> Option<IpAddr> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return self.cluster.host_of(address);
        }
        let node = find_node(self.store.as_ref()?, text).ok()?;
        node.underlay()
    }

    fn network(&self, text: &str) -> Result<Vni, ApiError> {
        if let Some(state) = &self.store {
            return Ok(find_network(state, text)?.vni);
        }
        let number = text.parse().ok().map(Vni);
        let known = number.filter(|vni| self.desired.networks.contains_key(vni));
        known.ok_or_else(|| {
            ApiError::bad_request(format!(
                "cannot resolve network \"{text}\" on a worker: use its VNI, or ask a manager"
            ))
        })
    }
}

fn not_found(message: &str) -> ApiError {
    ApiError::new(http::StatusCode::NOT_FOUND, message)
}

/// Adds all hosts and names that a manager knows.
fn add_cluster(cluster: &mut Cluster, state: &Store) {
    let common = Arc::new(network::common(state));
    let mut tasks = BTreeMap::<_, Vec<_>>::new();
    for task in state.tasks() {
        tasks.entry(task.node.as_ref()).or_default().push(task);
    }
    for node in state.nodes() {
        let Some(underlay) = node.underlay() else {
            continue;
        };
        let here = tasks.remove(&Some(&node.id)).unwrap_or_default();
        let host = Host {
            desired: Arc::clone(&common),
            published: network::published_here(state, here.into_iter()),
            addresses: node.status.address.into_iter().chain([underlay]).collect(),
            private_address: node.description.as_ref().and_then(|it| it.private_address),
            ..Host::default()
        };
        cluster.hosts.insert(underlay, host);
        let hostname = node.description.as_ref().map(|it| it.hostname.clone());
        let name = node.spec.name.clone().or(hostname);
        cluster.host_names.extend(name.map(|name| (underlay, name)));
    }
    let networks = state.networks();
    cluster.network_names = networks
        .map(|network| (network.vni, network.spec.name.clone()))
        .collect::<BTreeMap<_, _>>();
}

/// Networks and addresses of the task with this id, or of the only one whose id begins with `text`.
fn task_addresses(state: &Store, text: &str) -> Vec<(Vni, IpAddr)> {
    // A sidecar's service has no name in DNS.
    let sidecar = || {
        let numbered = text.rsplit_once('.');
        let numbered = numbered.and_then(|(service, slot)| Some((service, slot.parse().ok()?)));
        let (service, slot) = match numbered {
            Some((service, slot)) => (service, Some(SlotId::Number(slot))),
            None => (text, None),
        };
        let tasks = state.tasks_of(Some(&state.service_by_name(service)?.id));
        let mut tasks = tasks.filter(|task| slot.is_none() || task.slot() == slot.as_ref());
        tasks
            .find(|task| task.is_wanted() && state.network_owner(task).is_some())
            .cloned()
    };
    let Some(mut task) = find_task(state, text).ok().or_else(sidecar) else {
        return Vec::new();
    };
    while let Some(owner) = state.network_owner(&task) {
        task = owner.clone();
    }
    let attachments = task.attachments.iter();
    let known = attachments.filter_map(|attached| {
        let vni = state.network(&attached.network)?.vni;
        Some((vni, attached))
    });
    known
        .flat_map(|(vni, attached)| attached.addresses.iter().map(move |a| (vni, a.addr())))
        .collect()
}

#[cfg(test)]
mod tests;
