//! Containers, processes and neighbours that send to the tunnel's port of a host: none reaches a
//! task that way.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

use orch_dataplane::DropReason;

use crate::cluster::{Cluster, PORT};
use crate::lab::{Container, Host, Lab, Namespace, TWIN_VNI, VXLAN_PORT};
use crate::sockets::patience;

/// What the tunnel carries when a task sends a datagram to another one: a VXLAN header with the
/// tests' network, and a frame.
pub fn carried(from: &Container, to: &Container) -> Vec<u8> {
    let [from, to] = [from.address, to.address].map(|address| match address {
        IpAddr::V4(v4) => v4.octets(),
        IpAddr::V6(_) => unreachable!(),
    });
    let payload = b"forged";
    let datagram = u8::try_from(8 + payload.len()).unwrap();
    let mut ip = vec![0x45, 0, 0, 20 + datagram, 0, 0, 0, 0, 64, 17, 0, 0];
    ip.extend([from, to].concat());
    let words = ip
        .chunks(2)
        .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = words.sum();
    let checksum = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    let port = PORT.to_be_bytes();
    let udp = [port[0], port[1], port[0], port[1], 0, datagram, 0, 0];
    let vxlan = [8, 0, 0, 0, 0, 0x10, 0, 0];
    let ethernet = [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 8, 0];
    [&vxlan[..], &ethernet, &ip, &udp, payload].concat()
}

/// Sends a datagram to a host's tunnel from an ordinary socket.
fn send(from: &Namespace, source: &str, packet: &[u8], to: IpAddr) -> std::io::Result<usize> {
    let socket = from.run(|| UdpSocket::bind((source, 0)))?;
    socket.send_to(packet, (to, VXLAN_PORT))
}

pub fn dropped(host: &Host, reason: DropReason) -> u64 {
    let drops = host.run(|_, plane| plane.as_ref().unwrap().drops().unwrap());
    drops.get(&reason).copied().unwrap_or_default()
}

#[test]
fn tunnel_packets_forged_by_containers_host_processes_or_neighbours_are_dropped() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (here, there) = (one.container(2), two.container(3));
    let twin = one.container_on(TWIN_VNI, 4);
    let bystander = one.bystander();
    add_second_lan(&lab, two);
    one.refresh();
    Cluster::with_tasks(&lab, &[&here, &there, &twin]).apply();
    let task = there.namespace.run(|| UdpSocket::bind(("0.0.0.0", PORT)));
    let task = task.unwrap();
    task.set_read_timeout(Some(patience())).unwrap();
    let forged = carried(&here, &there);

    for container in [&bystander, &twin.namespace, &here.namespace] {
        send(container, "0.0.0.0", &forged, two.address).unwrap();
    }
    assert_eq!(dropped(one, DropReason::NoTunnel), 3);
    let refused = send(&one.namespace, "0.0.0.0", &forged, two.address).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied);
    // A neighbour that has taken the first host's address, on a network that does not lead there.
    let source = one.address.to_string();
    send(&lab.client, &source, &forged, two.address).unwrap();
    assert_eq!(dropped(two, DropReason::WrongDevice), 1);

    let socket = here.namespace.run(|| UdpSocket::bind(("0.0.0.0", PORT)));
    let true_one = socket.unwrap().send_to(b"true", (there.address, PORT));
    true_one.unwrap();
    let mut received = [0; 16];
    let len = task.recv(&mut received).unwrap();
    assert_eq!(&received[..len], b"true");
}

/// Connects the lab's client to a second device of a host, by which it sends to the host's address
/// in the first network, under the address of the first host.
fn add_second_lan(lab: &Lab, host: &Host) {
    let (inner, outer) = (&host.namespace, &lab.client);
    inner.ip(&format!(
        "link add eth1 type veth peer name eth1 netns {}",
        outer.name()
    ));
    // The host has no address there, and still takes what is for another one of its own.
    inner.ip("link set eth1 up");
    outer.ip("link set eth1 up");
    let mac = inner.ip("-br link show dev eth1");
    let mac = mac.split_whitespace().nth(2).unwrap();
    outer.ip(&format!("addr add {}/32 dev eth1", lab.hosts[0].address));
    outer.ip(&format!("route add {}/32 dev eth1", host.address));
    outer.ip(&format!("neigh add {} lladdr {mac} dev eth1", host.address));
    host.refresh();
}
