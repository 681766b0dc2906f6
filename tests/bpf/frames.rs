//! Builds frames as tasks, hosts and machines outside send them. The crate `etherparse` computes
//! their checksums. So a test that compares a program's output with such a frame also checks the
//! checksums in the output.

pub mod neighbour;

use std::net::{IpAddr, Ipv4Addr};

use etherparse::{Ipv4HeaderSlice, PacketBuilder, PacketBuilderStep};

use crate::world::{CLIENT_MAC, GATEWAY_MAC, NODE, OTHER_NODE};

/// The link-layer addresses of a frame: first the destination, then the source.
#[derive(Clone, Copy)]
pub struct Link(pub [u8; 6], pub [u8; 6]);

/// Link-layer addresses of unicast frames that the client's container sends. All of them go to the
/// gateway's link-layer address, because the container gets this address for every neighbour.
pub const FROM_CLIENT: Link = Link(GATEWAY_MAC, CLIENT_MAC);
/// Link-layer addresses of frames that the programs deliver to the client's container.
pub const TO_CLIENT: Link = Link(CLIENT_MAC, GATEWAY_MAC);
/// Link-layer addresses of the inner frame that a program sends to another host through the tunnel.
pub const TUNNEL: Link = Link(GATEWAY_MAC, GATEWAY_MAC);
/// The same for TCP to a published port at the node's advertised address.
pub const ADVERTISED: Link = Link(GATEWAY_MAC, [2, b'm', 0, 0, 0, 1]);
/// The same for port 8080 of its IPv6 address. All versions must agree on this hash.
pub const MOVABLE: Link = Link(GATEWAY_MAC, [2, b'm', 0, 0, 0xdf, 0x6e]);

/// Link-layer addresses of frames from the other host's network card to the one of this host.
pub const FROM_OTHER_NODE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);

/// The payload of an echo.
const ECHO: &[u8] = b"abcdefgh";

/// An address and a port.
pub type Side<A = Ipv4Addr> = (A, u16);

fn ip<A: Into<IpAddr>>(link: Link, from: A, to: A) -> PacketBuilderStep<etherparse::IpHeaders> {
    let ethernet = PacketBuilder::ethernet2(link.1, link.0);
    match (from.into(), to.into()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ethernet.ipv4(from.octets(), to.octets(), 64),
        (IpAddr::V6(from), IpAddr::V6(to)) => ethernet.ipv6(from.octets(), to.octets(), 64),
        (from, to) => panic!("no packet goes from {from} to {to}"),
    }
}

/// The offset of the transport header in a frame that a function of this module made.
fn transport(frame: &[u8]) -> usize {
    match frame[12..14] {
        [0x08, 0x00] => 34,
        _ => 54,
    }
}

/// The frame with another TTL or hop limit.
pub fn with_hops(mut frame: Vec<u8>, hops: u8) -> Vec<u8> {
    if transport(&frame) == 54 {
        frame[21] = hops;
        return frame;
    }
    frame[22] = hops;
    let header = Ipv4HeaderSlice::from_slice(&frame[14..]).unwrap();
    let checksum = header.to_header().calc_header_checksum();
    frame[24..26].copy_from_slice(&checksum.to_be_bytes());
    frame
}

/// A frame of this module after one hop, as the node is for packets between tasks and the outside.
pub fn hopped(frame: Vec<u8>) -> Vec<u8> {
    with_hops(frame, 63)
}

/// A SYN.
pub fn syn<A: Into<IpAddr>>(link: Link, from: Side<A>, to: Side<A>) -> Vec<u8> {
    let mut frame = Vec::new();
    ip(link, from.0, to.0)
        .tcp(from.1, to.1, 1000, 64240)
        .syn()
        .write(&mut frame, &[])
        .unwrap();
    frame
}

/// The answer to a SYN.
pub fn syn_ack<A: Into<IpAddr>>(link: Link, from: Side<A>, to: Side<A>) -> Vec<u8> {
    let mut frame = Vec::new();
    ip(link, from.0, to.0)
        .tcp(from.1, to.1, 5000, 64240)
        .syn()
        .ack(1001)
        .write(&mut frame, &[])
        .unwrap();
    frame
}

/// A TCP segment with a payload, in an open connection.
pub fn segment<A: Into<IpAddr>>(link: Link, from: Side<A>, to: Side<A>, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    ip(link, from.0, to.0)
        .tcp(from.1, to.1, 1001, 64240)
        .ack(5001)
        .psh()
        .write(&mut frame, payload)
        .unwrap();
    frame
}

/// A FIN: the segment with which one side of a connection says that it sends no more data.
pub fn fin<A: Into<IpAddr>>(link: Link, from: Side<A>, to: Side<A>) -> Vec<u8> {
    let mut frame = Vec::new();
    ip(link, from.0, to.0)
        .tcp(from.1, to.1, 1001, 64240)
        .ack(5001)
        .fin()
        .write(&mut frame, &[])
        .unwrap();
    frame
}

/// A TCP reset with this sequence number. It also has an acknowledgement number if `ack` is `Some`.
pub fn reset<A: Into<IpAddr>>(
    link: Link,
    from: Side<A>,
    to: Side<A>,
    sequence: u32,
    ack: Option<u32>,
) -> Vec<u8> {
    let mut frame = Vec::new();
    let tcp = ip(link, from.0, to.0).tcp(from.1, to.1, sequence, 0).rst();
    let tcp = match ack {
        Some(number) => tcp.ack(number),
        None => tcp,
    };
    tcp.write(&mut frame, &[]).unwrap();
    frame
}

/// A UDP datagram.
pub fn udp<A: Into<IpAddr>>(link: Link, from: Side<A>, to: Side<A>, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    ip(link, from.0, to.0)
        .udp(from.1, to.1)
        .write(&mut frame, payload)
        .unwrap();
    frame
}

/// A UDP datagram without a checksum.
pub fn udp_without_checksum<A: Into<IpAddr>>(
    link: Link,
    from: Side<A>,
    to: Side<A>,
    payload: &[u8],
) -> Vec<u8> {
    let mut frame = udp(link, from, to, payload);
    let at = transport(&frame) + 6;
    frame[at..at + 2].fill(0);
    frame
}

/// Wraps a frame in the tunnel's headers, as the other host does with packets of the network `VNI`.
pub fn wrapped(frame: &[u8]) -> Vec<u8> {
    let carried = [&[8, 0, 0, 0, 0, 0x10, 1, 0], frame].concat();
    let (from, to) = ((OTHER_NODE, 50_000), (NODE, 4789));
    udp_without_checksum(FROM_OTHER_NODE, from, to, &carried)
}

/// An echo request.
pub fn ping<A: Into<IpAddr>>(link: Link, from: A, to: A, id: u16) -> Vec<u8> {
    let mut frame = Vec::new();
    let (from, to) = (from.into(), to.into());
    let ip = ip(link, from, to);
    match from {
        IpAddr::V4(_) => ip.icmpv4_echo_request(id, 1).write(&mut frame, ECHO),
        IpAddr::V6(_) => ip.icmpv6_echo_request(id, 1).write(&mut frame, ECHO),
    }
    .unwrap();
    frame
}

/// An echo reply.
pub fn pong<A: Into<IpAddr>>(link: Link, from: A, to: A, id: u16) -> Vec<u8> {
    let mut frame = Vec::new();
    let (from, to) = (from.into(), to.into());
    let ip = ip(link, from, to);
    match from {
        IpAddr::V4(_) => ip.icmpv4_echo_reply(id, 1).write(&mut frame, ECHO),
        IpAddr::V6(_) => ip.icmpv6_echo_reply(id, 1).write(&mut frame, ECHO),
    }
    .unwrap();
    frame
}

/// The ICMP error "destination unreachable" that the sender of the frame `refused` gets, with this
/// code. It quotes the IP header of `refused` and the next 8 bytes.
pub fn unreachable(link: Link, refused: &[u8], code: u8) -> Vec<u8> {
    let quoted = &refused[14..transport(refused) + 8];
    let (from, to, kind): (IpAddr, IpAddr, u8) = if transport(refused) == 34 {
        let address = |at: usize| -> [u8; 4] { refused[at..at + 4].try_into().unwrap() };
        (address(30).into(), address(26).into(), 3)
    } else {
        let address = |at: usize| -> [u8; 16] { refused[at..at + 16].try_into().unwrap() };
        (address(38).into(), address(22).into(), 1)
    };
    icmp_error(link, from, to, (kind, code, [0; 4]), quoted)
}

/// An ICMP error (ICMPv6 between IPv6 addresses). `kind`, `code` and `rest` fill its header, and
/// `quoted` is the part of a packet that it quotes.
pub fn icmp_error<A: Into<IpAddr>>(
    link: Link,
    from: A,
    to: A,
    (kind, code, rest): (u8, u8, [u8; 4]),
    quoted: &[u8],
) -> Vec<u8> {
    let mut frame = Vec::new();
    let (from, to) = (from.into(), to.into());
    let ip = ip(link, from, to);
    match from {
        IpAddr::V4(_) => ip.icmpv4_raw(kind, code, rest).write(&mut frame, quoted),
        IpAddr::V6(_) => ip.icmpv6_raw(kind, code, rest).write(&mut frame, quoted),
    }
    .unwrap();
    frame
}

/// An ARP message; `operation` is 1 for a request and 2 for a reply.
pub fn arp(
    link: Link,
    operation: u8,
    sender: ([u8; 6], Ipv4Addr),
    target: ([u8; 6], Ipv4Addr),
) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend(link.0);
    frame.extend(link.1);
    frame.extend([0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, operation]);
    frame.extend(sender.0);
    frame.extend(sender.1.octets());
    frame.extend(target.0);
    frame.extend(target.1.octets());
    frame
}
