//! This node's part in floating IPs. The programs serve them and answer for them; this module
//! decides when, announces them, and hands connections to a new holder.

mod address;
pub(crate) mod handover;
mod neighbors;
mod role;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use orch_core::networking::network::{Announce, DesiredNetwork};
use orch_core::objects::floating::AddressReports;
use orch_ebpf_common::Floating as MapEntry;

use crate::devices::FloatingPart;
use crate::devices::outside::Outside;
use crate::netlink::Group;
use crate::probe::claim;
use crate::system::packets::PacketSocket;
use address::{Address, LEARNING_SECONDS};
use handover::Move;

pub(crate) use address::Now;

/// Time until this node forgets the connections of an address that has left it. Clients that have
/// missed the announcement keep coming for about a minute.
const FORGET: Duration = Duration::from_secs(120);

/// The floating IPs, as this node knows them.
#[derive(Default)]
pub(crate) struct FloatingIps {
    /// The wanted content of the map `FLOATING`.
    pub entries: BTreeMap<u32, MapEntry>,
    /// Whether a leader confirms the desired state.
    pub has_session: bool,
    addresses: BTreeMap<IpAddr, Address>,
    /// The nodes that are down, and so may not know that they have lost an address.
    down: BTreeSet<IpAddr>,
    /// The addresses for which clients come here, the host's own included.
    attracted: BTreeSet<IpAddr>,
    /// Those that have left, and when to forget their connections.
    left: BTreeMap<IpAddr, Instant>,
    has_moved: bool,
    /// By device. They stay open, because closing one blocks for milliseconds.
    sockets: BTreeMap<u32, PacketSocket>,
}

/// What the floating IPs need of the kernel of the host `node`.
pub(crate) fn host_part(desired: &DesiredNetwork, node: IpAddr, outside: &Outside) -> FloatingPart {
    let mut part = FloatingPart::default();
    for (address, ip) in &desired.floating {
        part.served.extend(ip.is_verified.then_some(*address));
        if ip.announce == Announce::Route && ip.holders.contains(&node) {
            part.announced.push(*address);
        }
        // Every candidate joins, so that a failover need not wait for the switches.
        if let (Announce::Arp, IpAddr::V6(v6)) = (ip.announce, address) {
            let link = outside.link_to(*address);
            part.groups
                .extend(link.map(|link| Group::soliciting(link.index, *v6)));
        }
    }
    part
}

impl FloatingIps {
    /// Keeps the `entries` of an earlier daemon until the desired state is known.
    pub fn new(entries: BTreeMap<u32, MapEntry>) -> Self {
        Self {
            entries,
            ..Self::default()
        }
    }

    /// Follows the desired state and the host.
    pub fn follow(&mut self, desired: &DesiredNetwork, node: IpAddr, outside: &Outside, now: Now) {
        self.addresses.retain(|ip, known| {
            let wanted = desired.floating.get(ip);
            wanted.is_some_and(|wanted| wanted.number == known.desired.number)
        });
        let has_other_peers = self.down != desired.down;
        self.down.clone_from(&desired.down);
        let mut attracted = outside.addresses.clone();
        for (ip, wanted) in &desired.floating {
            let written = self.entries.get(&wanted.number.into());
            let known = self.addresses.entry(*ip);
            let known = known.or_insert_with(|| Address::new(*ip, wanted, written, now));
            self.has_moved |= known.follow(wanted, (node, outside), has_other_peers, now);
            attracted.extend(wanted.holders.contains(&node).then_some(*ip));
        }
        let gone = self.attracted.difference(&attracted);
        self.left.extend(gone.map(|ip| (*ip, now.instant + FORGET)));
        self.left.retain(|ip, _| !attracted.contains(ip));
        self.attracted = attracted;
        self.entries.clear();
        self.update_entries();
    }

    fn update_entries(&mut self) {
        for known in self.addresses.values() {
            let number = known.desired.number.into();
            match known.entry() {
                Some(entry) => self.entries.insert(number, entry),
                None => self.entries.remove(&number),
            };
        }
    }

    /// Continues the probes for duplicates. `fenced` reads the map `FENCED`.
    pub fn probe(&mut self, outside: &Outside, fenced: impl Fn(u8) -> Option<u32>, now: Instant) {
        for known in self.addresses.values_mut() {
            known.is_fenced = fenced(known.desired.number) == Some(known.desired.epoch);
            known.probe(outside, self.has_session, now);
        }
        self.update_entries();
    }

    /// Sends the announcements that are due, and with them claims to the nodes that are down. The
    /// map must have its entries before.
    pub fn announce(&mut self, (node, host_link): (IpAddr, u32), now: Instant) {
        for known in self.addresses.values_mut() {
            let is_due = known.role.take_announcement(!self.down.is_empty(), now);
            let Some(link) = known.link.as_ref().filter(|_| is_due && !known.is_fenced) else {
                continue;
            };
            let frames = neighbors::announcements(known.ip, link.mac);
            known.has_announced |= send(&mut self.sockets, link.index, |socket| {
                frames.iter().try_for_each(|frame| socket.send(frame, None))
            });
            let (number, epoch) = (known.desired.number, known.desired.epoch);
            for peer in &self.down {
                send(&mut self.sockets, host_link, |link| {
                    claim(link, (node, *peer), number, epoch)
                });
            }
        }
    }

    /// After a move: all addresses whose connections may still have to be handed over, by number.
    /// Replies leave by the device `exit`, unless the address has an interface.
    pub fn take_moves(&mut self, exit: u32, now: Instant) -> Option<BTreeMap<u32, Move>> {
        let recent = Duration::from_secs(LEARNING_SECONDS.into());
        let moved = self.addresses.values().filter(|known| {
            !known.awaits_hook() && known.moved_at.is_some_and(|at| now < at + recent)
        });
        let moves = moved.map(|known| {
            let change = Move {
                address: known.ip,
                holders: known.desired.holders.iter().copied().collect(),
                exit: known.link.as_ref().map_or(exit, |link| link.index),
            };
            (known.desired.number.into(), change)
        });
        std::mem::take(&mut self.has_moved).then(|| moves.collect())
    }

    /// The addresses whose connections are to be forgotten now, each with whether it is still
    /// served.
    pub fn take_left(&mut self, now: Instant) -> BTreeMap<IpAddr, bool> {
        let due = self.left.extract_if(.., |_, at| *at <= now);
        due.map(|(ip, _)| (ip, self.addresses.contains_key(&ip)))
            .collect()
    }

    /// When one of the calls above has something to do.
    pub fn due(&self, now: Instant) -> Option<Instant> {
        let addresses = self.addresses.values();
        let due = addresses.filter_map(|known| known.due(self.has_session, now));
        due.chain(self.left.values().copied()).min()
    }

    /// What the managers should know.
    pub fn reports(&self, node: IpAddr) -> AddressReports {
        let addresses = self.addresses.iter();
        addresses
            .map(|(ip, known)| (*ip, known.report(node)))
            .collect()
    }
}

/// Uses the socket of a device, and returns whether that worked. A failure is not an error, because
/// the next announcement tries again, and a lost carrier is reported.
fn send(
    sockets: &mut BTreeMap<u32, PacketSocket>,
    device: u32,
    work: impl FnOnce(&PacketSocket) -> io::Result<()>,
) -> bool {
    let sent = match sockets.entry(device) {
        Entry::Occupied(open) => work(open.get()),
        Entry::Vacant(closed) => PacketSocket::open(device, PacketSocket::NONE)
            .and_then(|socket| work(closed.insert(socket))),
    };
    if let Err(error) = &sent {
        tracing::debug!(%error, device, "cannot announce a floating IP");
        sockets.remove(&device);
    }
    sent.is_ok()
}
