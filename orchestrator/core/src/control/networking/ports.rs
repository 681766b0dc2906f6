//! Refuses new published ports that would lock the nodes' admins out, or pass their firewall rules.
//!
//! A port that a service has already is never refused: an upgrade or a new rule closes nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_common::labels::port::{ADDRESS, ALLOW, TAKE_OVER};

use crate::base::ids::NodeId;
use crate::control::ControlError;
use crate::objects::net::Protocol;
use crate::objects::options::endpoint::port_label;
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::{HostRules, Node, ServiceSpec, VitalPort};
use crate::store::State;

/// The nodes, with the latest that is known about their rules.
#[derive(Debug)]
pub struct PortGuard<'a> {
    state: &'a State,
    fresh: BTreeMap<NodeId, HostRules>,
}

/// The guard with the rules that the nodes have reported.
pub(crate) fn check_new_ports(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    PortGuard::new(state, BTreeMap::new()).check(spec)
}

/// Whether a service has the clients of a port at this address, or at all of them with `None`.
pub fn is_published(state: &State, protocol: Protocol, port: u16, address: Option<IpAddr>) -> bool {
    state.publishers(protocol, port).any(|service| {
        let mut ports = service
            .spec
            .endpoint
            .ports
            .iter()
            .chain(&service.endpoint.ports);
        ports.any(|own| {
            let addresses = service.spec.options().endpoint.addresses(own);
            (own.protocol, own.published, own.mode) == (protocol, Some(port), PublishMode::Ingress)
                && (addresses.contains(&None) || addresses.contains(&address))
        })
    })
}

impl<'a> PortGuard<'a> {
    /// `fresh` has rules that are newer than the nodes' reports.
    pub fn new(state: &'a State, fresh: BTreeMap<NodeId, HostRules>) -> Self {
        Self { state, fresh }
    }

    /// Fails if a service must not get this spec's ports.
    pub fn check(&self, spec: &ServiceSpec) -> Result<(), ControlError> {
        if spec.is_on_host() {
            return Ok(());
        }
        let before = self.state.service_by_name(&spec.name);
        let before = before.map(|service| &service.spec);
        let refusal = spec.endpoint.ports.iter().find_map(|port| {
            self.of_tunnel(port)
                .or_else(|| self.of_vital_port(spec, port))
                .or_else(|| self.of_filters(before, spec, port))
        });
        refusal.map_or(Ok(()), |words| Err(ControlError::FailedPrecondition(words)))
    }

    /// Whether sshd or orchd listens on this TCP port of a node.
    pub fn is_vital(&self, port: u16) -> bool {
        let mut vital = self.hosts().flat_map(|(_, rules)| &rules.vital_ports);
        vital.any(|vital| vital.port == port)
    }

    /// A node that has left has no rules to respect.
    fn hosts(&self) -> impl Iterator<Item = (&Node, &HostRules)> {
        let nodes = self.state.nodes().filter(|node| !node.has_left());
        nodes.map(|node| (&**node, self.fresh.get(&node.id).unwrap_or(&node.rules)))
    }

    /// The data plane gives the tunnels their packets first, so no label can take these ports.
    fn of_tunnel(&self, port: &PortConfig) -> Option<String> {
        let number = port.published.filter(|_| port.protocol == Protocol::Udp)?;
        if self
            .state
            .publishers(port.protocol, number)
            .next()
            .is_some()
        {
            return None;
        }
        let plain = self.state.cluster().map(|cluster| cluster.data_path_port);
        let encrypted = self
            .state
            .nodes()
            .filter_map(|node| node.encryption.as_ref());
        let mut tunnels = encrypted.map(|tunnel| tunnel.report.keys.port).chain(plain);
        tunnels
            .any(|tunnel| tunnel == number)
            .then(|| format!("port {number}/udp carries orchd's tunnel: publish a different port"))
    }

    /// In host mode, a task fails rather than take a port.
    fn of_vital_port(&self, spec: &ServiceSpec, port: &PortConfig) -> Option<String> {
        let (number, options) = (port.published?, &spec.options().endpoint);
        if (port.protocol, port.mode) != (Protocol::Tcp, PublishMode::Ingress)
            || options.of_port(port).takes_over
        {
            return None;
        }
        let mut new = options.addresses(port);
        new.retain(|address| {
            address.is_none_or(|address| self.state.floating_ip(&address).is_none())
                && !is_published(self.state, Protocol::Tcp, number, *address)
        });
        if new.is_empty() {
            return None;
        }
        let (node, vital) = self.hosts().find_map(|(node, rules)| {
            let is_taken = |vital: &&VitalPort| {
                let meets = |named| node.behind_nat(named) == vital.address;
                vital.port == number
                    && (vital.address.is_unspecified()
                        || new.iter().any(|address| address.is_none_or(meets)))
            };
            Some((node, rules.vital_ports.iter().find(is_taken)?))
        })?;
        Some(format!(
            "port {number}/tcp belongs to {} on {}, which nobody could reach there any more: \
             publish a different port, or take it with the service label {}=true",
            vital.program,
            node.name(),
            port_label(port.target, port.protocol, TAKE_OVER)
        ))
    }

    fn of_filters(
        &self,
        before: Option<&ServiceSpec>,
        spec: &ServiceSpec,
        port: &PortConfig,
    ) -> Option<String> {
        let options = spec.options().endpoint.of_port(port);
        if options.bindings.is_chosen(port.published)
            || options.has_own_allowlist
            || self.state.cluster()?.spec.options().bypass_firewall
            || before.is_some_and(|before| is_as_open(before, spec, port))
        {
            return None;
        }
        let mut hosts = self.hosts();
        let (node, filters) =
            hosts.find_map(|(node, rules)| Some((node, rules.describe_filters()?)))?;
        let label = |option| port_label(port.target, port.protocol, option);
        Some(format!(
            "port {}/{} would bypass the firewall rules of {} (see {filters} there). Say who may \
             connect with the service label {}=RANGES, or open it to all with {}=0.0.0.0. An admin \
             can accept the bypass for all ports with \"orchctl swarm update --bypass-firewall\"",
            port.published.unwrap_or(port.target),
            port.protocol,
            node.name(),
            label(ALLOW),
            label(ADDRESS),
        ))
    }
}

/// Whether the spec `before` had this `port` on all addresses, for all clients that it gets now.
fn is_as_open(before: &ServiceSpec, spec: &ServiceSpec, port: &PortConfig) -> bool {
    let (old_options, now) = (
        &before.options().endpoint,
        spec.options().endpoint.of_port(port),
    );
    before.endpoint.ports.iter().any(|old| {
        let allowed = old_options.of_port(old).sources.allow;
        (old.protocol, old.published) == (port.protocol, port.published)
            && (port.published.is_some() || old.target == port.target)
            && old_options.addresses(old).contains(&None)
            && (allowed.is_empty() || allowed == now.sources.allow)
    })
}
