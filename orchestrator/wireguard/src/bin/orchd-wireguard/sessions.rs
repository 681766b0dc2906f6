//! The WireGuard sessions with all peers. The library gotatun implements the protocol with one
//! peer. This module finds the peer of each packet, and checks the packet's source (sections 2 and
//! 3 of the WireGuard paper). It neither sends nor receives.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use gotatun::noise::handshake::parse_handshake_anon;
use gotatun::noise::index_table::IndexTable;
use gotatun::noise::rate_limiter::RateLimiter;
use gotatun::noise::{Tunn, TunnResult};
use gotatun::packet::{Packet, WgKind};
use gotatun::tun::MtuWatcher;
use gotatun::x25519::{self, StaticSecret};
use orch_core::objects::encryption::PublicKey;
use orchd_wireguard::PrivateKey;
use orchd_wireguard::protocol::{KEEPALIVE, Peer, Update};

use crate::udp::Endpoint;

/// Handshakes in a second from one IP address, after which it must prove that address with a
/// cookie. The library's own device has the same limit.
const HANDSHAKES: u64 = 100;
/// Offset of the destination in an IPv4 header. Inner addresses are never of IPv6.
const DESTINATION: usize = 16;

/// The sessions, and the datagrams that they have produced.
pub struct Sessions {
    key: StaticSecret,
    public_key: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    /// The indices that are in use. The library makes one for each handshake.
    indices: IndexTable,
    mtu: MtuWatcher,
    peers: BTreeMap<PublicKey, Session>,
    by_address: BTreeMap<Ipv4Addr, PublicKey>,
    sent: Sent,
}

struct Session {
    /// The peer as the daemon has last described it.
    peer: Peer,
    /// The source of the peer's last authentic packet, or the address from the daemon.
    endpoint: Option<Endpoint>,
    protocol: Tunn,
}

#[derive(Default)]
struct Sent {
    /// Datagrams that wait for the socket.
    outbox: Vec<(Packet, Endpoint)>,
    /// The receiver of each handshake message. Its answers and its data have that message's index.
    by_index: BTreeMap<u32, PublicKey>,
}

impl Sent {
    fn add(&mut self, message: WgKind, to: &Session) {
        let index = match &message {
            WgKind::HandshakeInit(greeting) => Some(greeting.sender_idx.get()),
            WgKind::HandshakeResp(answer) => Some(answer.sender_idx.get()),
            WgKind::CookieReply(_) | WgKind::Data(_) => None,
        };
        self.by_index
            .extend(index.map(|index| (index, to.peer.key)));
        self.outbox
            .extend(to.endpoint.map(|to| (message.into(), to)));
    }
}

impl Sessions {
    /// Begins without peers.
    pub fn new(key: PrivateKey) -> Self {
        let public_key = key.public().0.into();
        Self {
            key: key.expose().into(),
            public_key,
            limiter: Arc::new(RateLimiter::new(&public_key, HANDSHAKES)),
            indices: IndexTable::from_os_rng(),
            mtu: MtuWatcher::new(0),
            peers: BTreeMap::new(),
            by_address: BTreeMap::new(),
            sent: Sent::default(),
        }
    }

    /// The datagrams to send, with their destinations. The caller removes them.
    pub fn outbox(&mut self) -> &mut Vec<(Packet, Endpoint)> {
        &mut self.sent.outbox
    }

    /// Replaces the peers. Sessions continue as long as their key stays.
    pub fn update(&mut self, Update { mtu, peers }: Update) {
        self.mtu = MtuWatcher::new(u16::try_from(mtu).unwrap_or(u16::MAX));
        let mut earlier = std::mem::take(&mut self.peers);
        self.by_address.clear();
        for peer in peers {
            let mut session = earlier.remove(&peer.key).unwrap_or_else(|| self.open(peer));
            if session.peer != peer {
                session.peer = peer;
                session.endpoint = peer.endpoint.map(Endpoint::from).or(session.endpoint);
                let keepalive = peer.is_greeted.then_some(KEEPALIVE);
                session.protocol.set_persistent_keepalive(keepalive);
            }
            self.peers.insert(peer.key, session);
            self.by_address
                .extend(peer.address.map(|at| (at, peer.key)));
        }
    }

    fn open(&self, peer: Peer) -> Session {
        let (own, other) = (self.key.clone(), peer.key.0.into());
        let keepalive = peer.is_greeted.then_some(KEEPALIVE);
        let (indices, limiter) = (self.indices.clone(), Arc::clone(&self.limiter));
        Session {
            peer,
            endpoint: peer.endpoint.map(Endpoint::from),
            protocol: Tunn::new(own, other, None, keepalive, indices, limiter),
        }
    }

    /// Greets peers, renews sessions and ends old ones, as their timers demand.
    pub fn check_timers(&mut self) {
        // The library does this only for its peers, so the counts would grow while there is none.
        self.limiter.try_reset_count();
        for session in self.peers.values_mut() {
            // An error means that the session has ended. The next packet begins another.
            if let Ok(Some(message)) = session.protocol.update_timers() {
                self.sent.add(message, session);
            }
        }
        let indices = &self.indices;
        self.sent.by_index.retain(|index, _| indices.in_use(*index));
    }

    /// Encrypts an IP packet for the peer that has its destination, or keeps it until a handshake
    /// is complete. A packet without such a peer is dropped.
    pub fn encrypt(&mut self, packet: &[u8]) {
        let key = destination(packet).and_then(|address| self.by_address.get(&address));
        if let Some(session) = key.and_then(|key| self.peers.get_mut(key))
            && session.endpoint.is_some()
            && let Some(message) = session
                .protocol
                .handle_outgoing_packet(Packet::copy_from(packet), Some(&mut self.mtu))
        {
            self.sent.add(message, session);
        }
    }

    /// Handles a datagram from anywhere. Returns the IP packet in it, if it is authentic and has
    /// its peer's address as its source.
    pub fn decrypt(&mut self, datagram: &[u8], from: Endpoint) -> Option<Packet> {
        let message = match self
            .limiter
            .verify_packet(from.remote, Packet::copy_from(datagram))
        {
            Ok(message) => message,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                self.sent.outbox.push((cookie.into(), from));
                return None;
            }
            Err(_) => return None,
        };
        let key = self.sender_of(&message)?;
        let session = self.peers.get_mut(&key)?;
        let (answer, content) = match session.protocol.handle_incoming_packet(message) {
            TunnResult::WriteToNetwork(answer) => (Some(answer), None),
            TunnResult::WriteToTunnel(content) => (None, Some(content)),
            // A cookie does not prove its sender, so it does not change the endpoint either.
            TunnResult::Done | TunnResult::Err(_) => return None,
        };
        session.endpoint = Some(from);
        let waiting = session.protocol.get_queued_packets(&mut self.mtu);
        for message in Vec::from_iter(answer.into_iter().chain(waiting)) {
            self.sent.add(message, session);
        }
        // An empty packet only keeps the session alive.
        let content = content.filter(|content| !content.is_empty())?;
        // This also cuts off the padding.
        let packet = content.try_into_ipvx().ok()?.left()?;
        let owner = self.by_address.get(&packet.header.source());
        (owner == Some(&key)).then(|| packet.into_bytes())
    }

    /// The peer that a message claims to come from.
    fn sender_of(&self, message: &WgKind) -> Option<PublicKey> {
        let index = match message {
            WgKind::HandshakeInit(greeting) => {
                let opened = parse_handshake_anon(&self.key, &self.public_key, greeting);
                return Some(PublicKey(opened.ok()?.peer_static_public));
            }
            WgKind::HandshakeResp(answer) => answer.receiver_idx.get(),
            WgKind::CookieReply(cookie) => cookie.receiver_idx.get(),
            WgKind::Data(data) => data.header.receiver_idx.get(),
        };
        self.sent.by_index.get(&index).copied()
    }
}

fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let address: [u8; 4] = *packet.get(DESTINATION..)?.first_chunk()?;
    (packet[0] >> 4 == 4).then(|| address.into())
}

#[cfg(test)]
mod tests;
