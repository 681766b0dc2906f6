//! Floating IPs: addresses that every node serves, and for which one node attracts the traffic.

use crate::address::{Address, MacAddress, Vni};
use crate::bytes::Be16;
use crate::flow::{Delivery, Flow, FlowKey, Origin, Phase};

/// Entries of `FLOATING` and `FENCED`. The numbers of floating IPs are below this, and not 0.
pub const FLOATING_ENTRIES: u32 = 256;
/// Source port of a probe with which a holder claims a floating IP. Its payload begins with the
/// number and the epoch, each as four bytes in network order.
pub const CLAIM_PORT: u16 = 7010;

/// Value of `FLOATING`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Floating {
    /// The floating IP.
    pub address: Address,
    /// Grows with every change of the holder.
    pub epoch: u32,
    /// Until this second of `CLOCK_MONOTONIC`, the node may not know all connections yet.
    pub learning_until: u32,
    /// The device on which this node answers ARP or neighbor discovery; 0 if it does not.
    pub ifindex: u32,
    /// That device's link-layer address.
    pub mac: MacAddress,
    /// Zero.
    pub reserved: u16,
}

impl Floating {
    const SHIFT: u32 = 16;

    /// The part of a value of `LOCAL_ADDRESSES` that marks the floating IP with this number.
    pub const fn local(number: u32) -> u32 {
        number << Self::SHIFT
    }

    /// The number in a value of `LOCAL_ADDRESSES`; 0 for the host's own addresses.
    #[inline(always)]
    pub const fn number(local: u32) -> u32 {
        local >> Self::SHIFT
    }
}

/// The floating IP and the published port that a client has addressed.
///
/// Tunnel packets of both directions carry it as their inner source MAC address, which has no other
/// use. So any node can take the place of the ingress node.
#[repr(transparent)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tag(pub u32);

impl Tag {
    /// For all other packets.
    pub const NONE: Self = Self(0);
    /// The second byte of the MAC address, in which it differs from [`MacAddress::GATEWAY`].
    const MARK: u8 = b'f';

    /// The tag for a port of the floating IP with this number.
    #[inline(always)]
    pub const fn new(number: u32, port: Be16) -> Self {
        Self(number << 16 | port.get() as u32)
    }

    /// Whether it is not [`Self::NONE`].
    #[inline(always)]
    pub const fn is_some(self) -> bool {
        self.0 != 0
    }

    /// The key in `FLOATING`.
    #[inline(always)]
    pub const fn number(self) -> u32 {
        self.0 >> 16
    }

    /// The published port.
    #[inline(always)]
    pub const fn port(self) -> Be16 {
        Be16::new(self.0 as u16)
    }

    /// The inner source MAC address of a tunnel packet.
    #[inline(always)]
    pub const fn mac(self) -> MacAddress {
        let [a, b, c, d] = self.0.to_be_bytes();
        match self.is_some() {
            true => MacAddress([0x02, Self::MARK, a, b, c, d]),
            false => MacAddress::GATEWAY,
        }
    }

    /// The inverse of [`Self::mac`].
    #[inline(always)]
    pub const fn of_mac(MacAddress([_, mark, a, b, c, d]): MacAddress) -> Self {
        match mark {
            Self::MARK => Self(u32::from_be_bytes([a, b, c, d])),
            _ => Self::NONE,
        }
    }
}

/// An established connection to a floating IP, of which this node becomes the ingress node.
pub struct Adopted<'a> {
    /// The key of the task's replies.
    pub replies: &'a FlowKey,
    /// The floating IP.
    pub address: &'a Address,
    /// The connection's tag.
    pub tag: Tag,
    /// The service of the published port.
    pub service: u32,
    /// The current second of `CLOCK_MONOTONIC`.
    pub now: u32,
}

impl Adopted<'_> {
    /// The key of the client's packets.
    #[inline(always)]
    pub const fn key(&self) -> FlowKey {
        FlowKey {
            destination: *self.address,
            destination_port: self.tag.port(),
            ..self.replies.reversed(Vni::HOST)
        }
    }

    /// The flow of the client's packets. `is_own_port` is [`Flow::ONE_ADDRESS`].
    #[inline(always)]
    pub fn forward(&self, is_own_port: bool) -> Flow {
        let mut flow = Flow {
            source: self.replies.destination,
            destination: self.replies.source,
            source_port: self.replies.destination_port,
            destination_port: self.replies.source_port,
            vni: self.replies.vni,
            delivery: Delivery::Endpoint as u8,
            origin: Origin::Published as u8,
            flags: if is_own_port { Flow::ONE_ADDRESS } else { 0 },
            ..self.established()
        };
        flow.set_tag(self.tag);
        flow
    }

    /// The flow of the replies, which leave by the device `ifindex`.
    #[inline(always)]
    pub fn reply(&self, ifindex: u32) -> Flow {
        let mut flow = Flow {
            source: *self.address,
            destination: self.replies.destination,
            source_port: self.tag.port(),
            destination_port: self.replies.destination_port,
            delivery: Delivery::Uplink as u8,
            ifindex,
            ..self.established()
        };
        flow.set_tag(self.tag);
        flow
    }

    #[inline(always)]
    fn established(&self) -> Flow {
        Flow {
            phase: Phase::Established as u8,
            service: self.service,
            last_seen: self.now,
            opened: self.now,
            ..Flow::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_survives_the_mac_address_and_untagged_packets_keep_theirs() {
        let tag = Tag::new(255, Be16::new(443));
        assert_eq!(Tag::of_mac(tag.mac()), tag);
        assert_eq!((tag.number(), tag.port().get()), (255, 443));
        assert_eq!(Tag::NONE.mac(), MacAddress::GATEWAY);
        assert_eq!(Tag::of_mac(MacAddress::GATEWAY), Tag::NONE);
    }
}
