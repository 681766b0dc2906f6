//! `ping`: tests whether a host answers an echo request (RFC 792).

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use orch_ebpf_common::checksum;

use crate::sandbox::Namespace;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// Bytes of an echo message without data.
const HEADER: usize = 8;

/// Whether `target` answers a ping that is sent from a namespace, within `patience`.
///
/// # Errors
///
/// When nothing could be sent, for instance because no route leads there.
pub fn answers_ping(
    namespace: &Namespace,
    target: Ipv4Addr,
    patience: Duration,
) -> io::Result<bool> {
    let open = || {
        let (flags, protocol) = (SockFlag::SOCK_CLOEXEC, SockProtocol::Icmp);
        Ok(socket(AddressFamily::Inet, SockType::Raw, flags, protocol)?)
    };
    // This type is only used for its way to give addresses: the socket itself sends and receives
    // whole messages.
    let socket = UdpSocket::from(namespace.within(open)?);
    let id = std::process::id().to_ne_bytes();
    let request = message(ECHO_REQUEST, [id[0], id[1]]);
    socket.send_to(&request, (target, 0))?;
    let asked = Instant::now();
    let mut buffer = [0; 1500];
    loop {
        let left = patience.saturating_sub(asked.elapsed());
        if left.is_zero() {
            return Ok(false);
        }
        socket.set_read_timeout(Some(left))?;
        match socket.recv_from(&mut buffer) {
            Ok((length, from)) if from.ip() == target && is_reply(&buffer[..length], &request) => {
                return Ok(true);
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

fn message(kind: u8, id: [u8; 2]) -> [u8; HEADER] {
    let mut message = [kind, 0, 0, 0, id[0], id[1], 0, 1];
    let words = message
        .chunks(2)
        .map(|word| u32::from(u16::from_ne_bytes([word[0], word[1]])));
    let sum = !checksum::fold(words.sum());
    message[2..4].copy_from_slice(&sum.to_ne_bytes());
    message
}

/// Whether a packet, with its IP header, answers a request.
fn is_reply(packet: &[u8], request: &[u8; HEADER]) -> bool {
    let header = packet
        .first()
        .map_or(0, |first| usize::from(first & 0xf) * 4);
    packet.get(header..).is_some_and(|reply| {
        reply.first() == Some(&ECHO_REPLY) && reply.get(4..8) == Some(&request[4..])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_reply_is_matched_by_the_numbers_of_its_request() {
        let request = message(ECHO_REQUEST, [7, 9]);
        // The words 0800, 0709 and 0001 sum to 0f0a, whose complement is the checksum.
        assert_eq!(request, [8, 0, 0xf0, 0xf5, 7, 9, 0, 1]);
        let mut packet = vec![0x45; 20];
        packet.extend(message(ECHO_REPLY, [7, 9]));
        assert!(is_reply(&packet, &request));
        packet[24] = 8;
        assert!(!is_reply(&packet, &request));
        for length in [0, 20, 24] {
            assert!(!is_reply(&packet[..length], &request));
        }
    }
}
