//! The addresses inside the encrypted tunnel, and the path to each host through it.
//!
//! A packet of an encrypted network gets the usual tunnel headers, and then goes to a WireGuard
//! device. In these headers, hosts have *inner addresses*. WireGuard chooses the receiver's key by
//! the destination, and accepts a packet only if its source belongs to the sender's key. Only the
//! programs use inner addresses: no device has one, and no route leads to one.

use crate::address::Address;
use crate::bytes::Be32;

/// One of a host's WireGuard devices.
#[repr(u8)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The device that listens on the host's UDP port of the encrypted tunnel.
    Main = 0,
    /// A second device, which carries the host's packets while the main one gets a new key.
    Detour = 1,
}

/// The first byte of inner addresses. They are multicast addresses, which are invalid as a source.
/// So the kernel neither forwards nor accepts a decrypted packet that no program has taken, and no
/// ordinary socket can send such a packet (`ip_mc_validate_source`,
/// `ip_route_output_key_hash_rcu`).
const INNER: u32 = 239;

impl Lane {
    /// The inner address on this lane of the host to which the managers have given `number`.
    pub const fn address(self, number: u16) -> Address {
        Address::from_v4(Be32::new(INNER << 24 | (self as u32) << 16 | number as u32))
    }
}

/// Value of `ENCRYPTED_PATHS`: how packets of encrypted networks get to another host.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EncryptedPath {
    /// The WireGuard device.
    pub ifindex: u32,
    /// This host's inner address on that device.
    pub source: Be32,
    /// The other host's inner address.
    pub destination: Be32,
}

/// Value of `INNER_ADDRESSES`: the host that has an inner address.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InnerHost {
    /// The host's underlay address.
    pub node: Address,
    /// The WireGuard device with this address if the host is this one; otherwise 0.
    pub ifindex: u32,
}

/// Source port of a probe that asks whether a path is in use. The other host answers it only if it
/// sends its own packets to the probe's source address.
pub const IN_USE_PORT: u16 = 7008;
