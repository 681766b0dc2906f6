//! Hosts with several uplinks, and uplinks of every kind.

use std::fs;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use orch_core::networking::network::Protocol;

use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::lab::{Host, Lab, Namespace, underlay, underlay_v6};
use crate::sockets::{Server, connect, greeting, patience, talk};
use crate::tunnel::wire::{Cable, Header, Wire};

/// A machine on the Internet.
const FAR: &str = "203.0.113.9";
/// The same for IPv6.
const FAR_V6: &str = "2001:db8:ff::9";

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Gives a host a second device, which leads to the Internet: to the lab's client, under separate
/// addresses. The first device stays with the other hosts.
pub fn add_public_uplink(lab: &Lab, host: &Host) {
    let (inner, outer) = (&host.namespace, &lab.client);
    inner.ip(&format!(
        "link add eth1 type veth peer name eth1 netns {}",
        outer.name()
    ));
    for (namespace, last) in [(inner, 1), (outer, 2)] {
        namespace.ip(&format!("addr add 198.51.100.{last}/24 dev eth1"));
        namespace.ip(&format!("addr add 2001:db8:1::{last}/64 dev eth1 nodad"));
        namespace.ip("link set eth1 up");
    }
    outer.ip(&format!("addr add {FAR}/32 dev lo"));
    outer.ip(&format!("addr add {FAR_V6}/128 dev lo"));
    inner.ip("route add default via 198.51.100.2");
    inner.ip("route add default via 2001:db8:1::2");
    host.refresh();
}

/// The client address that a server outside sees when a connection comes from `namespace`.
fn seen_by(namespace: &Namespace, server: IpAddr) -> String {
    let greeting = greeting(&connect(namespace, server, PORT).unwrap());
    greeting.strip_prefix("outside ").unwrap().to_owned()
}

#[test]
fn packets_leave_with_the_address_of_the_device_that_the_route_selects() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    add_public_uplink(&lab, host);
    let _server = Server::start(&lab.client, "outside", PORT);
    for (server, source) in [
        (address(FAR), address("198.51.100.1")),
        (address(FAR_V6), address("2001:db8:1::1")),
        (underlay(100), underlay(1)),
        (underlay_v6(100), underlay_v6(1)),
    ] {
        assert_eq!(seen_by(&task.namespace, server), source.to_string());
        let ping = task.namespace.ping(&format!("-c 1 -W 2 {server}"));
        assert!(ping.answered, "{ping:?}");
    }

    // The source address in a route takes precedence, and may be on another device.
    host.namespace.ip("addr add 198.51.100.77/32 dev lo");
    host.refresh();
    let route = "route replace 203.0.113.9 via 198.51.100.2 src 198.51.100.77";
    host.namespace.ip(route);
    lab.client.ip("route add 198.51.100.77 dev eth1");
    assert_eq!(seen_by(&task.namespace, address(FAR)), "198.51.100.77");
}

#[test]
fn packets_to_outside_fit_the_mtu_of_the_hosts_route() {
    const LINE: usize = 100_000;
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    add_public_uplink(&lab, host);
    // The other end of the route takes no larger packets, and reports nothing.
    host.namespace
        .ip("route add 203.0.113.9 via 198.51.100.2 mtu 1300");
    lab.client.ip("link set eth1 mtu 1300");
    // Two things would hide too large packets: a server that asks for small segments by itself, and
    // a veth device, which passes merged segments of any size.
    lab.client.ip("route add 198.51.100.1 dev eth1 advmss 1460");
    host.namespace.ip("link set eth1 gso_max_segs 1");
    host.refresh();
    let _server = Server::start(&lab.client, "outside", PORT);
    let stream = connect(&task.namespace, address(FAR), PORT).unwrap();
    stream.set_write_timeout(Some(patience())).unwrap();
    greeting(&stream);
    talk(&stream, &"a".repeat(LINE));
}

/// Answers datagrams for [`FAR`] with the address from which they come, until the test ends.
fn answer_datagrams(namespace: &Namespace) {
    let socket = namespace.run(|| UdpSocket::bind((FAR, PORT))).unwrap();
    thread::spawn(move || {
        while let Ok((_, peer)) = socket.recv_from(&mut [0; 64]) {
            let answer = format!("outside {}", peer.ip());
            // There may be no route to an address that was just removed.
            socket.send_to(answer.as_bytes(), peer).unwrap_or_default();
        }
    });
}

/// Asks from one socket until the server sees `expected`.
fn ask_until_seen(socket: &UdpSocket, expected: &str) {
    let deadline = Instant::now() + patience();
    let mut seen = String::new();
    while seen != format!("outside {expected}") {
        assert!(
            Instant::now() < deadline,
            "{expected} is not seen, but {seen}"
        );
        socket.send(b"?").unwrap();
        let mut answer = [0; 64];
        if let Ok(len) = socket.recv(&mut answer) {
            seen = String::from_utf8(answer[..len].to_vec()).unwrap();
        }
    }
}

#[test]
fn udp_follows_a_changed_route_and_tcp_is_reset_when_its_address_is_removed() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    add_public_uplink(&lab, host);
    let _server = Server::start(&lab.client, "outside", PORT);
    answer_datagrams(&lab.client);
    let socket = task
        .namespace
        .run(|| UdpSocket::bind("0.0.0.0:5060"))
        .unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    socket.connect((FAR, PORT)).unwrap();
    let mut stream = connect(&task.namespace, address(FAR), PORT).unwrap();
    assert_eq!(greeting(&stream), "outside 198.51.100.1");
    ask_until_seen(&socket, "198.51.100.1");

    host.namespace
        .ip(&format!("route add {FAR} via {}", underlay(100)));
    ask_until_seen(&socket, &underlay(1).to_string());
    host.namespace.ip("link set eth1 down");
    host.namespace.ip("link set eth1 up");
    talk(
        &stream,
        "a connection keeps its address while the host has it",
    );

    host.namespace.ip("addr del 198.51.100.1/24 dev eth1");
    host.refresh();
    let deadline = Instant::now() + patience();
    let error = loop {
        assert!(Instant::now() < deadline, "the connection hangs");
        if let Err(error) = std::io::Write::write_all(&mut stream, b"hello\n") {
            break error;
        }
        stream
            .set_read_timeout(Some(Duration::from_millis(100)))
            .unwrap();
        match stream.read(&mut [0; 64]) {
            Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => break error,
            _ => {}
        }
    };
    let reset = [
        std::io::ErrorKind::ConnectionReset,
        std::io::ErrorKind::BrokenPipe,
    ];
    assert!(reset.contains(&error.kind()), "{error}");
}

#[test]
fn udp_client_that_rarely_sends_follows_a_changed_route() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    add_public_uplink(&lab, host);
    let [server, client] = [
        (&lab.client, (FAR, PORT)),
        (&task.namespace, ("0.0.0.0", 5060)),
    ]
    .map(|(namespace, address)| namespace.run(|| UdpSocket::bind(address)).unwrap());
    server.set_read_timeout(Some(patience())).unwrap();
    client.connect((FAR, PORT)).unwrap();
    let seen = || {
        client.send(b"?").unwrap();
        server.recv_from(&mut [0]).unwrap().1
    };
    let first = seen();
    assert_eq!(first.ip(), address("198.51.100.1"));

    host.namespace
        .ip(&format!("route add {FAR} via {}", underlay(100)));
    let deadline = Instant::now() + patience();
    while seen().ip() != underlay(1) {
        assert!(Instant::now() < deadline, "it still leaves by the old way");
        for _ in 0..1_000 {
            server.send_to(b"!", first).unwrap();
        }
    }
}

#[test]
fn host_without_ip_forwarding_still_finds_the_right_uplink() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    add_public_uplink(&lab, host);
    let _server = Server::start(&lab.client, "outside", PORT);
    // Writing this setting changes that of all devices.
    for value in ["1", "0"] {
        let set = || fs::write("/proc/sys/net/ipv4/ip_forward", value);
        host.namespace.run(set).unwrap();
    }
    assert_eq!(seen_by(&task.namespace, address(FAR)), "198.51.100.1");
}

#[test]
fn uplink_without_ethernet_headers_carries_published_and_outgoing_traffic() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (here, there) = (one.container(2), two.container(3));
    let _cable = Cable::between([(&one.namespace, "tun0"), (&lab.client, "tun0")]);
    for (namespace, last) in [(&one.namespace, 1), (&lab.client, 2)] {
        namespace.ip(&format!("addr add 10.99.0.{last}/24 dev tun0"));
        namespace.ip(&format!("addr add fd00:99::{last}/64 dev tun0 nodad"));
        namespace.ip("link set tun0 up");
    }
    one.refresh();
    let _servers = [
        Server::start(&here.namespace, "task", PORT),
        Server::start(&there.namespace, "task", PORT),
        Server::start(&one.namespace, "host", 7000),
        Server::start(&lab.client, "outside", PORT),
    ];
    let mut cluster = Cluster::with_tasks(&lab, &[&here, &there]);
    for (host, client) in [("10.99.0.1", "10.99.0.2"), ("fd00:99::1", "fd00:99::2")] {
        let (host, client) = (address(host), address(client));
        for task in [&here, &there] {
            cluster.publish(Protocol::Tcp, &[task]).apply();
            let stream = connect(&lab.client, host, PUBLISHED).unwrap();
            assert_eq!(greeting(&stream), format!("task {client}"));
            talk(&stream, &"a long line ".repeat(1000));
        }
        cluster.publish(Protocol::Tcp, &[]).apply();
        let refused = connect(&lab.client, host, PUBLISHED).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

        let stream = connect(&lab.client, host, 7000).unwrap();
        assert_eq!(greeting(&stream), format!("host {client}"));
        talk(&stream, &"a long line ".repeat(1000));

        assert_eq!(seen_by(&here.namespace, client), host.to_string());
        let ping = here.namespace.ping(&format!("-c 1 -W 2 {client}"));
        assert!(ping.answered, "{ping:?}");
    }
}

/// Bytes of virtio's header of a packet.
const VIRTIO: usize = 10;
/// In its first byte: the kernel must complete the checksum, as for packets that GRO made.
const NEEDS_CHECKSUM: u8 = 1;

/// A SYN to a published port at 198.51.100.1, with a VLAN's tag if there is one, and with a
/// checksum that must still be completed.
fn unfinished_syn(host: [u8; 6], port: u16, vlan: Option<u16>) -> Vec<u8> {
    let (client, server) = (
        Ipv4Addr::new(198, 51, 100, 2),
        Ipv4Addr::new(198, 51, 100, 1),
    );
    let tag = vlan.map_or(Vec::new(), |vlan| [[0x81, 0], vlan.to_be_bytes()].concat());
    let mut packet = vec![0; VIRTIO];
    let transport = u16::try_from(14 + tag.len() + 20).unwrap();
    packet[0] = NEEDS_CHECKSUM;
    packet[6..8].copy_from_slice(&transport.to_ne_bytes());
    packet[8..10].copy_from_slice(&16_u16.to_ne_bytes());
    packet.extend(host);
    packet.extend([2, 0, 0, 0, 0, 2]);
    packet.extend(tag);
    packet.extend([8, 0]);
    let mut ip = [0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0].to_vec();
    ip.extend(client.octets());
    ip.extend(server.octets());
    let checksum = !sum(&ip);
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    packet.extend(ip);
    let pseudo_header = sum(&[&client.octets()[..], &server.octets(), &[0, 6, 0, 20]].concat());
    packet.extend([port.to_be_bytes(), PUBLISHED.to_be_bytes()].concat());
    packet.extend([0, 0, 0, 1, 0, 0, 0, 0, 0x50, 2, 0xff, 0xff]);
    packet.extend(pseudo_header.to_be_bytes());
    packet.extend([0, 0]);
    packet
}

/// One's complement sum.
fn sum(bytes: &[u8]) -> u16 {
    let words = bytes
        .chunks(2)
        .map(|word| u64::from(word[0]) << 8 | u64::from(word[1]));
    let mut sum: u64 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    u16::try_from(sum).unwrap()
}

/// A host with a device whose other end the test has, and with a published port without a task.
fn refusing_host(lab: &Lab) -> (Wire, [u8; 6]) {
    let host = &lab.hosts[0];
    let wire = Wire::plug(&host.namespace, "tap0", Header::VirtioAndEthernet);
    host.namespace
        .ip("link set tap0 address 02:00:00:00:00:01 up");
    host.namespace.ip("addr add 198.51.100.1/24 dev tap0");
    host.refresh();
    Cluster::new(lab).publish(Protocol::Tcp, &[]).apply();
    (wire, [2, 0, 0, 0, 0, 1])
}

/// The port that a frame refuses with a reset. The frame may have a VLAN's tag.
fn refused_port(packet: &[u8]) -> Option<u16> {
    let frame = &packet[VIRTIO..];
    let ethernet = if frame[12..14] == [0x81, 0] { 18 } else { 14 };
    let ip = &frame[ethernet..];
    let is_reset = ip.len() >= 40 && ip[0] == 0x45 && ip[9] == 6 && ip[33] & 4 != 0;
    is_reset.then(|| u16::from_be_bytes([ip[22], ip[23]]))
}

#[test]
fn reset_of_a_port_without_backends_has_a_correct_checksum_on_the_wire() {
    let lab = Lab::new(1);
    let (wire, host) = refusing_host(&lab);
    wire.send(&unfinished_syn(host, 50000, None));
    let reset = wire.expect(|packet| refused_port(packet) == Some(50000));
    let (addresses, segment) = (&reset[VIRTIO + 26..VIRTIO + 34], &reset[VIRTIO + 34..]);
    let checked = [addresses, &[0, 6, 0, 20], segment].concat();
    assert_eq!(sum(&checked), 0xffff, "{reset:02x?}");
}

#[test]
fn packets_with_a_vlan_tag_are_ignored_on_the_parent_device_except_for_vlan_0() {
    let lab = Lab::new(1);
    let (wire, host) = refusing_host(&lab);
    // A tag for VLAN 0 has a priority only.
    for (port, vlan) in [(50001, Some(100)), (50002, Some(7 << 13)), (50003, None)] {
        wire.send(&unfinished_syn(host, port, vlan));
    }
    for expected in [50002, 50003] {
        let answer = wire.expect(|packet| refused_port(packet).is_some());
        assert_eq!(refused_port(&answer), Some(expected));
    }
}
