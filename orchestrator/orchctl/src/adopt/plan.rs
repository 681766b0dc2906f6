//! The table that `swarm adopt --plan` shows.

use serde_json::Value;

use super::manner::is_successor;
use super::{
    Cluster, Manner, doubtful, id, is_own, manner, missing_encryption, named, why_not_copied,
};
use crate::client::name;
use crate::format::align;

/// How long a moving service runs twice or is down: as long as its tasks took to start.
fn lasting(swarm: &Cluster, service: &str, what: &str) -> String {
    let start = named(&swarm.services, service).and_then(|service| swarm.start_time(id(service)));
    let start = start.map(|start| format!("; {what} for about {} s", start.as_secs().max(1)));
    start.unwrap_or_default()
}

/// What would happen to each object of the Swarm.
pub fn plan(swarm: &Cluster, orchd: &Cluster) -> String {
    let mut lines = vec!["KIND\tNAME\tWHAT HAPPENS".to_owned()];
    let mut add_row =
        |kind: &str, name: &str, what: &str| lines.push(format!("{kind}\t{name}\t{what}"));
    for node in &swarm.nodes {
        let host = &node.description.hostname;
        let there = orchd
            .nodes
            .iter()
            .any(|node| node.description.hostname == *host);
        let what = match (there, node.status.state.as_str(), node.spec.role.as_str()) {
            (true, ..) => "is in orchd's cluster",
            (_, "ready", "manager") => "becomes a manager of orchd's cluster",
            (_, "ready", _) => "joins orchd's cluster",
            _ => "does not answer: it joins when this is run again",
        };
        add_row("host", host, what);
    }
    let copies = [
        ("network", &swarm.networks, &orchd.networks),
        ("secret", &swarm.secrets, &orchd.secrets),
        ("config", &swarm.configs, &orchd.configs),
    ];
    for (kind, from, to) in copies {
        for object in from.iter().filter(|object| !is_own(object)) {
            let name = name(object).unwrap_or_default();
            let what = match named(to, name) {
                Some(_) => missing_encryption(object, orchd)
                    .unwrap_or_else(|| "is there already".to_owned()),
                None => why_not_copied(object).unwrap_or_else(|| "is copied".to_owned()),
            };
            add_row(kind, name, &what);
        }
    }
    for (service, what) in services(swarm, orchd) {
        add_row("service", service, &what);
    }
    align(&lines)
}

/// The cluster of orchd as it is when services begin to move.
fn prepared(swarm: &Cluster, orchd: &Cluster) -> Cluster {
    let with_copies = |there: &[Value], from: &[Value]| {
        let is_new = |object: &&Value| {
            let name = name(object).unwrap_or_default();
            named(there, name).is_none() && why_not_copied(object).is_none()
        };
        there
            .iter()
            .chain(from.iter().filter(is_new))
            .cloned()
            .collect()
    };
    Cluster {
        networks: with_copies(&orchd.networks, &swarm.networks),
        secrets: with_copies(&orchd.secrets, &swarm.secrets),
        configs: with_copies(&orchd.configs, &swarm.configs),
        services: orchd.services.clone(),
        ..Cluster::default()
    }
}

/// Names of a service's secrets that only the move can compare.
fn unknown_secrets(swarm: &Cluster, orchd: &Cluster, service: &str) -> String {
    let service = named(&swarm.services, service);
    let doubtful = service.map(|service| doubtful(service, orchd, swarm));
    let names = doubtful
        .iter()
        .flatten()
        .filter_map(|both| name(both.swarm));
    let names: Vec<&str> = names.collect();
    match names.as_slice() {
        [] => String::new(),
        names => format!("; only if {} has the same content there", names.join(", ")),
    }
}

/// What happens to each service.
fn services<'a>(swarm: &'a Cluster, orchd: &'a Cluster) -> Vec<(&'a str, String)> {
    let there = prepared(swarm, orchd);
    let of_the_swarm = swarm.services.iter().filter_map(name).map(|service| {
        let secrets = unknown_secrets(swarm, orchd, service);
        let what = match manner(service, swarm, &there) {
            Manner::Stays(why) => format!("stays: {why}"),
            _ if named(&orchd.services, service).is_some() => {
                "is in both: its move was interrupted and will resume".to_owned()
            }
            Manner::Overlap => format!(
                "moves without an interruption{}{secrets}",
                lasting(swarm, service, "runs twice")
            ),
            Manner::StopFirst(why) => format!(
                "stops, and starts again there: {why}{}{secrets}",
                lasting(swarm, service, "down")
            ),
        };
        (service, what)
    });
    let successors = orchd
        .services
        .iter()
        .filter(|service| is_successor(service));
    let moved = successors.filter_map(name);
    let moved = moved.filter(|service| named(&swarm.services, service).is_none());
    of_the_swarm
        .chain(moved.map(|service| (service, "has moved".to_owned())))
        .collect()
}
