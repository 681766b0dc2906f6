//! What network policy says about a connection. The eBPF programs decide in the same way.

use std::fmt;
use std::net::IpAddr;

use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::{DesiredNetwork, Protocol, Vni};
use crate::objects::Labels;
pub use crate::objects::options::policy::{Domain, Peer, Policy, Ports, Rule};
use crate::objects::options::policy::{FROM, ONLY, TO};
use crate::objects::token::stack_of;
use crate::store::State;

/// The label of the jobs of `orchctl compose run`.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";

/// Whose an address in a network is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Identity {
    /// That of a service or one of its tasks.
    Service {
        /// The service.
        name: String,
        /// Its stack.
        stack: Option<String>,
    },
    /// That of a container that is not a task.
    Container,
}

/// What has a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Owner {
    /// A service, by its name.
    Service(String),
    /// A network.
    Network(Vni),
}

/// The end of a connection that did not open it.
#[derive(Clone, Copy)]
pub enum Server<'a> {
    /// A task or container in this network.
    Inside(Vni, &'a Identity),
    /// An outside address, if it is known, and a test whether a DNS name has led to it.
    Outside(Option<IpAddr>, &'a dyn Fn(&Domain) -> bool),
}

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Traffic {
    /// A protocol with ports, and the server's port.
    Port(Protocol, u16),
    /// ICMP or ICMPv6.
    Icmp,
    /// Another IP protocol.
    Other,
}

/// What one label says about a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding<'a> {
    /// The label's key.
    pub label: &'static str,
    /// The name of the service or network that has it.
    pub owner: &'a str,
    /// The first of its rules that allows the connection.
    pub rule: Option<&'a Rule>,
    /// Whether it is only audited.
    pub is_audit: bool,
}

impl Finding<'_> {
    /// Whether the connection is denied because of it.
    pub fn denies(&self) -> bool {
        self.rule.is_none() && !self.is_audit
    }
}

impl fmt::Display for Finding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} ", self.label, self.owner)?;
        match (self.rule, self.is_audit) {
            (Some(rule), _) => write!(f, "allows it with the rule \"{rule}\""),
            (None, false) => f.write_str("denies it: no rule matches"),
            (None, true) => f.write_str("would deny it, but is in audit mode"),
        }
    }
}

impl Owner {
    /// The peer that stands for it, if it is a service.
    pub fn peer(&self) -> Option<Peer> {
        match self {
            Self::Service(name) => Some(Peer::Service(name.clone())),
            Self::Network(_) => None,
        }
    }
}

impl Identity {
    /// The name of its service.
    pub fn service(&self) -> Option<&str> {
        match self {
            Self::Service { name, .. } => Some(name),
            Self::Container => None,
        }
    }

    /// The name of its stack.
    pub fn stack(&self) -> Option<&str> {
        match self {
            Self::Service { stack, .. } => stack.as_deref(),
            Self::Container => None,
        }
    }

    /// The narrowest peer that covers it.
    pub fn peer(&self) -> Peer {
        self.service()
            .map_or(Peer::Containers, |name| Peer::Service(name.to_owned()))
    }

    pub(crate) fn is(&self, peer: &Peer) -> bool {
        match peer {
            Peer::Service(name) => self.service() == Some(name),
            Peer::Stack(name) => self.stack() == Some(name),
            Peer::Containers => *self == Self::Container,
            Peer::Any => true,
            Peer::Range(_) | Peer::Domain(_) => false,
        }
    }
}

impl Server<'_> {
    fn is(&self, peer: &Peer) -> bool {
        match (self, peer) {
            (Self::Inside(_, identity), _) => identity.is(peer),
            (Self::Outside(Some(address), _), Peer::Range(range)) => range.contains(address),
            (Self::Outside(_, has_name), Peer::Domain(domain)) => has_name(domain),
            (Self::Outside(..), _) => false,
        }
    }
}

impl Traffic {
    fn is_in(self, rule: &Rule) -> bool {
        let covers = |ports: &Ports| match (*ports, self) {
            (Ports::Range(of, first, last), Self::Port(protocol, port)) => {
                of == protocol && (first..=last).contains(&port)
            }
            (ports, traffic) => (ports, traffic) == (Ports::Icmp, Self::Icmp),
        };
        rule.ports.is_empty() || rule.ports.iter().any(covers)
    }
}

impl DesiredNetwork {
    /// Whether any service or network has a policy. Only then are there identities.
    pub fn uses_policy(&self) -> bool {
        !self.policies.is_empty()
    }

    /// The policy of an identity's service.
    pub fn policy_of(&self, identity: &Identity) -> Option<&Policy> {
        let name = identity.service()?.to_owned();
        self.policies.get(&Owner::Service(name))
    }

    /// What each label that concerns a connection says about it. It is allowed unless one
    /// [denies](Finding::denies) it.
    pub fn judge<'a>(
        &'a self,
        client: &'a Identity,
        server: Server<'a>,
        traffic: Traffic,
    ) -> Vec<Finding<'a>> {
        let finding = |label, owner: &'a str, policy: &'a Policy, is: &dyn Fn(&Peer) -> bool| {
            let rules = if label == TO {
                &policy.to
            } else {
                &policy.from
            };
            let mut rules = rules.as_ref()?.iter();
            Some(Finding {
                label,
                owner,
                rule: rules.find(|rule| is(&rule.peer) && traffic.is_in(rule)),
                is_audit: policy.is_audit,
            })
        };
        let of_service = |label, owner: &'a Identity, is: &dyn Fn(&Peer) -> bool| {
            finding(label, owner.service()?, self.policy_of(owner)?, is)
        };
        let to = of_service(TO, client, &|peer| server.is(peer));
        let Server::Inside(vni, inside) = server else {
            return Vec::from_iter(to);
        };
        if client.service().is_some() && client.service() == inside.service() {
            return Vec::new();
        }
        let from = of_service(FROM, inside, &|peer| client.is(peer));
        let network = self
            .networks
            .get(&vni)
            .zip(self.policies.get(&Owner::Network(vni)));
        let only = network.and_then(|(network, policy)| {
            finding(ONLY, &network.name, policy, &|peer| {
                client.is(peer) || inside.is(peer)
            })
        });
        [to, from, only].into_iter().flatten().collect()
    }

    /// Why the client's DNS query for an outside name is refused, if it is.
    pub fn query_refusal(&self, client: &Identity, name: &str) -> Option<String> {
        let service = client.service()?;
        let is_refused = !self.policy_of(client)?.may_resolve(name);
        is_refused
            .then(|| format!("{name} does not resolve: {TO} of {service} has no dns: rule for it"))
    }

    /// Whether no `dns:` rule allows an address. Whoever controls a listed name must not open the
    /// nodes, or a cloud's metadata service.
    pub fn is_reserved(&self, address: IpAddr) -> bool {
        let is_link_local = match address {
            IpAddr::V4(v4) => v4.is_link_local(),
            IpAddr::V6(v6) => v6.is_unicast_link_local(),
        };
        is_link_local || self.peers.contains(&address) || self.node_addresses.contains_key(&address)
    }

    /// Whether the client may connect to an outside address to which `name` has resolved, and why.
    /// A node knows more [reserved](Self::is_reserved) addresses of its own than the cluster does.
    pub fn judge_resolved(
        &self,
        client: &Identity,
        name: &str,
        (address, is_reserved): (IpAddr, bool),
        traffic: Traffic,
    ) -> (bool, Vec<String>) {
        let has_name = |domain: &Domain| !is_reserved && domain.matches(name);
        let findings = self.judge(client, Server::Outside(Some(address), &has_name), traffic);
        let mut reasons = Vec::from_iter(findings.iter().map(Finding::to_string));
        if is_reserved && findings.iter().any(|finding| finding.rule.is_none()) {
            reasons.push(format!(
                "{name} resolves to {address}, a node's or link-local address, which no dns: rule \
                 allows: add a rule for the address"
            ));
        }
        (!findings.iter().any(Finding::denies), reasons)
    }

    /// Whether policy may deny a connection that it allowed in the state `before`.
    pub fn revokes_since(&self, before: &Self) -> bool {
        let is_stricter = |change: DiffItem<'_, '_, Owner, Policy>| match change {
            DiffItem::Add(_, new) => new.is_stricter_than(&Policy::default()),
            DiffItem::Update { old, new } => new.1.is_stricter_than(old.1),
            DiffItem::Remove(..) => false,
        };
        let changes_stack = |change: DiffItem<'_, '_, _, Identity>| match change {
            DiffItem::Update { old, new } => old.1.service() == new.1.service(),
            DiffItem::Add(..) | DiffItem::Remove(..) => false,
        };
        self.uses_policy()
            && (before.policies.diff(&self.policies).any(is_stricter)
                || before.identities.diff(&self.identities).any(changes_stack))
    }
}

/// The service that a name means in the rules of a stack: the stack's own, unless only another one
/// exists.
pub fn resolve(state: &State, stack: Option<&str>, name: &str) -> String {
    let Some(stack) = stack else {
        return name.to_owned();
    };
    let own = format!("{stack}_{name}");
    let found = state.service_by_name(&own);
    let has_own = found.is_some_and(|it| stack_of(&it.spec.labels) == Some(stack));
    let is_full = name
        .strip_prefix(stack)
        .is_some_and(|it| it.starts_with('_'));
    // A service of that name may also belong to another stack, whose name is longer.
    match has_own || !(found.is_some() || is_full || state.service_by_name(name).is_some()) {
        true => own,
        false => name.to_owned(),
    }
}

/// The name that a service has in rules. A job of `orchctl compose run` has that of its service.
pub fn name_in_rules<'a>(name: &'a str, labels: &Labels) -> &'a str {
    let parent = name.rsplit_once("-run-").map(|(parent, _)| parent);
    parent
        .filter(|_| labels.contains_key(ONE_OFF))
        .unwrap_or(name)
}
