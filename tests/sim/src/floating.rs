//! Floating IPs, which a quarter of the clusters have: what users and hosts do, and the check that
//! each address ends with one eligible holder.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orch_core::cluster::consensus::Group;
use orch_core::control::{self, AddressCommand, Command, ControlError};
use orch_core::objects::floating::{AddressReport, AddressReports, Announce, Claim, Obstacle};
use orch_core::objects::node::{Availability, Role};
use orch_core::objects::{FloatingIp, Node};
use orch_core::store::{State, Tx};

use super::dice::Dice;
use super::host::Host;
use super::{Check, Violation, ensure};

/// The last byte and the constraints of each address. The last is not in every host's subnet.
const ADDRESSES: [(u8, &[&str]); 3] = [(1, &[]), (2, &["node.role==manager"]), (3, &[])];

/// A fifth of the requests in those clusters.
pub(super) fn act(
    tx: &mut Tx<'_>,
    group: &Group,
    dice: &mut Dice,
) -> Option<Result<(), ControlError>> {
    let digit = tx.cluster().and_then(|c| c.id.as_str().bytes().last());
    if digit.is_none_or(|digit| digit % 4 != 3) || dice.percent(80) {
        return None;
    }
    let (last, constraints) = dice.pick(&ADDRESSES)?;
    let address = IpAddr::from([203, 0, 113, last]);
    let command = match tx.floating_ip(&address) {
        Some(_) if dice.percent(20) => AddressCommand::Remove(address),
        Some(_) => AddressCommand::Move { address, to: None },
        None => AddressCommand::Create {
            address,
            announce: Announce::Arp,
            constraints: constraints.iter().map(ToString::to_string).collect(),
        },
    };
    Some(control::run(tx, Command::Address(command), group).map(drop))
}

fn is_on_link(host: &Host, address: IpAddr) -> bool {
    address != IpAddr::from([203, 0, 113, 3]) || host.address.to_string().ends_with(['1', '3', '5'])
}

/// What a host reports, by its assignment.
pub(super) fn reports(host: &Host) -> AddressReports {
    let known = host
        .assignment()
        .into_iter()
        .flat_map(|of| &of.network.floating);
    let reports = known.map(|(address, ip)| {
        let report = AddressReport {
            announce: ip.announce,
            obstacle: (!is_on_link(host, *address)).then_some(Obstacle::NoSubnet),
            claim: ip
                .holders
                .contains(&host.address)
                .then_some((ip.epoch, Claim::Held)),
        };
        (*address, report)
    });
    reports.collect()
}

fn is_eligible(host: &Host, node: &Node, ip: &FloatingIp) -> bool {
    let is_available = match node.spec.availability {
        Availability::Active => true,
        Availability::Pause => ip.holders.contains(&node.id),
        Availability::Drain => false,
    };
    host.reachable()
        && is_available
        && is_on_link(host, ip.address)
        && (ip.constraints.is_empty() || node.spec.role == Role::Manager)
}

/// Checks that exactly one of the reachable hosts answers for each address, and that it is
/// eligible, if any host is.
pub(super) fn each_has_one_holder(state: &State, hosts: &[Host]) -> Result<(), Violation> {
    for ip in state.floating_ips() {
        let eligible = hosts.iter().filter(|host| {
            state
                .node(&host.id)
                .is_some_and(|node| is_eligible(host, node, ip))
        });
        let eligible = BTreeSet::from_iter(eligible.map(|host| host.id.clone()));
        let answering = hosts.iter().filter(|host| {
            let known = host
                .assignment()
                .and_then(|of| of.network.floating.get(&ip.address));
            host.reachable()
                && known.is_some_and(|it| {
                    it.holders.contains(&host.address) || it.previous == Some(host.address)
                })
        });
        let answering = BTreeSet::from_iter(answering.map(|host| host.id.clone()));
        ensure!(
            Check::FloatingIpHasHolder.given(!eligible.is_empty()),
            answering.len() == 1 && answering == ip.holders && answering.is_subset(&eligible),
            "{answering:?} answer for a floating IP, and {eligible:?} are eligible: {ip:#?}"
        );
    }
    Ok(())
}
