//! The cluster's networks, as far as this host knows them.

use std::sync::Arc;

use orch_core::objects::{Network, Node};
use orch_core::store::State as Store;
use orchd_daemon::Membership;
use orchd_node::engine::substitute_name;

use crate::context::Api;

/// Number of characters of an id that Docker's lists show.
pub const SHORT_ID: usize = 12;

/// What this host knows of the cluster's networks.
pub struct Known {
    /// In no particular order.
    pub networks: Vec<Arc<Network>>,
    /// The whole state, on managers.
    pub state: Option<Store>,
}

impl Known {
    /// Empty on a host that is in no cluster.
    pub fn of(api: &Api) -> Self {
        match api.daemon.membership() {
            Membership::Inactive
            | Membership::Pending
            | Membership::Locked
            | Membership::Error(_) => Self {
                networks: Vec::new(),
                state: None,
            },
            Membership::Member(member) => match member.manager {
                Some(manager) => {
                    let state = manager.state();
                    Self {
                        networks: state.networks().cloned().collect(),
                        state: Some(state),
                    }
                }
                None => Self {
                    networks: api.daemon.known_networks(),
                    state: None,
                },
            },
        }
    }

    pub fn named(&self, name: &str) -> Option<&Arc<Network>> {
        self.networks.iter().find(|known| known.spec.name == name)
    }

    /// The network that a client means: its id, its name, or as much of its id as lists show.
    pub fn meant(&self, text: &str) -> Option<&Arc<Network>> {
        let is_shown = text.len() >= SHORT_ID;
        let by_prefix = || self.by_prefix(text).filter(|_| is_shown);
        self.exact(text).or_else(by_prefix)
    }

    /// The network of that id or name.
    pub fn exact(&self, text: &str) -> Option<&Arc<Network>> {
        let by_id = self
            .networks
            .iter()
            .find(|network| network.id.as_str() == text);
        by_id.or_else(|| self.named(text))
    }

    /// The network that the engine knows by that name.
    pub fn called(&self, name: &str) -> Option<&Arc<Network>> {
        let mut all = self.networks.iter();
        self.exact(name)
            .or_else(|| all.find(|known| substitute_name(known) == name))
    }

    /// The only network whose id begins with `text`.
    pub fn by_prefix(&self, text: &str) -> Option<&Arc<Network>> {
        let mut fitting = self
            .networks
            .iter()
            .filter(|n| n.id.as_str().starts_with(text));
        match (text.is_empty(), fitting.next(), fitting.next()) {
            (false, Some(network), None) => Some(network),
            _ => None,
        }
    }

    /// Whether a task or a service uses the network; workers know only networks in use.
    pub fn is_used(&self, network: &Network) -> bool {
        let Some(state) = &self.state else {
            return true;
        };
        let mut tasks = state.tasks_in(&network.id);
        let by_task = tasks.any(|task| task.holds_addresses());
        by_task || state.services_in(Some(&network.id)).next().is_some()
    }

    /// The cluster's nodes, on managers.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.state
            .iter()
            .flat_map(|state| state.nodes())
            .map(AsRef::as_ref)
    }
}
