//! Hands the connections of this node's tasks to the new holder of a floating IP.
//!
//! Their replies are sent to that holder, which learns each connection from its first reply. An
//! idle task sends none, so it gets a segment that it must answer ([`crate::challenge`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use aya::maps::{HashMap, MapData};
use orch_ebpf_common::floating::Adopted;
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{
    Address, Delivery, Flow, FlowKey, Frontend, FrontendKey, Origin, Phase, Vni,
};

use crate::attachment::Attachment;
use crate::challenge::{challenge, enter};
use crate::error::Error;
use crate::maps::keys::common_vni;
use crate::maps::keys::socket;
use crate::maps::pins::{for_each_entry, pinned};
use crate::sockets::Connection;
use crate::system::kernel;

/// The pause before each round, in milliseconds. Clients reach the previous holder until they see
/// the announcement, which turns their replies back. A socket answers two challenges a second.
const PAUSES: [u64; 4] = [0, 600, 900, 1500];

/// A floating IP with other holders than before.
pub(crate) struct Move {
    pub address: IpAddr,
    /// Their underlay addresses.
    pub holders: Vec<IpAddr>,
    /// The device by which replies leave, if this node is one of them.
    pub exit: u32,
}

/// The connection table of this node, and the containers of its tasks.
pub(crate) struct Connections {
    node: IpAddr,
    maps: PathBuf,
    flows: HashMap<MapData, FlowKey, Flow>,
    frontends: HashMap<MapData, FrontendKey, Frontend>,
    /// The network namespace of each local task address.
    sandboxes: BTreeMap<(Vni, Address), String>,
    /// The keys of the replies whose ingress node this one has become.
    adopted: BTreeSet<FlowKey>,
}

/// Ends a handover when it is dropped.
pub(crate) type Running = mpsc::Sender<()>;

impl Connections {
    /// Opens the tables that are pinned in `maps`.
    pub fn open<'a>(
        node: IpAddr,
        maps: PathBuf,
        attachments: impl Iterator<Item = &'a Attachment>,
    ) -> Result<Self, Error> {
        let sandboxes = attachments.flat_map(|of| {
            let key = |address: IpAddr| (common_vni(of.vni), address.into());
            of.addresses()
                .map(move |address| (key(address), of.sandbox_id.clone()))
        });
        Ok(Self {
            node,
            flows: pinned(&maps, "FLOWS")?,
            frontends: pinned(&maps, "FRONTENDS")?,
            maps,
            sandboxes: sandboxes.collect(),
            adopted: BTreeSet::new(),
        })
    }

    /// Hands them over in a separate thread, which takes three seconds.
    pub fn hand_over(mut self, moves: BTreeMap<u32, Move>) -> Result<Running, Error> {
        let (running, ended) = mpsc::channel();
        in_thread(move || {
            for pause in PAUSES.map(Duration::from_millis) {
                if ended.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                self.round(&moves)?;
            }
            Ok(())
        })?;
        Ok(running)
    }

    fn round(&mut self, moves: &BTreeMap<u32, Move>) -> Result<(), Error> {
        let mut challenged = BTreeMap::<String, Vec<Connection>>::new();
        for key in self.keys(|key, flow| self.is_movable(key, flow))? {
            // Read again, because the connection may have ended during the scan.
            let Ok(flow) = self.flows.get(&key, 0) else {
                continue;
            };
            let Some(change) = moves.get(&flow.tag().number()) else {
                continue;
            };
            let via = if flow.enters_here() {
                self.node
            } else {
                flow.node.into()
            };
            let Some(holder) = choose(&change.holders, [via, self.node], &key) else {
                continue;
            };
            if holder == self.node {
                // A guess of the programs may have replaced the flows of an earlier round.
                if via != holder || self.adopted.contains(&key) {
                    self.adopt(&key, &flow, change)?;
                }
                continue;
            }
            if via != holder {
                self.redirect(&key, &flow, holder)?;
            }
            let sandbox = self.sandboxes.get(&(key.vni, key.source));
            if let Some(sandbox) = sandbox.filter(|_| key.protocol == TCP) {
                challenged
                    .entry(sandbox.clone())
                    .or_default()
                    .push(Connection {
                        local: socket(key.source, key.source_port),
                        peer: socket(key.destination, key.destination_port),
                    });
            }
        }
        for (sandbox, connections) in challenged {
            let entered = File::open(&sandbox).and_then(|namespace| enter(&namespace));
            match entered.and_then(|()| challenge(connections.iter())) {
                // The container may have ended.
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(%error, sandbox, "cannot hand over a container's connections");
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn keys(&self, is_wanted: impl Fn(&FlowKey, &Flow) -> bool) -> Result<Vec<FlowKey>, Error> {
        let mut keys = Vec::new();
        for_each_entry(&self.maps, "FLOWS", |key: &FlowKey, flow: &Flow| {
            keys.extend(is_wanted(key, flow).then_some(*key));
        })?;
        Ok(keys)
    }

    fn is_of_local_task(&self, replies: &FlowKey) -> bool {
        self.sandboxes.contains_key(&(replies.vni, replies.source))
    }

    /// Whether a flow is for a local task's replies that pass an ingress node, with the client's
    /// own port.
    fn is_movable(&self, key: &FlowKey, flow: &Flow) -> bool {
        flow.flags & (Flow::FLOATING | Flow::DIRECT_RETURN) == Flow::FLOATING
            && flow.origin == Origin::Reply as u8
            && flow.phase != Phase::Closed as u8
            && !flow.is_stale(key.protocol, now())
            && flow.destination_port == key.destination_port
            && self.is_of_local_task(key)
    }

    /// Makes this node the ingress node of a connection.
    fn adopt(&mut self, replies: &FlowKey, flow: &Flow, change: &Move) -> Result<(), Error> {
        let (address, tag) = (Address::from(change.address), flow.tag());
        let own = FrontendKey::published_at(address, replies.protocol, tag.port());
        let common = FrontendKey::published(address.is_v4(), replies.protocol, tag.port());
        let mut found = [own, common].into_iter();
        let found = found.find_map(|key| Some((key, self.frontends.get(&key, 0).ok()?)));
        let Some((key, Frontend { service, .. })) = found else {
            return Ok(());
        };
        let adopted = Adopted {
            replies,
            address: &address,
            tag,
            service,
            now: now(),
        };
        let is_repeated = !self.adopted.insert(*replies);
        let known = self.flows.get(&adopted.key(), 0);
        if is_repeated && known.is_ok_and(|known| known.destination != replies.source) {
            // Since an earlier round, the client has reused its port for another task.
            return Ok(());
        }
        let forward = (adopted.key(), adopted.forward(key == own));
        let exit = if flow.enters_here() {
            flow.ifindex
        } else {
            change.exit
        };
        self.replace(flow, [forward, (*replies, adopted.reply(exit))])
    }

    /// Sends a connection's replies through the tunnel to `holder`.
    fn redirect(&mut self, replies: &FlowKey, flow: &Flow, holder: IpAddr) -> Result<(), Error> {
        let unchanged = |key: FlowKey, origin: Origin, delivery: Delivery| {
            let mut new = Flow {
                source: key.source,
                destination: key.destination,
                source_port: key.source_port,
                destination_port: key.destination_port,
                vni: key.vni,
                node: holder.into(),
                origin: origin as u8,
                delivery: delivery as u8,
                last_seen: now(),
                ..Flow::default()
            };
            new.set_tag(flow.tag());
            (key, new)
        };
        let forward = unchanged(
            replies.reversed(replies.vni),
            Origin::Ingress,
            Delivery::Endpoint,
        );
        self.replace(
            flow,
            [
                forward,
                unchanged(*replies, Origin::Reply, Delivery::Tunnel),
            ],
        )
    }

    /// Writes new flows for the connection of `old`, which keep its state and counters.
    fn replace(&mut self, old: &Flow, flows: [(FlowKey, Flow); 2]) -> Result<(), Error> {
        for (key, new) in flows {
            let known = self.flows.get(&key, 0).unwrap_or_default();
            // `known` may be left from an earlier connection with this client port.
            let has_ended = old.is_closing() && known.phase == old.phase;
            let ended = if has_ended { Flow::ENDED } else { 0 };
            let flow = Flow {
                phase: old.phase,
                // An adopted flow must not look like a leftover, whose resets are hidden.
                opened: old.opened.max(new.opened),
                flags: new.flags | (known.flags & ended),
                packets: known.packets,
                bytes: known.bytes,
                ..new
            };
            self.flows
                .insert(&key, &flow, 0)
                .map_err(Error::map("change", "FLOWS"))?;
        }
        Ok(())
    }

    /// Removes the idle flows of clients that no longer come here for these addresses, in a
    /// separate thread. Their end is never seen, so drains would wait for them, and a later
    /// connection from the same port would follow them. An address that is still served keeps the
    /// flows of this node's own clients.
    pub fn forget(mut self, addresses: BTreeMap<IpAddr, bool>) -> Result<(), Error> {
        let is_left = move |key: &FlowKey, flow: &Flow| {
            let is_served = addresses.get(&key.destination.into());
            is_served.is_some_and(|is_served| !is_served || flow.tag().is_some())
                && flow.origin == Origin::Published as u8
                && now().saturating_sub(flow.last_seen) > Flow::OTHER_IDLE_SECONDS
        };
        in_thread(move || {
            for key in self.keys(is_left)? {
                let Ok(flow) = self.flows.get(&key, 0) else {
                    continue;
                };
                let replies = FlowKey {
                    source: flow.destination,
                    destination: flow.source,
                    source_port: flow.destination_port,
                    destination_port: flow.source_port,
                    ..key.reversed(flow.vni)
                };
                let is_own = self
                    .flows
                    .get(&replies, 0)
                    .is_ok_and(|of| of.source == key.destination);
                // Either may have been evicted meanwhile.
                _ = self.flows.remove(&key);
                if is_own && !self.is_of_local_task(&replies) {
                    _ = self.flows.remove(&replies);
                }
            }
            Ok(())
        })
    }
}

/// The first of `preferred` that is a holder, or else any, so that the load spreads.
fn choose(holders: &[IpAddr], preferred: [IpAddr; 2], key: &FlowKey) -> Option<IpAddr> {
    let any = usize::from(key.destination_port.get()).checked_rem(holders.len())?;
    let mut preferred = preferred.into_iter();
    preferred
        .find(|node| holders.contains(node))
        .or(holders.get(any).copied())
}

fn now() -> u32 {
    u32::try_from(kernel::monotonic().as_secs()).unwrap_or(u32::MAX)
}

fn in_thread(work: impl FnOnce() -> Result<(), Error> + Send + 'static) -> Result<(), Error> {
    let run = move || {
        if let Err(error) = work() {
            tracing::warn!(%error, "cannot update the connections of a moved address");
        }
    };
    let started = thread::Builder::new()
        .name("handover".to_owned())
        .spawn(run);
    started
        .map(drop)
        .map_err(Error::io("start a thread for moved connections"))
}
