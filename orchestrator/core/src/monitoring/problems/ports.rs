//! Published ports that are more open than their users may think, or closed on one node.

use orch_common::address::is_public;
use orch_common::labels::port::{ADDRESS, ALLOW, PRIVATE};
use orch_common::stores::is_store;

use super::{Kind, Problem};
use crate::objects::options::endpoint::port_label;
use crate::objects::{Level, Node, Service};
use crate::store::State;

/// Notifications store the kind of a problem, and managers below this level cannot read these.
const FIRST_LEVEL: Level = Level(7);

/// A store's port for which nobody has chosen the clients. Behind NAT, a node need not know that it
/// is on the Internet, so a project's port always counts. Others do if a node is known to be.
pub(super) fn of_store(state: &State, service: &Service) -> Option<Problem> {
    let spec = &service.spec;
    if spec.is_on_host() || state.level() < FIRST_LEVEL {
        return None;
    }
    let port = spec.endpoint.ports.iter().find(|port| {
        let options = spec.options().endpoint.of_port(port);
        is_store(&spec.task.container.image, port.target)
            && !options.bindings.is_chosen(port.published)
            && options.sources.allow.is_empty()
    })?;
    if !spec.is_of_project() && !state.nodes().any(|node| is_on_the_internet(node)) {
        return None;
    }
    let label = |option| port_label(port.target, port.protocol, option);
    let detail = format!(
        "whoever reaches a node can connect to its port {}/{}. Close that to the Internet with the \
         service label {}={PRIVATE}, or keep it open with {}=0.0.0.0",
        port.target,
        port.protocol,
        label(ALLOW),
        label(ADDRESS)
    );
    Some(Problem::new(Kind::StoreExposed, &spec.name, detail))
}

fn is_on_the_internet(node: &Node) -> bool {
    let further = node.description.iter().flat_map(|host| &host.addresses);
    let known = [node.underlay(), node.public_address()];
    let mut all = known.into_iter().flatten().chain(further.copied());
    all.any(is_public)
}

pub(super) fn of_node(state: &State, node: &Node) -> Vec<Problem> {
    if !node.may_serve() || state.level() < FIRST_LEVEL {
        return Vec::new();
    }
    let found = [of_kept_ports(node), of_filters(state, node)];
    found.into_iter().flatten().collect()
}

fn of_kept_ports(node: &Node) -> Option<Problem> {
    let kept = node.taken_ports.iter().find(|taken| taken.is_kept)?;
    let detail = format!(
        "{} keeps port {}/{} there, which was published without this node. Stop that program, or \
         publish a different port",
        kept.holder, kept.port, kept.protocol
    );
    Some(Problem::new(Kind::PortKept, node.name(), detail))
}

fn of_filters(state: &State, node: &Node) -> Option<Problem> {
    let filters = node.rules.describe_filters()?;
    if state.cluster()?.spec.options().bypass_firewall {
        return None;
    }
    let detail = format!(
        "the rules of {filters} apply neither to published ports nor to egress. Replace them with \
         allowlists and network policy, then run \"orchctl swarm update --bypass-firewall\""
    );
    Some(Problem::new(Kind::FirewallBypassed, node.name(), detail).after_minutes(5))
}
