//! The header of IPv4.

use super::Part;
use crate::bytes::{Be16, Be32};
use crate::checksum;

/// An IPv4 header without its options (RFC 791).
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv4Header {
    /// Version 4 and the header's length in words.
    pub version_ihl: u8,
    /// Type of service.
    pub tos: u8,
    /// Length of header and payload in bytes.
    pub total_len: Be16,
    /// Identification of the datagram's fragments.
    pub id: Be16,
    /// Flags and fragment offset.
    pub fragment: Be16,
    /// Hops left.
    pub ttl: u8,
    /// Number of the protocol that follows.
    pub protocol: u8,
    /// Checksum of the header.
    pub checksum: Be16,
    /// Source address.
    pub source: Be32,
    /// Destination address.
    pub destination: Be32,
}

impl Ipv4Header {
    /// Length in bytes without options.
    pub const LEN: usize = size_of::<Self>();
    /// Offset of the type of service.
    pub const TOS: usize = core::mem::offset_of!(Self, tos);
    /// Offset of the TTL, which the protocol and the checksum follow.
    pub const TTL: usize = core::mem::offset_of!(Self, ttl);
    /// Offset of the checksum.
    pub const CHECKSUM: usize = core::mem::offset_of!(Self, checksum);
    /// Offset of the source address.
    pub const SOURCE: usize = core::mem::offset_of!(Self, source);
    /// Offset of the destination address.
    pub const DESTINATION: usize = core::mem::offset_of!(Self, destination);

    const MORE_FRAGMENTS: u16 = 0x2000;
    const DONT_FRAGMENT: u16 = 0x4000;
    const OFFSET: u16 = 0x1fff;

    /// Length of the header with its options, 20 to 60 bytes. `None` if a length in the header is
    /// impossible, or exceeds `available`, the number of bytes from its start to the packet's end.
    #[inline(always)]
    pub const fn header_len(&self, available: u32) -> Option<usize> {
        let len = (self.version_ihl & 0x0f) as usize * 4;
        let total = self.total_len.get() as usize;
        if self.version_ihl >> 4 != 4 || len < Self::LEN || total < len || total as u32 > available
        {
            return None;
        }
        Some(len)
    }

    /// Which part of a datagram the packet is.
    #[inline(always)]
    pub const fn part(&self) -> Part {
        let fragment = self.fragment.get();
        Part::new(
            fragment & Self::OFFSET != 0,
            fragment & Self::MORE_FRAGMENTS != 0,
        )
    }

    /// Whether routers may fragment the packet.
    #[inline(always)]
    pub const fn may_be_cut(&self) -> bool {
        self.fragment.get() & Self::DONT_FRAGMENT == 0
    }

    /// The header of a new packet of this host, with `payload` bytes after it.
    #[inline(always)]
    pub fn new(source: Be32, destination: Be32, protocol: u8, payload: u16) -> Self {
        let mut header = Self {
            version_ihl: 0x45,
            tos: 0,
            total_len: Be16::new(Self::LEN as u16 + payload),
            id: Be16::ZERO,
            fragment: Be16::new(Self::DONT_FRAGMENT),
            ttl: 64,
            protocol,
            checksum: Be16::ZERO,
            source,
            destination,
        };
        header.checksum = checksum::finish(header.sum());
        header
    }

    /// Sets type of service and hop limit, for example to those of a packet that is translated.
    #[inline(always)]
    pub fn passed_on(mut self, tos: u8, ttl: u8) -> Self {
        self.tos = tos;
        self.ttl = ttl;
        self.checksum = Be16::ZERO;
        self.checksum = checksum::finish(self.sum());
        self
    }

    /// The two words at [`Self::TTL`] after a router has lowered the TTL, which must not be 0.
    #[inline(always)]
    pub const fn after_hop([word, sum]: [Be16; 2]) -> [Be16; 2] {
        let lowered = Be16::new(word.get().wrapping_sub(1 << 8));
        [lowered, checksum::replace(sum, word, lowered)]
    }

    /// The headers of the two fragments that result when the packet is cut after `bytes` of its
    /// payload, a multiple of 8. The packet may be a fragment itself.
    #[inline(always)]
    pub fn cut_after(self, bytes: u16) -> [Self; 2] {
        let (mut first, mut rest) = (self, self);
        first.total_len = Be16::new(Self::LEN as u16 + bytes);
        first.fragment = Be16::new(self.fragment.get() | Self::MORE_FRAGMENTS);
        rest.total_len = Be16::new(self.total_len.get().wrapping_sub(bytes));
        rest.fragment = Be16::new(self.fragment.get().wrapping_add(bytes / 8));
        [first, rest].map(|header| header.passed_on(self.tos, self.ttl))
    }

    /// One's complement sum of the header without options, checksum included.
    #[inline(always)]
    pub fn sum(&self) -> u32 {
        checksum::add_pair(0, self.version_ihl, self.tos)
            + self.total_len.raw() as u32
            + self.id.raw() as u32
            + self.fragment.raw() as u32
            + checksum::add_pair(0, self.ttl, self.protocol)
            + self.checksum.raw() as u32
            + checksum::add_word(0, self.source)
            + checksum::add_word(0, self.destination)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::{ICMP, UDP};

    const HEADER: Ipv4Header = Ipv4Header {
        version_ihl: 0x45,
        tos: 0,
        total_len: Be16::new(0x73),
        id: Be16::ZERO,
        fragment: Be16::new(0x4000),
        ttl: 64,
        protocol: UDP,
        checksum: Be16::new(0xb861),
        source: Be32::from_bytes([192, 168, 0, 1]),
        destination: Be32::from_bytes([192, 168, 0, 199]),
    };

    #[test]
    fn ipv4_header_has_a_valid_checksum_when_built_and_after_tos_and_ttl_are_set() {
        assert_eq!(checksum::finish(HEADER.sum()), Be16::ZERO);
        let made = Ipv4Header::new(HEADER.source, HEADER.destination, ICMP, 8);
        assert_eq!(checksum::finish(made.sum()), Be16::ZERO);
        let passed_on = made.passed_on(0xb8, 7);
        assert_eq!((passed_on.tos, passed_on.ttl), (0xb8, 7));
        assert_eq!(checksum::finish(passed_on.sum()), Be16::ZERO);
    }

    #[test]
    fn ipv4_header_after_a_hop_equals_one_that_is_built_with_the_lower_ttl() {
        let words = |it: Ipv4Header| [Be16::from_bytes([it.ttl, it.protocol]), it.checksum];
        for id in 0..=u16::MAX {
            let id = Be16::new(id);
            let [before, after] = [64, 63].map(|ttl| Ipv4Header { id, ..HEADER }.passed_on(0, ttl));
            assert_eq!(Ipv4Header::after_hop(words(before)), words(after));
        }
    }

    #[test]
    fn ipv4_packet_or_fragment_is_split_into_fragments_with_consecutive_offsets() {
        let whole = Ipv4Header {
            total_len: Be16::new(20 + 3000),
            fragment: Be16::ZERO,
            ..HEADER
        };
        let [first, rest] = whole.cut_after(1280);
        let [second, last] = rest.cut_after(1280);
        for (fragment, payload, field) in [
            (first, 1280, 0x2000),
            (second, 1280, 0x2000 | 160),
            (last, 440, 320),
        ] {
            assert_eq!(fragment.total_len.get(), 20 + payload);
            assert_eq!(fragment.fragment.get(), field);
            assert_eq!(checksum::finish(fragment.sum()), Be16::ZERO);
        }
        // If a first fragment is cut again, its last piece keeps the flag "more fragments".
        let [_, rest] = first.cut_after(640);
        assert_eq!(rest.fragment.get(), 0x2000 | 80);
    }

    #[test]
    fn ipv4_header_with_contradicting_lengths_is_refused() {
        assert_eq!(HEADER.header_len(0x73), Some(20));
        assert_eq!(
            HEADER.header_len(0x72),
            None,
            "the packet ends before the datagram"
        );
        assert_eq!(
            Ipv4Header {
                version_ihl: 0x44,
                ..HEADER
            }
            .header_len(200),
            None
        );
        assert_eq!(
            Ipv4Header {
                version_ihl: 0x65,
                ..HEADER
            }
            .header_len(200),
            None
        );
        let short = Ipv4Header {
            version_ihl: 0x4f,
            total_len: Be16::new(40),
            ..HEADER
        };
        assert_eq!(
            short.header_len(200),
            None,
            "the header is longer than the datagram"
        );
        let options = Ipv4Header {
            version_ihl: 0x46,
            ..HEADER
        };
        assert_eq!(options.header_len(200), Some(24));
    }

    #[test]
    fn first_and_later_ipv4_fragments_are_distinguished() {
        let with = |fragment| Ipv4Header {
            fragment: Be16::new(fragment),
            ..HEADER
        };
        assert_eq!(HEADER.part(), Part::Whole);
        assert_eq!(with(0x2000).part(), Part::First);
        assert_eq!(with(0x2001).part(), Part::Later);
        assert_eq!(with(0x0001).part(), Part::Later);
        assert!(with(0x2000).may_be_cut() && !HEADER.may_be_cut());
    }
}
