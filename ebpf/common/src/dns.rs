//! The part of DNS that is answered in the kernel (RFC 1035): queries with one question of class
//! IN.

use crate::address::Address;
use crate::bytes::{Be16, Be32};
use crate::names::NAME_BYTES;

/// The port of DNS.
pub const PORT: Be16 = Be16::new(53);
/// The port of a gateway to which the socket hooks redirect a container's queries to
/// [`Address::ENGINE_RESOLVER`].
///
/// It separates them from queries that the engine's resolver itself sends to a gateway. If the
/// cluster does not know a redirected name, the query is forwarded to the engine's resolver. The
/// resolver's own queries must not be forwarded back to it.
pub const LED_PORT: Be16 = Be16::new(1053);
/// The TCP port of a gateway at which the daemon answers ACME challenges for the HTTP proxy. It
/// listens beside the name server.
pub const CHALLENGE_PORT: Be16 = Be16::new(1054);
/// Mark (`SO_MARK`) of sockets that must reach the engine's resolver itself.
pub const RESOLVER_MARK: u32 = 0x6f72_6368;
/// Longest UDP message in bytes that every client accepts (RFC 1035 section 4.2.1).
pub const MESSAGE_MAX: usize = 512;

impl Address {
    /// The address of the engine's own resolver in each container.
    pub const ENGINE_RESOLVER: Self = Self::from_v4(Be32::new(0x7f00_000b));
}

/// The header of a DNS message.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DnsHeader {
    /// Identifier that the client has chosen.
    pub id: Be16,
    /// Query or response, operation, flags, response code.
    pub flags: Be16,
    /// Number of questions.
    pub questions: Be16,
    /// Number of answers.
    pub answers: Be16,
    /// Number of authority records.
    pub authorities: Be16,
    /// Number of additional records.
    pub additionals: Be16,
}

impl DnsHeader {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();

    const RESPONSE: u16 = 0x8000;
    const OPERATION: u16 = 0x7800;
    const AUTHORITATIVE: u16 = 0x0400;
    const TRUNCATED: u16 = 0x0200;
    const RECURSION_DESIRED: u16 = 0x0100;
    const RECURSION_AVAILABLE: u16 = 0x0080;

    /// Whether the message is a plain query with one question. An EDNS record after it is allowed.
    #[inline(always)]
    pub const fn is_single_query(&self) -> bool {
        self.flags.get() & (Self::RESPONSE | Self::OPERATION | Self::TRUNCATED) == 0
            && self.questions.get() == 1
            && self.answers.get() == 0
            && self.authorities.get() == 0
            && self.additionals.get() <= 1
    }

    /// The header of an authoritative response without error. `answers` is the number of its
    /// records; `truncated` says that there are more.
    #[inline(always)]
    pub const fn answer(&self, answers: u16, truncated: bool) -> Self {
        let truncated = if truncated { Self::TRUNCATED } else { 0 };
        Self {
            id: self.id,
            flags: Be16::new(
                Self::RESPONSE
                    | Self::AUTHORITATIVE
                    | Self::RECURSION_AVAILABLE
                    | truncated
                    | (self.flags.get() & Self::RECURSION_DESIRED),
            ),
            questions: Be16::new(1),
            answers: Be16::new(answers),
            authorities: Be16::ZERO,
            additionals: Be16::ZERO,
        }
    }

    /// One's complement sum of the header.
    #[inline(always)]
    pub const fn sum(&self) -> u32 {
        self.id.raw() as u32
            + self.flags.raw() as u32
            + self.questions.raw() as u32
            + self.answers.raw() as u32
            + self.authorities.raw() as u32
            + self.additionals.raw() as u32
    }
}

/// The fields after the name of a question.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuestionTail {
    /// Type of the record.
    pub kind: Be16,
    /// Class of the record.
    pub class: Be16,
}

impl QuestionTail {
    /// Length in bytes.
    pub const LEN: usize = size_of::<Self>();
    /// Record type: an IPv4 address.
    pub const A: Be16 = Be16::new(1);
    /// Record type: the name of an address.
    pub const PTR: Be16 = Be16::new(12);
    /// Record type: a mail exchanger.
    pub const MX: Be16 = Be16::new(15);
    /// Record type: an IPv6 address.
    pub const AAAA: Be16 = Be16::new(28);
    /// Record class: the Internet.
    pub const IN: Be16 = Be16::new(1);

    /// Whether the question is for IPv4 addresses (`true`) or IPv6 addresses (`false`); `None` for
    /// anything else.
    #[inline(always)]
    pub fn asks_v4(&self) -> Option<bool> {
        match (self.class, self.kind) {
            (Self::IN, Self::A) => Some(true),
            (Self::IN, Self::AAAA) => Some(false),
            _ => None,
        }
    }
}

/// An address record for the name in the question. It has a head, which is the same for all records
/// of a family, and the address.
pub struct AddressRecord;

impl AddressRecord {
    /// Length of the head in bytes.
    pub const HEAD: usize = 12;
    /// Length of a record with an IPv4 address, in bytes.
    pub const LEN_V4: usize = Self::HEAD + 4;
    /// Length of a record with an IPv6 address, in bytes.
    pub const LEN_V6: usize = Self::HEAD + 16;
    /// Seconds for which clients may cache an address. Short, because tasks come and go.
    pub const TTL: u8 = 5;

    /// The head: a pointer to the name in the question, type, class, TTL, and length of the
    /// address.
    #[inline(always)]
    pub const fn head(is_v4: bool) -> [u8; Self::HEAD] {
        let (kind, len) = if is_v4 {
            (QuestionTail::A, 4)
        } else {
            (QuestionTail::AAAA, 16)
        };
        let (kind, class) = (kind.bytes(), QuestionTail::IN.bytes());
        let name = DnsHeader::LEN as u8;
        let ttl = Self::TTL;
        [
            0xc0, name, kind[0], kind[1], class[0], class[1], 0, 0, 0, ttl, 0, len,
        ]
    }

    /// Number of address records that fit into a response of `MESSAGE_MAX` bytes. `question_len` is
    /// the length of the question, with its type and class.
    #[inline(always)]
    pub const fn fit(is_v4: bool, question_len: usize) -> usize {
        let room = MESSAGE_MAX
            .saturating_sub(DnsHeader::LEN)
            .saturating_sub(question_len);
        if is_v4 {
            room / Self::LEN_V4
        } else {
            room / Self::LEN_V6
        }
    }
}

/// A record with the name of an address.
pub struct NameRecord;

impl NameRecord {
    /// Length of the part before the name, in bytes.
    pub const HEAD: usize = AddressRecord::HEAD;

    /// The part before a name of `len` bytes. It has the same form as the head of an address
    /// record.
    #[inline(always)]
    pub const fn head(len: u8) -> [u8; Self::HEAD] {
        let mut head = AddressRecord::head(true);
        head[3] = QuestionTail::PTR.bytes()[1];
        head[Self::HEAD - 1] = len;
        head
    }
}

/// Length of the name at the start of `wire`, including its closing zero. `None` if it does not end
/// within [`NAME_BYTES`], if it is the root, or if it is compressed, which names in questions never
/// are.
#[inline(always)]
pub fn name_len(wire: &[u8; NAME_BYTES]) -> Option<usize> {
    let mut at = 0;
    // Each label has at least two bytes.
    for _ in 0..NAME_BYTES / 2 {
        let label = *wire.get(at)? as usize;
        if label == 0 {
            return if at == 0 { None } else { Some(at + 1) };
        }
        if label > 63 {
            return None;
        }
        at += label + 1;
    }
    None
}

/// Converts a name to lower case.
///
/// Length bytes are at most 63, so none of them looks like an upper-case letter.
#[inline(always)]
pub const fn lower_case(name: &mut [u8; NAME_BYTES]) {
    name.make_ascii_lowercase();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NameKey, Vni};

    fn wire(bytes: &[u8]) -> [u8; NAME_BYTES] {
        let mut wire = [0xee; NAME_BYTES];
        wire[..bytes.len()].copy_from_slice(bytes);
        wire
    }

    #[test]
    fn dns_name_length_includes_the_closing_zero_byte() {
        assert_eq!(name_len(&wire(b"\x06redis2\0\0\x01")), Some(8));
        assert_eq!(name_len(&wire(b"\x05tasks\x06redis2\0")), Some(14));
    }

    #[test]
    fn dns_name_is_not_parsed_if_it_is_the_root_or_compressed_or_unterminated() {
        assert_eq!(name_len(&wire(b"\0")), None, "the root");
        assert_eq!(name_len(&wire(b"\x01a\xc0\x0c")), None, "compressed");
        assert_eq!(name_len(&[1; NAME_BYTES]), None, "no end");
        assert_eq!(name_len(&[63; NAME_BYTES]), None, "no end");
    }

    #[test]
    fn lower_cased_name_of_a_dns_question_equals_the_map_key_of_that_name() {
        let mut name = [0; NAME_BYTES];
        name[..14].copy_from_slice(b"\x05TASKS\x06Redis2\0");
        assert_eq!(name_len(&name), Some(14));
        lower_case(&mut name);
        assert_eq!(NameKey::new(Vni::HOST, "tasks.redis2").unwrap().name, name);
    }

    #[test]
    fn limit_of_address_records_in_a_dns_answer_is_the_most_that_fit_into_512_bytes() {
        for question_len in 3 + QuestionTail::LEN..=NAME_BYTES + QuestionTail::LEN {
            let used = DnsHeader::LEN + question_len;
            let v4 = AddressRecord::fit(true, question_len);
            assert!((512 - 15..=512).contains(&(used + v4 * AddressRecord::LEN_V4)));
            let v6 = AddressRecord::fit(false, question_len);
            assert!((512 - 27..=512).contains(&(used + v6 * AddressRecord::LEN_V6)));
        }
    }

    #[test]
    fn dns_header_with_one_standard_query_is_recognised_and_turned_into_an_answer() {
        let query = DnsHeader {
            id: Be16::new(7),
            flags: Be16::new(0x0120),
            questions: Be16::new(1),
            answers: Be16::ZERO,
            authorities: Be16::ZERO,
            additionals: Be16::new(1),
        };
        assert!(query.is_single_query());
        assert!(
            !DnsHeader {
                flags: Be16::new(0x8100),
                ..query
            }
            .is_single_query()
        );
        assert!(
            !DnsHeader {
                flags: Be16::new(0x2800),
                ..query
            }
            .is_single_query()
        );
        assert!(
            !DnsHeader {
                questions: Be16::new(2),
                ..query
            }
            .is_single_query()
        );
        let answer = query.answer(3, false);
        assert_eq!(
            (answer.flags.get(), answer.answers.get(), answer.id),
            (0x8580, 3, query.id)
        );
        assert_eq!(query.answer(3, true).flags.get(), 0x8780);
    }
}
