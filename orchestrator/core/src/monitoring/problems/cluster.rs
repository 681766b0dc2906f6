//! The problems of nodes, networking, HTTPS, tokens and the cluster's own backups.

use std::collections::BTreeSet;
use std::time::Duration;

use orch_common::address::is_public;

use super::{Kind, Problem};
use crate::base::time::Timestamp;
use crate::cluster::cluster_backup;
use crate::control::encryption_faults;
use crate::networking::floating;
use crate::networking::http::{certificates, status};
use crate::objects::node::{Availability, NodeState, Role};
use crate::objects::token::stack_of;
use crate::objects::{Node, Token};
use crate::store::State;
use crate::usage::Reports;

const DAY: Duration = Duration::from_hours(24);
const FILLING_PERCENT: u64 = 90;

/// The problems of a node, without those of its encrypted tunnel.
pub fn of_node(state: &State, node: &Node, reports: &Reports) -> Vec<Problem> {
    let name = node.name();
    let outage = match node.current_fault() {
        Some(unfit) => Some(Problem::new(Kind::NodeUnfit, name, &unfit.cause)),
        None if node.status.state == NodeState::Ready => None,
        None => Some(Problem {
            lost_node: Some(name.to_owned()),
            ..Problem::new(Kind::NodeNotReady, name, &node.status.message)
        }),
    };
    // A drained node is probably being maintained.
    let minutes = if node.spec.availability == Availability::Drain {
        30
    } else {
        1
    };
    let refusal = node.certificate_refusal.as_ref();
    let found = [
        outage.map(|outage| outage.after_minutes(minutes)),
        of_version(state, node),
        of_disk(node, reports),
        refusal.map(|refusal| Problem::new(Kind::CertificateNotRenewed, name, refusal)),
        of_loops(node, reports),
        of_tables(node, reports),
    ];
    let of_ports = super::ports::of_node(state, node);
    found.into_iter().flatten().chain(of_ports).collect()
}

fn of_loops(node: &Node, reports: &Reports) -> Option<Problem> {
    let faults = &reports.get(&node.id)?.sample.loop_faults;
    if faults.is_empty() || !node.may_serve() {
        return None;
    }
    let faults = faults.iter().map(|fault| {
        let predicate = if fault.hangs { "hangs" } else { "has panicked" };
        format!("the loop \"{}\" {predicate}", fault.name)
    });
    let faults = Vec::from_iter(faults).join(", ");
    let detail = format!("{faults}; that node's log and doctor say more");
    Some(Problem::new(Kind::LoopFailing, node.name(), detail).at_once())
}

fn of_tables(node: &Node, reports: &Reports) -> Option<Problem> {
    let tables = &reports.get(&node.id)?.sample.full_tables;
    if tables.is_empty() || !node.may_serve() {
        return None;
    }
    let detail = Vec::from_iter(tables.iter().map(ToString::to_string)).join("; ");
    Some(Problem::new(Kind::TableFilling, node.name(), detail))
}

/// A node that has missed an upgrade.
fn of_version(state: &State, node: &Node) -> Option<Problem> {
    let host = node.description.as_ref()?;
    if !node.may_serve() || !node.is_below(state.level()) {
        return None;
    }
    let detail = format!(
        "it has orchd {}, so it keeps its tasks and gets no new ones: upgrade it with \"orchctl \
         node add --upgrade\"",
        host.orchd
    );
    Some(Problem::new(Kind::NodeOutdated, node.name(), &detail).after_minutes(1))
}

fn of_disk(node: &Node, reports: &Reports) -> Option<Problem> {
    if let Some(shortage) = &node.description.as_ref()?.full_disk {
        return Some(Problem::new(Kind::NodeDiskFull, node.name(), shortage));
    }
    let disk = reports.get(&node.id)?.sample.disk?;
    let percent = disk.used.saturating_mul(100).checked_div(disk.total)?;
    (percent >= FILLING_PERCENT).then(|| {
        let detail = format!("{percent}% used; see \"docker system df\" there");
        Problem::new(Kind::NodeDiskFilling, node.name(), detail).after_minutes(5)
    })
}

pub(super) fn of_networking(state: &State) -> impl Iterator<Item = Problem> {
    let tunnels = encryption_faults(state).into_iter().map(|(node, fault)| {
        Problem::new(Kind::EncryptionFault, node.name(), fault).after_minutes(5)
    });
    tunnels.chain(state.floating_ips().filter_map(|ip| {
        let detail = floating::problem(state, ip)?;
        Some(Problem::new(
            Kind::FloatingIpFailing,
            ip.address.to_string(),
            detail,
        ))
    }))
}

pub(super) fn of_plain_networks(state: &State) -> Option<Problem> {
    let is_accepted = state.cluster()?.spec.accepts_plain_text();
    let is_exposed = state.nodes().nth(1).is_some()
        && state
            .nodes()
            .any(|node| node.underlay().is_some_and(is_public));
    if is_accepted || !is_exposed {
        return None;
    }
    let plain = state
        .networks()
        .filter(|network| !network.spec.is_encrypted());
    let names = BTreeSet::from_iter(plain.map(|network| &network.spec.name));
    let first = names.first()?;
    let subject = match names.len() - 1 {
        0 => format!("network {first} is"),
        more => format!("network {first} and {more} more are"),
    };
    let detail = format!(
        "{subject} not encrypted; run \"orchctl swarm update --encrypt-networks\" and the commands \
         that it prints, or accept this with \"orchctl swarm update --encrypt-networks=false\", \
         which also leaves all future networks unencrypted"
    );
    Some(Problem::new(Kind::PlainNetworks, "cluster", detail).after_minutes(5))
}

/// One manager can be a choice. Two are worse, and are only a step while a third is added.
pub(super) fn of_managers(state: &State) -> Option<Problem> {
    let managers = state.nodes().filter(|node| node.spec.role == Role::Manager);
    let detail = "it loses its quorum if either one fails; add or promote a third, or demote one";
    (managers.count() == 2)
        .then(|| Problem::new(Kind::TooFewManagers, "cluster", detail).after_minutes(10))
}

/// A new proxy has to pull its image, and a new name may not resolve yet, so these have more grace.
pub(super) fn of_https(state: &State, now: Timestamp) -> Vec<Problem> {
    let (mut found, mut covered) = (Vec::new(), BTreeSet::new());
    for status in status::routes(state, now) {
        if let Some(detail) = status.problem {
            let (location, spec) = (
                status.route.location.to_string(),
                &status.route.service.spec,
            );
            let problem = Problem::new(Kind::HttpRouteProblem, location, detail);
            found.push(problem.in_stack(stack_of(&spec.labels)).after_minutes(5));
            covered.extend(status.certificate.map(|certificate| &certificate.name));
        }
    }
    found.extend(
        certificates::wanted(state)
            .into_iter()
            .filter_map(|certificate| {
                let detail = status::certificate_problem(state, certificate, now)?;
                let kind = match &certificate.issued {
                    Some(issued) if issued.leaf.not_after < now + 3 * DAY => {
                        Kind::HttpCertificateExpiring
                    }
                    _ if covered.contains(&certificate.name) => return None,
                    _ => Kind::HttpCertificateFailing,
                };
                Some(Problem::new(kind, certificate.name.as_str(), detail).after_minutes(5))
            }),
    );
    found
}

pub(super) fn of_backups(state: &State, now: Timestamp) -> Option<Problem> {
    let detail = cluster_backup::problem(state, now)?;
    let is_overdue = cluster_backup::deadline(state).is_some_and(|deadline| deadline < now);
    Some(match is_overdue {
        true => Problem::new(Kind::SwarmBackupOverdue, "swarm", detail),
        false => Problem::new(Kind::SwarmBackupFailed, "swarm", detail).at_once(),
    })
}

/// A token for a week or less is meant to expire.
pub(super) fn of_token(token: &Token, now: Timestamp) -> Option<Problem> {
    let expiry = token.expires_at?;
    let lifetime = expiry.since(token.meta.created_at);
    if lifetime <= 7 * DAY || now < expiry.before((14 * DAY).min(lifetime / 4)) {
        return None;
    }
    let kind = if token.is_expired(now) {
        Kind::TokenExpired
    } else {
        Kind::TokenExpiring
    };
    let (name, time) = (&token.name, expiry.to_utc_text());
    let detail = format!(
        "valid until {time}; run \"orchctl token update --expires 90d {name}\", or remove it"
    );
    Some(Problem::new(kind, name, detail).at_once())
}
