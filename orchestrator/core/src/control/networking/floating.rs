//! Floating IPs: create, move, remove, and the nodes' reports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::balancing::has_local_ingress_at;
use crate::base::ids::NodeId;
use crate::control::ControlError;
use crate::networking::floating::{hand_over, hindrance, successor};
use crate::objects::floating::{AddressReports, Announce};
use crate::objects::options::Parsed;
use crate::objects::options::balancing::LOCAL_INGRESS;
use crate::objects::options::constraint::Constraints;
use crate::objects::service::PublishMode;
use crate::objects::{FloatingIp, Meta, ServiceSpec};
use crate::store::{ObjectKey, State, Tx};

/// A change of a floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of `FloatingIp`")]
pub enum AddressCommand {
    /// Adds one. Its holder follows once the nodes have reported on it.
    Create {
        address: IpAddr,
        announce: Announce,
        constraints: Vec<String>,
    },
    /// Gives one to this node, or to the best other one.
    Move { address: IpAddr, to: Option<NodeId> },
    /// Removes one.
    Remove(IpAddr),
}

pub(crate) fn run(tx: &mut Tx<'_>, command: AddressCommand) -> Result<(), ControlError> {
    match command {
        AddressCommand::Create {
            address,
            announce,
            constraints,
        } => create(tx, address.to_canonical(), announce, constraints),
        AddressCommand::Move { address, to } => move_to(tx, get(tx, address)?, to),
        AddressCommand::Remove(address) => {
            get(tx, address)?;
            tx.remove(ObjectKey::FloatingIp(address));
            Ok(())
        }
    }
}

fn get(state: &State, address: IpAddr) -> Result<FloatingIp, ControlError> {
    let found = state.floating_ip(&address).map(|ip| FloatingIp::clone(ip));
    found.ok_or_else(|| ControlError::not_found("address", address))
}

fn create(
    tx: &mut Tx<'_>,
    address: IpAddr,
    announce: Announce,
    constraints: Vec<String>,
) -> Result<(), ControlError> {
    crate::control::membership::rehearsal::forbid(tx, "floating IPs")?;
    let constraints = Parsed::<Constraints>::from(constraints);
    constraints
        .check()
        .map_err(|error| ControlError::invalid(error.to_string()))?;
    if tx.floating_ip(&address).is_some() {
        return Err(ControlError::AlreadyExists {
            kind: "address".into(),
            name: address.to_string(),
        });
    }
    if let Some(conflict) = conflict(tx, address) {
        return Err(ControlError::invalid(format!(
            "{address} cannot be a floating IP: {conflict}"
        )));
    }
    if announce == Announce::Route {
        check_routed(tx, address)?;
    }
    let taken: BTreeSet<u8> = tx.floating_ips().map(|ip| ip.number).collect();
    let number = (1..=u8::MAX).find(|number| !taken.contains(number));
    let full = || {
        let message = "the cluster has 255 floating IPs, which is the limit: remove one first";
        ControlError::ResourceExhausted(message.to_owned())
    };
    let mut ip = FloatingIp {
        address,
        meta: Meta::default(),
        number: number.ok_or_else(full)?,
        announce,
        constraints,
        holders: BTreeSet::new(),
        previous: None,
        epoch: 0,
        is_announced: false,
        is_verified: announce != Announce::Arp,
    };
    hand_over(tx, &mut ip, BTreeSet::new());
    tx.put(ip);
    Ok(())
}

/// A router moves connections between nodes, so all of them must choose the same task.
fn check_routed(state: &State, address: IpAddr) -> Result<(), ControlError> {
    for service in state.services() {
        // An update in progress may roll back by itself.
        let previous = service
            .previous_spec
            .as_deref()
            .filter(|_| service.is_updating());
        let mut specs = previous.into_iter().chain([&service.spec]);
        if specs.any(|spec| has_local_ingress_at(spec, address)) {
            return Err(ControlError::invalid(format!(
                "{address} cannot be routed: service {} would lose connections whenever the route \
                 changes. Remove its label {LOCAL_INGRESS} first",
                service.spec.name
            )));
        }
    }
    Ok(())
}

/// What else the address means.
fn conflict(state: &State, address: IpAddr) -> Option<String> {
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    if is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast() {
        return Some("it is not a routable unicast address".to_owned());
    }
    let mut nodes = state.nodes();
    if let Some(node) = nodes.find(|n| [n.underlay(), n.status.address].contains(&Some(address))) {
        return Some(format!("it is the address of node {}", node.name()));
    }
    let mut networks = state.networks();
    if let Some(network) = networks.find(|n| n.subnets.iter().any(|s| s.range.contains(&address))) {
        return Some(format!("it is inside network {}", network.spec.name));
    }
    let mut services = state.services();
    let service = services.find(|service| host_mode_addresses(&service.spec).contains(&address))?;
    Some(format!(
        "service {} publishes a port there in host mode",
        service.spec.name
    ))
}

fn host_mode_addresses(spec: &ServiceSpec) -> Vec<IpAddr> {
    let options = &spec.options().endpoint;
    let ports = spec.endpoint.ports.iter();
    let ports = ports.filter(|port| port.mode == PublishMode::Host);
    ports
        .flat_map(|port| options.addresses(port))
        .flatten()
        .collect()
}

/// Fails for a port in host mode on a floating IP, whose holder may have no task of the service.
pub(crate) fn check_floating_ports(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    let mut addresses = host_mode_addresses(spec).into_iter();
    match addresses.find(|address| state.floating_ip(address).is_some()) {
        Some(address) => Err(ControlError::invalid(format!(
            "{address} is a floating IP, which does not follow tasks: publish the port in ingress \
             mode"
        ))),
        None => Ok(()),
    }
}

fn move_to(tx: &mut Tx<'_>, mut ip: FloatingIp, to: Option<NodeId>) -> Result<(), ControlError> {
    let address = ip.address;
    let refuse =
        |why: &str| ControlError::FailedPrecondition(format!("cannot move {address}: {why}"));
    if ip.announce == Announce::Route {
        return Err(refuse(
            "every eligible node announces it; drain a node to withdraw its route",
        ));
    }
    let to = to.or_else(|| successor(tx, &ip));
    let node = crate::control::membership::node::get(
        tx,
        &to.ok_or_else(|| refuse("no other node is eligible"))?,
    )?;
    if let Some(reason) = hindrance(&node, &ip) {
        return Err(refuse(&format!("{} {reason}", node.name())));
    }
    if !ip.holders.contains(&node.id) {
        hand_over(tx, &mut ip, BTreeSet::from([node.id]));
        tx.put(ip);
    }
    Ok(())
}

/// Stores what a node reports about the floating IPs.
pub fn report_addresses(
    tx: &mut Tx<'_>,
    id: &NodeId,
    mut reports: AddressReports,
) -> Result<(), ControlError> {
    let mut node = crate::control::membership::node::get(tx, id)?;
    reports.retain(|address, _| tx.floating_ip(address).is_some());
    if node.floating != reports {
        node.floating = reports;
        tx.put(node);
    }
    Ok(())
}
