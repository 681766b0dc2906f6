//! Limits connections that have not authenticated yet, so that silent ones keep no other host out.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use orch_core::store::State;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// TLS handshakes of one address at the same time. Its further connections wait for their turn.
const TURNS: usize = 8;
/// Connections of one address, with those that wait.
const OPEN: usize = 64;
/// The same for the address of a node. It has a connection for each log that is being read.
const OPEN_OF_NODE: usize = 1024;
/// Connections of all addresses that no node has. Nodes do not need any of these places.
const STRANGERS: usize = 512;
/// Bits of an IPv6 address that its network has in common.
const FIRST_HALF: u128 = !(u64::MAX as u128);

/// The places for connections whose TLS handshake is not finished.
pub(super) struct Places {
    /// The turns of each address that has a connection here.
    turns: BTreeMap<IpAddr, Weak<Semaphore>>,
    strangers: Arc<Semaphore>,
}

/// The place of one connection, which is free again when this is dropped.
pub(super) struct Place {
    turns: Arc<Semaphore>,
    _stranger: Option<OwnedSemaphorePermit>,
}

impl Places {
    pub(super) fn new() -> Self {
        Self {
            turns: BTreeMap::new(),
            strangers: Arc::new(Semaphore::new(STRANGERS)),
        }
    }

    /// A place for a connection from `address`. `None` if the address has too many, or if it
    /// belongs to no node of `state` and there are too many of these.
    pub(super) fn take(&mut self, address: IpAddr, state: &State) -> Option<Place> {
        let address = address.to_canonical();
        let is_of_node = is_of_node(address, state);
        let sharer = match address {
            // A single host can use all addresses that begin with the same half.
            IpAddr::V6(v6) if !is_of_node => IpAddr::V6((v6.to_bits() & FIRST_HALF).into()),
            IpAddr::V4(_) | IpAddr::V6(_) => address,
        };
        self.turns.retain(|_, turns| turns.strong_count() > 0);
        let known = self.turns.get(&sharer).and_then(Weak::upgrade);
        let turns = known.unwrap_or_else(|| Arc::new(Semaphore::new(TURNS)));
        let most = if is_of_node { OPEN_OF_NODE } else { OPEN };
        // One of the references is the one above.
        if Arc::strong_count(&turns) > most {
            return None;
        }
        let stranger = match is_of_node {
            true => None,
            false => Some(Arc::clone(&self.strangers).try_acquire_owned().ok()?),
        };
        self.turns.insert(sharer, Arc::downgrade(&turns));
        Some(Place {
            turns,
            _stranger: stranger,
        })
    }
}

impl Place {
    /// Waits for the connection's turn, which lasts until the returned value is dropped. It is
    /// never `None`, because nothing closes the semaphore.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.acquire().await.ok()
    }
}

fn is_of_node(address: IpAddr, state: &State) -> bool {
    state.nodes().any(|node| {
        let manager = node.manager.as_ref().map(|manager| manager.address.ip());
        // A manager behind NAT connects to itself from there.
        let private = node.description.as_ref().and_then(|it| it.private_address);
        let addresses = [node.status.address, node.underlay(), manager, private];
        addresses.into_iter().flatten().any(|of| of == address)
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use orch_core::objects::Node;
    use orch_core::store::Change;

    use super::*;
    use crate::manager::fixtures::{MANAGER, TestManager};

    fn stranger(number: u32) -> IpAddr {
        IpAddr::from((0x0a00_0000 + number).to_be_bytes())
    }

    #[tokio::test]
    async fn node_can_connect_when_unknown_hosts_use_all_of_their_places() {
        let manager = TestManager::plain().await;
        let mut state = manager.handle.state();
        let node = state.node(&orch_core::base::ids::NodeId::from_random(MANAGER));
        let mut node = Node::clone(node.unwrap());
        let member: IpAddr = "192.0.2.1".parse().unwrap();
        node.status.address = Some(member);
        let change = Change::Put(node.into());
        state.apply(state.version() + 1, [change]).unwrap();

        let mut places = Places::new();
        let mut taken = Vec::new();
        let mut take_all = |places: &mut Places, address| {
            let before = taken.len();
            taken.extend(std::iter::from_fn(|| places.take(address, &state)));
            taken.len() - before
        };
        assert_eq!(take_all(&mut places, stranger(1)), OPEN);
        let others = (2..20).map(|n| take_all(&mut places, stranger(n)));
        assert_eq!(others.sum::<usize>(), STRANGERS - OPEN);

        let place = places.take(member, &state).unwrap();
        let is_its_turn = place.turn().now_or_never().is_some();
        assert!(is_its_turn);
        taken.clear();
        assert!(places.take(stranger(1), &state).is_some());
    }

    #[test]
    fn ipv6_addresses_of_one_network_share_a_connection_limit() {
        let (mut places, state) = (Places::new(), State::default());
        let addresses = (1..).map(|n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, n]));
        let places = addresses.map_while(|address| places.take(address, &state));
        assert_eq!(places.collect::<Vec<_>>().len(), OPEN);
    }
}
