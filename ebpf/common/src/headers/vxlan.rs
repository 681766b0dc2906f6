//! The headers of tunnel packets.

use super::{EthernetHeader, Ipv4Header, UdpHeader};
use crate::address::Vni;
use crate::bytes::{Be16, Be32};

/// A VXLAN header (RFC 7348 section 5).
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VxlanHeader {
    flags: Be32,
    /// The network's number in the upper three bytes; the last byte is zero.
    network: Be32,
}

impl VxlanHeader {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();

    /// Flag: the network's number is valid.
    const HAS_NETWORK: u32 = 1 << 27;
    /// Flag: the lower half of the flags is a group policy.
    const HAS_POLICY: u32 = 1 << 31;

    /// The header for a packet of this network. If `port` is not zero, it is a published port,
    /// which takes the place of the group policy (draft-smith-vxlan-group-policy).
    #[inline(always)]
    pub const fn naming(vni: Vni, port: Be16) -> Self {
        let policy = match port.get() {
            0 => 0,
            port => Self::HAS_POLICY | port as u32,
        };
        Self {
            flags: Be32::new(Self::HAS_NETWORK | policy),
            network: Be32::new(vni.get() << 8),
        }
    }

    /// The network. `None` if the header lacks the flag `HAS_NETWORK`, or has flags that only the
    /// VXLAN device understands.
    #[inline(always)]
    pub const fn vni(&self) -> Option<Vni> {
        const KNOWN: u32 = VxlanHeader::HAS_POLICY | 0xffff;
        match self.flags.get() & !KNOWN {
            Self::HAS_NETWORK => Some(Vni::new(self.network.get() >> 8)),
            _ => None,
        }
    }

    /// The published port that [`Self::naming`] has put into the header, or zero.
    #[inline(always)]
    pub const fn published_port(&self) -> Be16 {
        Be16::new(self.flags.get() as u16)
    }
}

/// All headers between the outer Ethernet header of a tunnel packet over IPv4 and the inner packet.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
pub struct TunnelHeaders {
    /// Header of the packet between the hosts.
    pub ip: Ipv4Header,
    /// Header with the tunnel's port.
    pub udp: UdpHeader,
    /// Header with the network's number.
    pub vxlan: VxlanHeader,
    /// The inner Ethernet header.
    pub carried: EthernetHeader,
}

impl TunnelHeaders {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vxlan_header_carries_the_network_number_and_optionally_a_published_port() {
        let header = VxlanHeader::naming(Vni::new(0x1234), Be16::ZERO);
        assert_eq!(header.flags, Be32::from_bytes([8, 0, 0, 0]));
        assert_eq!(header.network, Be32::from_bytes([0, 0x12, 0x34, 0]));
        let naming = VxlanHeader::naming(Vni::new(0x1234), Be16::new(8080));
        assert_eq!(naming.flags, Be32::from_bytes([0x88, 0, 0x1f, 0x90]));
        assert_eq!(naming.published_port(), Be16::new(8080));
        for header in [header, naming] {
            assert_eq!(header.vni(), Some(Vni::new(0x1234)));
        }
    }
}
