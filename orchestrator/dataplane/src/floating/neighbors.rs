//! ARP and neighbor discovery messages that the daemon sends: announcements, and probes for a
//! duplicate address (RFC 5227, RFC 4861 section 7.2.6, RFC 4862 section 5.4).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use orch_ebpf_common::headers::{
    ETHERTYPE_ARP, ETHERTYPE_IPV6, EthernetHeader, ICMP_V6, Ipv6Header, NeighbourMessage,
};

use crate::netlink::Group;
use crate::probe::sum;
use crate::system::ip_header::ip_header;
use crate::system::packets::PacketSocket;

type Mac = [u8; 6];

const BROADCAST: Mac = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// ARP operations.
const REQUEST: u8 = 1;
const REPLY: u8 = 2;
/// The flag of an advertisement that replaces a cached address.
const OVERRIDE: u8 = 0x20;
/// Probes for a duplicate, and the time for an answer to each.
const PROBES: u32 = 3;
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// The frames that say that `address` is at `mac`. Some routers heed only gratuitous ARP requests,
/// and others only replies.
pub(super) fn announcements(address: IpAddr, mac: Mac) -> Vec<Vec<u8>> {
    match address {
        IpAddr::V4(v4) => vec![arp(REQUEST, (mac, v4), v4), arp(REPLY, (mac, v4), v4)],
        IpAddr::V6(v6) => {
            let header = [NeighbourMessage::ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
            // The option "target link-layer address", of one unit.
            let message = [&header[..], &v6.octets(), &[2, 1], &mac].concat();
            vec![icmp_v6((mac, v6), ALL_NODES, message)]
        }
    }
}

/// Asks who has an address on a device, and returns the MAC address that answers. Blocks for 0.6 s.
pub(super) fn find_owner(address: IpAddr, device: u32, mac: Mac) -> io::Result<Option<String>> {
    let (ether_type, probe) = match address {
        IpAddr::V4(v4) => (
            ETHERTYPE_ARP,
            arp(REQUEST, (mac, Ipv4Addr::UNSPECIFIED), v4),
        ),
        IpAddr::V6(v6) => {
            let header = [NeighbourMessage::SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
            let message = [&header[..], &v6.octets()].concat();
            let group = Group::soliciting(device, v6).address;
            (
                ETHERTYPE_IPV6,
                icmp_v6((mac, Ipv6Addr::UNSPECIFIED), group, message),
            )
        }
    };
    let socket = PacketSocket::open(device, ether_type)?;
    for _ in 0..PROBES {
        socket.send(&probe, None)?;
        let deadline = Instant::now() + PROBE_TIMEOUT;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let frame = socket.receive(left)?;
            let owner = frame.and_then(|(frame, _)| claimant(&frame, address));
            if let Some(owner) = owner.filter(|owner| *owner != mac) {
                return Ok(Some(owner.map(|byte| format!("{byte:02x}")).join(":")));
            }
        }
    }
    Ok(None)
}

/// The sender of a frame that says that it has `address`.
fn claimant(frame: &[u8], address: IpAddr) -> Option<Mac> {
    let packet = frame.get(EthernetHeader::LEN..)?;
    let is_claim = match address {
        IpAddr::V4(v4) => packet.get(14..18)? == v4.octets(),
        IpAddr::V6(v6) => {
            let message = packet.get(Ipv6Header::LEN..)?;
            packet[6] == ICMP_V6
                && *message.first()? == NeighbourMessage::ADVERTISEMENT
                && message.get(8..24)? == v6.octets()
        }
    };
    frame[6..12].try_into().ok().filter(|_| is_claim)
}

fn arp(operation: u8, (mac, sender): (Mac, Ipv4Addr), target: Ipv4Addr) -> Vec<u8> {
    // Ethernet, IPv4, and the lengths of their addresses.
    let header = [0, 1, 8, 0, 6, 4, 0, operation];
    // Linux takes a reply as gratuitous only if both MAC addresses are the same.
    let target_mac = if operation == REPLY { mac } else { [0; 6] };
    let (ether_type, sender) = (ETHERTYPE_ARP.to_be_bytes(), sender.octets());
    let parts: [&[u8]; 8] = [
        &BROADCAST,
        &mac,
        &ether_type,
        &header,
        &mac,
        &sender,
        &target_mac,
        &target.octets(),
    ];
    parts.concat()
}

fn icmp_v6((mac, from): (Mac, Ipv6Addr), group: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    const HOP_LIMIT: usize = 7;
    let (source, destination) = (IpAddr::from(from), IpAddr::from(group));
    let checksum = !sum(source, destination, ICMP_V6, &message);
    message[2..4].copy_from_slice(&checksum.to_ne_bytes());
    let length = message.len() as u16;
    let mut header = ip_header(&source.into(), &destination.into(), ICMP_V6, length);
    header[HOP_LIMIT] = Ipv6Header::FROM_LINK;
    // RFC 2464 section 7.
    let to = [&[0x33, 0x33], &group.octets()[12..]].concat();
    [
        &to[..],
        &mac,
        &ETHERTYPE_IPV6.to_be_bytes(),
        &header,
        &message,
    ]
    .concat()
}
