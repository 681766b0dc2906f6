//! The messages between the daemon and the program `orchd-wireguard`, as lines of JSON.
//!
//! The program gets an [`Identity`] on its standard input, and writes an [`Answer`] to its standard
//! output when it has its device and its port. Then each connection to its socket brings one
//! [`Update`] and gets an [`Answer`]. Both programs always have the same version.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use orch_core::objects::encryption::PublicKey;
use serde::{Deserialize, Serialize};

use super::PrivateKey;

/// Seconds after which an idle peer gets a packet. Firewalls forget UDP conversations after 30 s.
pub const KEEPALIVE: u16 = 25;

/// The key and the port of a device.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Identity {
    /// Its private key.
    pub key: PrivateKey,
    /// Its UDP port; 0 for any free one.
    pub port: u16,
}

/// A device of another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Its key.
    pub key: PublicKey,
    /// Its inner address, which is the only source that its packets may have. A key that only
    /// tests this host's port has none.
    pub address: Option<Ipv4Addr>,
    /// Where it listens. `None` for a detour, whose port is learned from its packets.
    pub endpoint: Option<SocketAddr>,
    /// Whether this host sends it a packet at once, and then at least every [`KEEPALIVE`] seconds.
    pub is_greeted: bool,
}

/// All peers of a device.
pub type Peers = BTreeSet<Peer>;

/// Everything about a device that changes while it exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// Size in bytes up to which packets may be padded.
    pub mtu: u32,
    /// Its peers.
    pub peers: Peers,
}

/// Whether the program has done what was asked; otherwise the reason, for users.
pub type Answer = Result<(), String>;
