//! Addresses of the managers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orch_core::store::State;
use tokio::sync::watch;

/// Addresses at which the managers serve node-to-node calls, by raft id. They come from the state,
/// or from a manager that has moved and reported it before the state had it. Clones share the data.
#[derive(Debug, Clone)]
pub struct ManagerAddresses {
    state: watch::Receiver<State>,
    reports: Arc<Mutex<BTreeMap<u64, ReportedAddress>>>,
}

/// An address that a manager reported for itself.
#[derive(Debug, Clone, Copy)]
struct ReportedAddress {
    address: SocketAddr,
    /// The manager's address in the state at that time. If the state has another one now, that is
    /// newer.
    in_state: Option<SocketAddr>,
}

fn address_in_state(state: &State, id: u64) -> Option<SocketAddr> {
    let mut managers = state.nodes().filter_map(|node| node.manager.as_ref());
    managers.find(|m| m.raft_id == id).map(|m| m.address)
}

impl ManagerAddresses {
    /// Follows the addresses in `state`.
    pub fn new(state: watch::Receiver<State>) -> Self {
        Self {
            state,
            reports: Arc::default(),
        }
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<u64, ReportedAddress>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the address that a manager reported for itself.
    pub fn record(&self, id: u64, address: SocketAddr) {
        let in_state = address_in_state(&self.state.borrow(), id);
        self.reports()
            .insert(id, ReportedAddress { address, in_state });
    }

    /// The latest known address of a manager.
    pub fn find(&self, id: u64) -> Option<SocketAddr> {
        self.latest(id, address_in_state(&self.state.borrow(), id))
    }

    /// The latest known addresses of all managers.
    pub fn all(&self) -> Vec<SocketAddr> {
        let state = self.state.borrow();
        let managers = state.nodes().filter_map(|node| node.manager.as_ref());
        managers
            .filter_map(|manager| self.latest(manager.raft_id, Some(manager.address)))
            .collect()
    }

    fn latest(&self, id: u64, in_state: Option<SocketAddr>) -> Option<SocketAddr> {
        let report = self.reports().get(&id).copied();
        let report = report.filter(|report| report.in_state == in_state);
        report.map(|report| report.address).or(in_state)
    }
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::NodeId;
    use orch_core::objects::node::{
        Availability, ManagerStatus, NodeSpec, NodeState, NodeStatus, Role,
    };
    use orch_core::objects::{Meta, Node};
    use orch_core::store::Change;

    use super::*;

    /// A state with one manager.
    fn with_manager(raft_id: u64, address: SocketAddr) -> State {
        let node = Node {
            id: NodeId::from_random(1),
            meta: Meta::default(),
            spec: NodeSpec {
                name: None,
                labels: Default::default(),
                role: Role::Manager,
                availability: Availability::Active,
            },
            description: None,
            status: NodeStatus {
                state: NodeState::Ready,
                message: String::new(),
                address: None,
            },
            manager: Some(ManagerStatus { raft_id, address }),
            taken_ports: Default::default(),
            rules: Default::default(),
            floating: Default::default(),
            certificate_refusal: None,
            unfit: None,
            outage: None,
            isolated: false,
            encryption: None,
        };
        let mut state = State::default();
        state.apply(1, [Change::Put(node.into())]).unwrap();
        state
    }

    #[test]
    fn latest_known_address_of_a_manager_is_used() {
        let at = |last: u8| SocketAddr::from(([192, 0, 2, last], 2377));
        let with = |address| with_manager(1, address);
        let (state, receiver) = watch::channel(with(at(1)));
        let addresses = ManagerAddresses::new(receiver);
        assert_eq!((addresses.find(1), addresses.find(2)), (Some(at(1)), None));
        // The manager's own report counts while the state is unchanged, ...
        addresses.record(1, at(2));
        addresses.record(2, at(9));
        assert_eq!(
            (addresses.find(1), addresses.find(2)),
            (Some(at(2)), Some(at(9)))
        );
        assert_eq!(addresses.all(), [at(2)]);
        // ... and then the state does, until the manager reports again.
        state.send_replace(with(at(3)));
        assert_eq!(addresses.find(1), Some(at(3)));
        addresses.record(1, at(4));
        assert_eq!(addresses.find(1), Some(at(4)));
    }
}
