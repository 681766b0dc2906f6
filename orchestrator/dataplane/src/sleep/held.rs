//! Reads the packets that the programs hold for sleeping services, and replays them.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use aya::maps::{Map, MapData, RingBuf};
use nix::sys::socket::{setsockopt, sockopt};
use orch_core::projects::sleep::Attempt;
use orch_ebpf_common::checksum;
use orch_ebpf_common::headers::{EthernetHeader, TCP, TcpHeader};
use orch_ebpf_common::hold::{HeldPacket, REPLAY_MARK};
use tokio::io::unix::AsyncFd;
use tokio::net::{TcpSocket, TcpStream};

use crate::devices::{HOST_LINK, HOST_LINK_PEER};
use crate::error::Error;
use crate::maps::keys::{frontend_of, network_of, socket};
use crate::system::kernel;
use crate::system::packets::PacketSocket;

/// The most records that are read at once, so that a flood cannot keep the reader from replaying.
const BATCH: usize = 1024;
/// Identifies the SYN of [`connect`]. A task's fixed address is also its service's frontend,
/// so the programs hold that SYN like the client that waits for its result.
const PROBE_TTL: u8 = 173;

/// The held packets of one host, for one reader.
pub struct HeldPackets {
    ring: AsyncFd<RingBuf<MapData>>,
    /// With the index of its device. Closing a packet socket takes milliseconds, so it is kept.
    socket: Option<(u32, PacketSocket)>,
}

impl HeldPackets {
    /// Opens the ring that is pinned in `maps`, with the packets that came while no daemon ran.
    pub(crate) fn open(maps: &Path) -> Result<Self, Error> {
        let ring = MapData::from_pin(maps.join("HELD_PACKETS"))
            .and_then(|data| RingBuf::try_from(Map::RingBuf(data)))
            .map_err(Error::map("open", "HELD_PACKETS"))?;
        let ring = kernel::readiness(ring).map_err(Error::io("wait for held packets"))?;
        Ok(Self { ring, socket: None })
    }

    /// Waits for at least one packet of a client, and replays probes meanwhile. Safe to cancel.
    ///
    /// # Errors
    ///
    /// When the runtime cannot wait any more.
    pub async fn next(&mut self) -> io::Result<Vec<Attempt>> {
        loop {
            let mut ready = self.ring.readable_mut().await?;
            let ring = ready.get_inner_mut();
            let records = std::iter::from_fn(|| Some(kernel::from_bytes(&ring.next()?)));
            let (probes, clients): (Vec<HeldPacket>, _) =
                records.flatten().take(BATCH).partition(is_probe);
            if probes.is_empty() && clients.is_empty() {
                ready.clear_ready();
                continue;
            }
            for syn in probes.iter().filter_map(replayed_frame) {
                if let Err(error) = self.replay(&syn) {
                    tracing::debug!(%error, "cannot replay a probe; it will be repeated");
                }
            }
            let attempts = Vec::from_iter(clients.iter().filter_map(attempt));
            if !attempts.is_empty() {
                return Ok(attempts);
            }
        }
    }

    /// Sends the [`Attempt::syn`] of a held packet on its way.
    ///
    /// # Errors
    ///
    /// When the host link is missing or down.
    pub fn replay(&mut self, syn: &[u8]) -> io::Result<()> {
        let link = nix::net::if_::if_nametoindex(HOST_LINK)?;
        let socket = match self.socket.take() {
            Some((device, socket)) if device == link => socket,
            _ => PacketSocket::open(link, PacketSocket::NONE)?.with_mark(REPLAY_MARK)?,
        };
        let (_, socket) = self.socket.insert((link, socket));
        socket.send(syn, None)
    }
}

/// Connects to a task's port, even if the programs hold its clients.
pub(super) async fn connect(port: SocketAddr) -> io::Result<TcpStream> {
    let socket = match port {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    match port {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4Ttl, &PROBE_TTL.into())?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6Ttl, &PROBE_TTL.into())?,
    }
    // The host may use the same range elsewhere.
    socket.bind_device(Some(HOST_LINK.as_bytes()))?;
    socket.connect(port).await
}

fn is_probe(held: &HeldPacket) -> bool {
    // The TTL of IPv4 and the hop limit of IPv6.
    let offset = if held.key.destination.is_v4() { 8 } else { 7 };
    held.len != 0
        && held.frame[EthernetHeader::LEN + offset] == PROBE_TTL
        && nix::net::if_::if_nametoindex(HOST_LINK_PEER) == Ok(held.ifindex)
}

fn attempt(held: &HeldPacket) -> Option<Attempt> {
    Some(Attempt {
        frontend: frontend_of(&held.frontend)?,
        vni: network_of(held.key.vni),
        client: socket(held.key.source, held.key.source_port),
        server: socket(held.key.destination, held.key.destination_port),
        syn: replayed_frame(held),
    })
}

/// The frame with its trailer. The checksum is computed anew, because a sender on this host has
/// left it to a device.
fn replayed_frame(held: &HeldPacket) -> Option<Vec<u8>> {
    let mut frame = held.frame.get(..held.len.into())?.to_vec();
    let segment = frame.get_mut(usize::from(held.l4)..)?;
    if held.key.protocol != TCP || segment.len() < TcpHeader::LEN {
        return None;
    }
    let field = TcpHeader::CHECKSUM..TcpHeader::CHECKSUM + 2;
    segment[field.clone()].fill(0);
    let (key, length) = (&held.key, held.len - held.l4);
    let mut sum = checksum::pseudo_header(&key.source, &key.destination, TCP, length);
    for pair in segment.chunks(2) {
        sum = checksum::add_pair(sum, pair[0], pair.get(1).copied().unwrap_or(0));
    }
    segment[field].copy_from_slice(&checksum::finish(sum).bytes());
    for word in held.frontend.address.words() {
        frame.extend(word.get().to_be_bytes());
    }
    frame.extend(held.ifindex.to_be_bytes());
    Some(frame)
}
