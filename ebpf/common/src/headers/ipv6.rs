//! The header of IPv6, and its extension headers.

use super::Part;
use crate::address::Address;
use crate::bytes::{Be16, Be32};
use crate::checksum;

/// An IPv6 header (RFC 8200 section 3).
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv6Header {
    /// Version 6, traffic class and flow label.
    pub version_class_label: Be32,
    /// Length in bytes of what follows the header.
    pub payload_len: Be16,
    /// Number of the header or protocol that follows.
    pub next: u8,
    /// Hops left.
    pub hop_limit: u8,
    /// Source address.
    pub source: Address,
    /// Destination address.
    pub destination: Address,
}

impl Ipv6Header {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();
    /// Offset of the next header's number, which the hop limit follows.
    pub const NEXT: usize = core::mem::offset_of!(Self, next);
    /// Offset of the source address.
    pub const SOURCE: usize = core::mem::offset_of!(Self, source);
    /// Offset of the destination address.
    pub const DESTINATION: usize = core::mem::offset_of!(Self, destination);
    /// Hop limit of messages that no router has forwarded (RFC 4861 section 3.1).
    pub const FROM_LINK: u8 = 255;

    /// Number of bits of the flow label, which follows the traffic class.
    const CLASS_SHIFT: u32 = 20;

    /// Length of header and payload. `None` if the header is not IPv6, or if the length exceeds
    /// `available`, the number of bytes from its start to the packet's end.
    #[inline(always)]
    pub const fn total_len(&self, available: u32) -> Option<usize> {
        let total = Self::LEN + self.payload_len.get() as usize;
        if self.version_class_label.get() >> 28 != 6 || total as u32 > available {
            return None;
        }
        Some(total)
    }

    /// The header of a new packet of this host, with `payload` bytes after it.
    #[inline(always)]
    pub const fn new(source: Address, destination: Address, next: u8, payload: u16) -> Self {
        Self {
            version_class_label: Be32::new(6 << 28),
            payload_len: Be16::new(payload),
            next,
            hop_limit: 64,
            source,
            destination,
        }
    }

    /// Sets traffic class and hop limit of a header from [`Self::new`], for example to those of a
    /// packet that is translated.
    #[inline(always)]
    pub const fn passed_on(mut self, traffic_class: u8, hop_limit: u8) -> Self {
        let class = (traffic_class as u32) << Self::CLASS_SHIFT;
        self.version_class_label = Be32::new(self.version_class_label.get() | class);
        self.hop_limit = hop_limit;
        self
    }

    /// One's complement sum of the header.
    #[inline(always)]
    pub const fn sum(&self) -> u32 {
        let sum = checksum::add_word(0, self.version_class_label) + self.payload_len.raw() as u32;
        let sum = checksum::add_pair(sum, self.next, self.hop_limit);
        checksum::add_address(checksum::add_address(sum, &self.source), &self.destination)
    }

    /// The traffic class, which IPv4 calls type of service.
    #[inline(always)]
    pub const fn traffic_class(&self) -> u8 {
        (self.version_class_label.get() >> Self::CLASS_SHIFT) as u8
    }
}

/// The beginning of a hop-by-hop, routing or destination options header (RFC 8200 section 4).
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExtensionHeader {
    /// Number of the header or protocol that follows.
    pub next: u8,
    /// Length of the header in units of 8 bytes, not counting the first unit.
    pub units: u8,
}

impl ExtensionHeader {
    /// Most extension headers that are skipped before the transport header. By RFC 8200 section
    /// 4.1, a packet should have at most five of the kinds that are skipped.
    pub const MAX: usize = 6;

    /// Whether `next` is the number of a hop-by-hop, routing or destination options header.
    #[inline(always)]
    pub const fn is_known(next: u8) -> bool {
        const HOP_BY_HOP: u8 = 0;
        const ROUTING: u8 = 43;
        const DESTINATION_OPTIONS: u8 = 60;
        matches!(next, HOP_BY_HOP | ROUTING | DESTINATION_OPTIONS)
    }

    /// Length of the header in bytes.
    #[inline(always)]
    pub const fn header_len(&self) -> usize {
        (self.units as usize + 1) * 8
    }
}

/// A fragment header (RFC 8200 section 4.5).
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FragmentHeader {
    /// Number of the header or protocol that follows in the whole datagram.
    pub next: u8,
    /// Zero.
    pub reserved: u8,
    /// Offset and flags.
    pub fragment: Be16,
    /// Identification of the datagram's fragments.
    pub id: Be32,
}

impl FragmentHeader {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();
    /// The value of a `next` field that announces a fragment header.
    pub const NUMBER: u8 = 44;

    const MORE_FRAGMENTS: u16 = 1;
    const OFFSET: u16 = 0xfff8;

    /// Which part of a datagram the packet is. A datagram with a single fragment is whole (RFC
    /// 6946).
    #[inline(always)]
    pub const fn part(&self) -> Part {
        let fragment = self.fragment.get();
        Part::new(
            fragment & Self::OFFSET != 0,
            fragment & Self::MORE_FRAGMENTS != 0,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::UDP;

    const HEADER: Ipv6Header = Ipv6Header::new(Address::MESH_V6, Address::TASKS_V6, UDP, 100);

    #[test]
    fn ipv6_header_is_refused_if_its_packet_is_too_short_or_its_version_wrong() {
        assert_eq!(HEADER.total_len(140), Some(140));
        assert_eq!(HEADER.total_len(139), None);
        let other = Ipv6Header {
            version_class_label: Be32::new(4 << 28),
            ..HEADER
        };
        assert_eq!(other.total_len(140), None);
    }

    #[test]
    fn ipv6_header_sum_equals_the_sum_of_its_16_bit_words() {
        // 6000:0000 0064 1140 fd6f:7263:6864::2 and ::3 of the same network.
        let network = 0xfd6f + 0x7263 + 0x6864;
        let sum = 0x6000 + 0x64 + 0x1140 + 2 * network + 2 + 3;
        let folded = ((sum & 0xffff) + (sum >> 16)) as u16;
        assert_eq!(checksum::fold(HEADER.sum()), folded.to_be());
    }

    #[test]
    fn forwarded_ipv6_header_gets_the_given_traffic_class_and_hop_limit() {
        let passed_on = HEADER.passed_on(0xb8, 7);
        assert_eq!(passed_on.version_class_label.get(), 0x6b80_0000);
        assert_eq!((passed_on.traffic_class(), passed_on.hop_limit), (0xb8, 7));
    }

    #[test]
    fn ipv6_extension_header_length_is_counted_in_units_of_eight_bytes() {
        let options = |units| ExtensionHeader { next: UDP, units };
        assert_eq!(options(0).header_len(), 8);
        assert_eq!(options(255).header_len(), 2048);
        assert!(ExtensionHeader::is_known(0) && !ExtensionHeader::is_known(UDP));
    }

    #[test]
    fn ipv6_fragment_is_recognised_as_whole_datagram_first_part_or_later_part() {
        let fragment = |fragment| FragmentHeader {
            next: UDP,
            reserved: 0,
            fragment: Be16::new(fragment),
            id: Be32::new(7),
        };
        assert_eq!(fragment(0).part(), Part::Whole);
        assert_eq!(fragment(1).part(), Part::First);
        assert_eq!(
            (fragment(8).part(), fragment(9).part()),
            (Part::Later, Part::Later)
        );
    }
}
