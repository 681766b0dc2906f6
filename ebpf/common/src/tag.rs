//! What tunnel packets say about the address that their client has used.

use crate::address::{Address, MacAddress};
use crate::bytes::Be16;

/// The floating IP and the published port that a client has addressed.
///
/// Tunnel packets of both directions carry it as their inner source MAC address, which has no other
/// use. So any node can take the place of the ingress node.
///
/// For other addresses, it is only a hint that tells them apart. An ingress node adds that to a TCP
/// client's first segment in each clock tick. Nodes up to 0.4.0 read it as [`Self::NONE`].
#[repr(transparent)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tag(pub u32);

impl Tag {
    /// For all other packets.
    pub const NONE: Self = Self(0);
    /// The hint for the ingress node's own address. Connections to that address never move.
    pub const NODE: Self = Self(1);
    /// The lowest hint for any other address. Such an address may move between nodes.
    pub const MOVABLE: Self = Self(2);
    /// The second byte of the MAC address, in which it differs from [`MacAddress::GATEWAY`].
    const MARK: u8 = b'f';
    const HINT_MARK: u8 = b'm';

    /// The tag for a port of the floating IP with this number.
    #[inline(always)]
    pub const fn new(number: u32, port: Be16) -> Self {
        Self(number << 16 | port.get() as u32)
    }

    /// The hint for an address that may move: a hash that must be the same in all versions.
    #[inline(always)]
    pub fn movable(address: &Address, port: Be16) -> Self {
        // The multiplier of Fibonacci hashing, which spreads neighboring addresses.
        const GOLDEN_RATIO: u32 = 0x9e37_79b9;
        let [a, b, c, d] = address.words();
        let folded = a.get() ^ b.get() ^ c.get() ^ d.get();
        let hash = (folded.wrapping_mul(GOLDEN_RATIO) >> 16) ^ u32::from(port.get());
        Self(hash.max(Self::MOVABLE.0))
    }

    /// Whether the address may move between nodes.
    #[inline(always)]
    pub const fn is_movable(self) -> bool {
        self.0 >= Self::MOVABLE.0
    }

    /// Whether both may stand for one address: they are equal, or one of them says nothing.
    #[inline(always)]
    pub fn may_match(self, other: Self) -> bool {
        self == other || self == Self::NONE || other == Self::NONE
    }

    /// Whether both may stand for one address although they come from different ingress nodes.
    #[inline(always)]
    pub fn may_match_across_nodes(self, other: Self) -> bool {
        self != Self::NODE && other != Self::NODE && self.may_match(other)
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
            _ if self.is_some() => MacAddress([0x02, Self::MARK, a, b, c, d]),
            _ => MacAddress([0x02, Self::HINT_MARK, a, b, c, d]),
        }
    }

    /// The inverse of [`Self::mac`].
    #[inline(always)]
    pub const fn of_mac(MacAddress([_, mark, a, b, c, d]): MacAddress) -> Self {
        match mark {
            Self::MARK | Self::HINT_MARK => Self(u32::from_be_bytes([a, b, c, d])),
            _ => Self::NONE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_for_a_movable_address_is_never_taken_for_another_kind_of_tag() {
        for port in 0..=u16::MAX {
            let hint = Tag::movable(&Address::MESH, Be16::new(port));
            assert!(hint.is_movable() && !hint.is_some(), "{port}");
            assert!(!hint.may_match(Tag::NODE) && hint.may_match(Tag::NONE));
            assert_eq!(Tag::of_mac(hint.mac()), hint);
        }
    }

    #[test]
    fn tag_survives_the_mac_address_and_untagged_packets_keep_theirs() {
        let tag = Tag::new(255, Be16::new(443));
        assert_eq!(Tag::of_mac(tag.mac()), tag);
        assert_eq!((tag.number(), tag.port().get()), (255, 443));
        assert_eq!(Tag::of_mac(Tag::NODE.mac()), Tag::NODE);
        assert_eq!(Tag::NONE.mac(), MacAddress::GATEWAY);
        assert_eq!(Tag::of_mac(MacAddress::GATEWAY), Tag::NONE);
    }
}
