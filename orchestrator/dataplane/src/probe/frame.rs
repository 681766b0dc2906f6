//! The frames of questions and answers.

use std::io;
use std::net::IpAddr;

use orch_ebpf_common::headers::{self, ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader};
use orch_ebpf_common::{Address, checksum};

use crate::system::ip_header::ip_header;
use crate::system::packets::PacketSocket;

/// The echo port (RFC 862).
const ECHO: u16 = 7;
/// Source port of questions. Nothing else sends from it to an echo port through the tunnel.
pub(crate) const ASKER: u16 = 7007;
const IPV4_HEADER: usize = 20;
const IPV6_HEADER: usize = 40;
const UDP_HEADER: usize = 8;
const NONCE: usize = size_of::<u64>();

/// Distinguishes the questions of one caller from those of others: a random number, and their
/// source port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Nonce(pub u64, pub u16);

/// A frame whose transport checksum a device must still fill in.
#[derive(Debug)]
pub(super) struct Frame {
    /// The whole frame.
    pub bytes: Vec<u8>,
    /// Offset of the UDP header.
    pub transport: usize,
}

/// An answer to one of the caller's questions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// The host that answers.
    pub from: IpAddr,
    /// Bytes of the IP packet.
    pub size: usize,
    /// Whether its checksum or its content is wrong.
    pub damaged: bool,
}

impl Frame {
    /// Hands it to the programs by the host link.
    pub fn send(&self, link: &PacketSocket) -> io::Result<()> {
        link.send(&self.bytes, Some(self.transport))
    }

    /// A question whose IP packet has `size` bytes.
    pub fn question(from: IpAddr, to: IpAddr, size: usize, nonce: Nonce) -> Self {
        let (from, to) = (Address::from(from), Address::from(to));
        let (ether_type, header) = if from.is_v4() {
            (ETHERTYPE_IPV4, IPV4_HEADER)
        } else {
            (ETHERTYPE_IPV6, IPV6_HEADER)
        };
        let payload = size - header - UDP_HEADER;
        let length = (UDP_HEADER + payload) as u16;
        let mut bytes = vec![0; EthernetHeader::LEN - 2];
        bytes.extend(ether_type.to_be_bytes());
        bytes.extend(ip_header(&from, &to, headers::UDP, length));
        let transport = bytes.len();
        let begun = checksum::pseudo_header(&from, &to, headers::UDP, length);
        bytes.extend(nonce.1.to_be_bytes());
        bytes.extend(ECHO.to_be_bytes());
        bytes.extend(length.to_be_bytes());
        // The checksum's beginning, from which a device continues.
        bytes.extend(checksum::fold(begun).to_ne_bytes());
        bytes.extend(nonce.0.to_be_bytes());
        bytes.extend(pattern().take(payload - NONCE));
        Self { bytes, transport }
    }
}

/// Varying bytes, so that lost or exchanged ones are noticed.
fn pattern() -> impl Iterator<Item = u8> {
    (0_u32..).map(|at| (at.wrapping_mul(167) ^ (at >> 8)) as u8)
}

/// Reads a frame as an answer to the caller at `own`; `None` if it is something else.
pub(super) fn answer(
    frame: &[u8],
    own: IpAddr,
    nonce: Nonce,
    has_checksum: bool,
) -> Option<Answer> {
    let packet = frame.get(EthernetHeader::LEN..)?;
    let (from, to, size, header) = match u16::from_be_bytes(frame[12..14].try_into().ok()?) {
        ETHERTYPE_IPV4 => (
            address(packet.get(12..16)?),
            address(packet.get(16..20)?),
            u16::from_be_bytes(packet[2..4].try_into().ok()?).into(),
            IPV4_HEADER,
        ),
        ETHERTYPE_IPV6 => (
            address(packet.get(8..24)?),
            address(packet.get(24..40)?),
            usize::from(u16::from_be_bytes(packet[4..6].try_into().ok()?)) + IPV6_HEADER,
            IPV6_HEADER,
        ),
        _ => return None,
    };
    let datagram = packet.get(header..size)?;
    let (head, payload) = datagram.split_at_checked(UDP_HEADER)?;
    let ports = [ECHO.to_be_bytes(), nonce.1.to_be_bytes()].concat();
    let answers_this_probe =
        to? == own && head[..4] == ports && payload.get(..NONCE)? == nonce.0.to_be_bytes();
    if !answers_this_probe {
        return None;
    }
    let from = from?;
    let is_whole = payload[NONCE..]
        .iter()
        .copied()
        .eq(pattern().take(payload.len() - NONCE));
    let sums_up = !has_checksum || sum(from, own, headers::UDP, datagram) == 0xffff;
    Some(Answer {
        from,
        size,
        damaged: !(is_whole && sums_up),
    })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

/// All ones for a datagram whose checksum is right.
pub(crate) fn sum(from: IpAddr, to: IpAddr, protocol: u8, datagram: &[u8]) -> u16 {
    let length = datagram.len() as u16;
    let begun = checksum::pseudo_header(&from.into(), &to.into(), protocol, length);
    let mut pairs = datagram.chunks(2);
    let sum = pairs.try_fold(begun, |sum, pair| {
        let added = checksum::add_pair(sum, pair[0], *pair.get(1).unwrap_or(&0));
        Some(checksum::fold(added).into())
    });
    sum.map_or(0, checksum::fold)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: Nonce = Nonce(0x0123_4567_89ab_cdef, ASKER);

    fn hosts() -> [(IpAddr, IpAddr); 2] {
        [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2")]
            .map(|(own, other)| (own.parse().unwrap(), other.parse().unwrap()))
    }

    /// The frame that comes back: ends swapped, checksum filled in.
    fn echoed(own: IpAddr, other: IpAddr, size: usize) -> Vec<u8> {
        let Frame {
            mut bytes,
            transport,
        } = Frame::question(own, other, size, NONCE);
        let length = if own.is_ipv4() { 4 } else { 16 };
        let ends = transport - 2 * length;
        bytes[ends..transport].rotate_left(length);
        bytes[transport..transport + 4].rotate_left(2);
        let at = transport + headers::UdpHeader::CHECKSUM;
        bytes[at..at + 2].fill(0);
        let sum = !sum(other, own, headers::UDP, &bytes[transport..]);
        bytes[at..at + 2].copy_from_slice(&sum.to_ne_bytes());
        bytes
    }

    #[test]
    fn probe_answer_is_matched_by_its_addresses_and_its_nonce() {
        for (own, other) in hosts() {
            for size in [100, 1430] {
                let frame = echoed(own, other, size);
                let expected = Answer {
                    from: other,
                    size,
                    damaged: false,
                };
                assert_eq!(answer(&frame, own, NONCE, true), Some(expected));
                assert_eq!(answer(&frame, other, NONCE, true), None);
                assert_eq!(answer(&frame, own, Nonce(1, ASKER), true), None);
                let question = Frame::question(own, other, size, NONCE).bytes;
                assert_eq!(answer(&question, other, NONCE, false), None);
            }
        }
    }

    #[test]
    fn damaged_probe_answers_are_recognised() {
        for (own, other) in hosts() {
            let mut frame = echoed(own, other, 200);
            *frame.last_mut().unwrap() ^= 1;
            assert!(answer(&frame, own, NONCE, false).unwrap().damaged);
            let mut frame = echoed(own, other, 200);
            let checksum = frame.len() - (200 - if own.is_ipv4() { 20 } else { 40 })
                + headers::UdpHeader::CHECKSUM;
            frame[checksum] ^= 1;
            assert!(answer(&frame, own, NONCE, true).unwrap().damaged);
            assert!(!answer(&frame, own, NONCE, false).unwrap().damaged);
        }
    }

    #[test]
    fn incomplete_frames_are_not_accepted_as_probe_answers() {
        for (own, other) in hosts() {
            let frame = echoed(own, other, 100);
            for length in 0..frame.len() {
                assert_eq!(answer(&frame[..length], own, NONCE, true), None, "{length}");
            }
        }
    }
}
