//! What tunnel packets say about the floating IP of their connection.

use crate::address::MacAddress;
use crate::bytes::Be16;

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
    /// Says only that the client has used an address that may move: not the ingress node's own. No
    /// flow keeps it, and nodes up to 0.4.0 read it as [`Self::NONE`].
    pub const MOVABLE: Self = Self(1);
    /// The second byte of the MAC address, in which it differs from [`MacAddress::GATEWAY`].
    const MARK: u8 = b'f';
    const MOVABLE_MARK: u8 = b'm';

    /// The tag for a port of the floating IP with this number.
    #[inline(always)]
    pub const fn new(number: u32, port: Be16) -> Self {
        Self(number << 16 | port.get() as u32)
    }

    /// Whether it names a floating IP.
    #[inline(always)]
    pub const fn is_some(self) -> bool {
        self.number() != 0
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
        match self {
            Self::NONE => MacAddress::GATEWAY,
            Self::MOVABLE => MacAddress([0x02, Self::MOVABLE_MARK, a, b, c, d]),
            _ => MacAddress([0x02, Self::MARK, a, b, c, d]),
        }
    }

    /// The inverse of [`Self::mac`].
    #[inline(always)]
    pub const fn of_mac(MacAddress([_, mark, a, b, c, d]): MacAddress) -> Self {
        match mark {
            Self::MARK => Self(u32::from_be_bytes([a, b, c, d])),
            Self::MOVABLE_MARK => Self::MOVABLE,
            _ => Self::NONE,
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
        assert_eq!(Tag::of_mac(Tag::MOVABLE.mac()), Tag::MOVABLE);
        assert_eq!(Tag::NONE.mac(), MacAddress::GATEWAY);
        assert_eq!(Tag::of_mac(MacAddress::GATEWAY), Tag::NONE);
    }
}
