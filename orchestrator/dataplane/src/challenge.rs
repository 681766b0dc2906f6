//! A segment that every TCP connection answers, whatever its numbers are.
//!
//! It is a SYN with an acknowledgement, as a server repeats it when the client's answer to the
//! first one was lost. By RFC 5961 section 4.2, the receiver then sends an ACK with the numbers
//! that it expects (`tcp_send_challenge_ack` in Linux, at most one per connection and half second).
//! Stateful firewalls let this segment pass, but would drop one with wrong numbers.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;
use std::{iter, thread};

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, socket,
};
use orch_ebpf_common::headers::{TCP, TcpHeader};
use orch_ebpf_common::{Address, Be16, Be32, checksum};

use crate::sockets::Connection;
use crate::system::ip_header::ip_header;

/// Segments that are sent before a pause, which makes at most 100,000 per second.
const BURST: usize = 1000;
const REST: Duration = Duration::from_millis(10);

/// Sends such a segment to the local end of each connection, in the name of the other end, from the
/// calling thread's network namespace. Returns the number of segments that could be sent.
pub(crate) fn challenge<'a>(
    connections: impl Iterator<Item = &'a Connection>,
) -> io::Result<usize> {
    let (v4, v6): (Vec<_>, Vec<_>) = connections.partition(|c| c.local.is_ipv4());
    let mut sent = 0;
    for (family, connections) in [(AddressFamily::Inet, v4), (AddressFamily::Inet6, v6)] {
        if connections.is_empty() {
            continue;
        }
        // Packets of this socket begin with their IP headers (raw(7)).
        let (kind, flags) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
        let socket = socket(family, kind, flags, SockProtocol::Raw)?;
        for burst in connections.chunks(BURST) {
            // A firewall may refuse one, or there may be no route to its client any more.
            sent += burst.iter().filter(|c| send(&socket, c).is_ok()).count();
            if burst.len() == BURST {
                thread::sleep(REST);
            }
        }
    }
    Ok(sent)
}

/// Moves the calling thread into a network namespace.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?)
}

fn send(socket: &OwnedFd, connection: &Connection) -> nix::Result<usize> {
    let mut to = connection.local;
    // The kernel would take the port for a protocol.
    to.set_port(0);
    let to = SockaddrStorage::from(to);
    sendto(
        socket.as_raw_fd(),
        &segment(connection),
        &to,
        MsgFlags::empty(),
    )
}

/// The IP packet for the local end.
fn segment(connection: &Connection) -> Vec<u8> {
    let (from, to) = (connection.peer, connection.local);
    let (source, destination) = (Address::from(from.ip()), Address::from(to.ip()));
    let mut tcp = TcpHeader {
        source: Be16::new(from.port()),
        destination: Be16::new(to.port()),
        sequence: Be32::ZERO,
        acknowledgement: Be32::ZERO,
        data_offset: (TcpHeader::LEN as u8 / 4) << 4,
        flags: TcpHeader::SYN | TcpHeader::ACK,
        window: Be16::ZERO,
        checksum: Be16::ZERO,
        urgent: Be16::ZERO,
    };
    let length = TcpHeader::LEN as u16;
    let pseudo_header = checksum::pseudo_header(&source, &destination, TCP, length);
    tcp.checksum = checksum::finish(tcp.sum() + pseudo_header);
    let mut bytes = ip_header(&source, &destination, TCP, length);
    for port in [tcp.source, tcp.destination] {
        bytes.extend(port.bytes());
    }
    // The sequence number and the acknowledgement number.
    bytes.extend(iter::repeat_n(0, 8));
    bytes.extend([tcp.data_offset, tcp.flags]);
    for field in [tcp.window, tcp.checksum, tcp.urgent] {
        bytes.extend(field.bytes());
    }
    bytes
}
