//! Packets of every size near the limits, over links with two MTUs, with and without the work that
//! the kernel leaves to devices.
#![expect(
    unsafe_code,
    reason = "socket options and device settings that no crate has"
)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, bind, getsockopt, setsockopt, socket,
    sockopt,
};
use orch_core::networking::network::Protocol;
use orch_core::objects::encryption::Encryption;
use orch_dataplane::DropReason;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::encryption::expect_sessions;
use crate::lab::{Container, Lab, Namespace, overlay, overlay_v6, underlay, underlay_v6};
use crate::sockets::{Server, connect, greeting, patience, talk};
use crate::uplinks::add_public_uplink;

/// Bytes that VXLAN over IPv4 adds.
const OVERHEAD: usize = 50;
/// Bytes that WireGuard over IPv4 adds to these.
const ENCRYPTION: usize = 60;

/// Whether a sender allows fragmentation.
#[derive(Debug, Clone, Copy)]
enum Cut {
    /// On the way, whatever the path's MTU is.
    Allowed,
    /// The sender fragments datagrams itself, by the path's MTU as far as it knows that.
    BySender,
    /// Nowhere.
    Forbidden,
}

impl Cut {
    /// `IP_PMTUDISC_*` of `include/uapi/linux/in.h`.
    const fn discovery(self) -> i32 {
        match self {
            Self::Allowed => libc::IP_PMTUDISC_DONT,
            Self::BySender => libc::IP_PMTUDISC_WANT,
            Self::Forbidden => libc::IP_PMTUDISC_DO,
        }
    }
}

/// A UDP socket in a namespace, of the family of `like`.
fn udp(namespace: &Namespace, like: IpAddr, port: u16, cut: Cut) -> UdpSocket {
    let (any, level, option): (IpAddr, _, _) = match like {
        IpAddr::V4(_) => (
            Ipv4Addr::UNSPECIFIED.into(),
            libc::IPPROTO_IP,
            libc::IP_MTU_DISCOVER,
        ),
        IpAddr::V6(_) => (
            Ipv6Addr::UNSPECIFIED.into(),
            libc::IPPROTO_IPV6,
            libc::IPV6_MTU_DISCOVER,
        ),
    };
    let socket = namespace.run(|| bound(SocketAddr::new(any, port))).unwrap();
    socket.set_read_timeout(Some(patience())).unwrap();
    let value = cut.discovery();
    let size = u32::try_from(size_of_val(&value)).unwrap();
    // SAFETY: the value has the given length, and lives until the call returns.
    let status = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const value).cast(),
            size,
        )
    };
    assert_eq!(status, 0, "{}", io::Error::last_os_error());
    socket
}

/// A UDP socket with an address. A port that was released a moment ago may still be held by a
/// process that another test starts: until it runs its program, it has a copy of every socket.
fn bound(address: SocketAddr) -> nix::Result<UdpSocket> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let socket = socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    if address.port() != 0 {
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket.into())
}

/// Bytes of IP and UDP headers.
const fn headers(address: IpAddr) -> usize {
    if address.is_ipv4() { 28 } else { 48 }
}

/// Sends a packet of `len` bytes, and gets one of the same size back.
fn echo(client: &UdpSocket, server: &UdpSocket, to: SocketAddr, len: usize) -> io::Result<()> {
    let sent: Vec<u8> = (0..len - headers(to.ip()))
        .map(|at| (at % 251) as u8)
        .collect();
    let mut buffer = vec![0; 65536];
    client.connect(to)?;
    client.send(&sent)?;
    let (received, peer) = server.recv_from(&mut buffer)?;
    assert_eq!(buffer[..received], sent[..], "{len} bytes to {to}");
    server.send_to(&sent, peer)?;
    let received = client.recv(&mut buffer)?;
    assert_eq!(buffer[..received], sent[..], "{len} bytes from {to}");
    Ok(())
}

/// The MTU that the kernel has learned for the path of a connected socket.
fn learned_mtu(socket: &UdpSocket) -> i32 {
    getsockopt(socket, sockopt::IpMtu).unwrap()
}

/// Turns off what a device does for the kernel: checksums, segmentation, and joining segments.
fn without_offloads(namespace: &Namespace, device: &str) {
    // `ETHTOOL_STXCSUM`, `SRXCSUM`, `STSO`, `SGSO`, `SGRO` of `include/uapi/linux/ethtool.h`.
    const COMMANDS: [u32; 5] = [0x17, 0x15, 0x1f, 0x24, 0x2c];
    const SIOCETHTOOL: u64 = 0x8946;
    let socket = || {
        socket(
            AddressFamily::Inet,
            SockType::Datagram,
            SockFlag::empty(),
            None,
        )
    };
    let control: OwnedFd = namespace.run(socket).unwrap();
    for command in COMMANDS {
        // `struct ethtool_value`: a command, and here "off".
        let mut value = [command, 0];
        // SAFETY: plain integers and a pointer, for which all zeros is a value.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        for (to, from) in request.ifr_name.iter_mut().zip(device.as_bytes()) {
            *to = from.cast_signed();
        }
        request.ifr_ifru.ifru_data = value.as_mut_ptr().cast();
        // SAFETY: both structures are what the call expects, and live until it returns.
        let status = unsafe { libc::ioctl(control.as_raw_fd(), SIOCETHTOOL, &raw mut request) };
        assert_eq!(status, 0, "{command:#x}: {}", io::Error::last_os_error());
    }
}

/// Sends packets from an outside client to the published port, over links of `mtu`. `fits` is the
/// size of the largest packet that the tunnel takes.
fn from_outside(lab: &Lab, task: &Container, address: IpAddr, (mtu, fits): (usize, usize)) {
    let to = SocketAddr::new(address, PUBLISHED);
    let server = udp(&task.namespace, address, PORT, Cut::BySender);
    // Packets that may be fragmented arrive before any sender has learned an MTU. IPv6 has no such
    // packets.
    if address.is_ipv4() {
        let client = udp(&lab.client, address, 0, Cut::Allowed);
        for len in [fits, fits + 1, mtu, mtu + 1, 2 * mtu] {
            echo(&client, &server, to, len).unwrap();
        }
    }
    let client = udp(&lab.client, address, 0, Cut::Forbidden);
    for len in [fits - 1, fits] {
        echo(&client, &server, to, len).unwrap();
    }
    client.send(&vec![0; fits + 1 - headers(address)]).unwrap();
    let error = client.recv(&mut [0; 9]).unwrap_err();
    assert_eq!(
        error.raw_os_error(),
        Some(libc::EMSGSIZE),
        "{error} from {to}"
    );
    if address.is_ipv4() {
        assert_eq!(usize::try_from(learned_mtu(&client)).unwrap(), fits);
    }
    // Now the sender knows the MTU, and fragments by itself.
    let client = udp(&lab.client, address, 0, Cut::BySender);
    for len in [fits + 1, mtu, mtu + 1, 3 * mtu] {
        echo(&client, &server, to, len).unwrap();
    }
    drop(server);
    let stream = connect(&lab.client, address, PUBLISHED).unwrap();
    assert!(greeting(&stream).starts_with("task "));
    talk(&stream, &"x".repeat(1 << 20));
}

/// Sends packets from a task to another host's task by one of its addresses. `fits` is the size of
/// the largest packet that the tunnel takes.
fn between_tasks(asker: &Container, task: &Container, address: IpAddr, fits: usize) {
    let to = SocketAddr::new(address, PORT);
    let server = udp(&task.namespace, address, PORT, Cut::BySender);
    for (cut, sizes) in [
        (Cut::Forbidden, vec![fits - 1, fits]),
        (Cut::BySender, vec![fits + 1, 3 * fits]),
    ] {
        let client = udp(&asker.namespace, address, 0, cut);
        for len in sizes {
            echo(&client, &server, to, len).unwrap_or_else(|error| panic!("{to} {len}: {error}"));
        }
    }
    let stream = connect(&asker.namespace, address, PORT).unwrap();
    assert!(greeting(&stream).starts_with("task "));
    talk(&stream, &"x".repeat(1 << 20));
}

/// Sends all kinds of packets over links of one MTU.
pub fn try_sizes(mtu: u32, offloads: bool, encryption: Encryption) {
    let lab = Lab::with_mtu(2, mtu);
    let [one, two] = lab.hosts();
    let (asker, task) = (one.container(2), two.container(3));
    Cluster::with_tasks(&lab, &[&asker, &task])
        .vip(&[&task])
        .publish(Protocol::Tcp, &[&task])
        .publish(Protocol::Udp, &[&task])
        .encryption(encryption)
        .keys()
        .apply();
    let overhead = match encryption.is_plain() {
        true => OVERHEAD,
        false => {
            expect_sessions(&lab);
            OVERHEAD + ENCRYPTION
        }
    };
    if !offloads {
        let hosts = [&one.namespace, &two.namespace, &lab.client];
        for namespace in hosts.into_iter().chain([&asker.namespace, &task.namespace]) {
            without_offloads(namespace, "eth0");
        }
    }
    let _server = Server::start(&task.namespace, "task", PORT);
    let mtu = usize::try_from(mtu).unwrap();
    let fits = mtu - overhead;
    let published = [underlay(1), underlay_v6(1)];
    let inside = [overlay(VIP), overlay_v6(VIP), task.address, task.address_v6];

    for address in published {
        from_outside(&lab, &task, address, (mtu, fits));
    }
    for address in inside {
        between_tasks(&asker, &task, address, fits);
    }
    for host in &lab.hosts {
        let drops = host.run(|_, plane| plane.as_ref().unwrap().drops().unwrap());
        for reason in [
            DropReason::Malformed,
            DropReason::Fragment,
            DropReason::RewriteFailed,
        ] {
            assert_eq!(drops[&reason], 0, "{reason:?} of {}", host.address);
        }
    }
}

/// The MTU of a container's device.
pub fn mtu_of(container: &Container) -> String {
    let link = container.namespace.ip("link show eth0");
    let mut words = link.split(' ').skip_while(|word| *word != "mtu");
    words.nth(1).unwrap().to_owned()
}

#[test]
fn mtu_of_running_tasks_follows_the_route_to_the_other_hosts() {
    let lab = Lab::with_mtu(2, 9000);
    let [one, two] = lab.hosts();
    let (asker, task) = (one.container(2), two.container(3));
    Cluster::with_tasks(&lab, &[&asker, &task])
        .vip(&[&task])
        .apply();
    let _server = Server::start(&task.namespace, "task", PORT);
    // This connection must survive all changes.
    let stream = connect(&asker.namespace, overlay(VIP), PORT).unwrap();
    assert!(greeting(&stream).starts_with("task "));
    for (mtus, expected) in [
        ([9000, 9000], ["8950", "8950"]),
        ([1500, 1500], ["1450", "1450"]),
        // Tasks with IPv6 keep the smallest MTU that IPv6 allows.
        ([1280, 1280], ["1280", "1280"]),
        ([1500, 9000], ["1450", "8950"]),
    ] {
        for (host, mtu) in lab.hosts.iter().zip(mtus) {
            host.namespace.ip(&format!("link set eth0 mtu {mtu}"));
            host.refresh();
        }
        assert_eq!([&asker, &task].map(mtu_of), expected, "{mtus:?}");
        if mtus[0] == mtus[1] {
            talk(&stream, &"x".repeat(1 << 20));
        }
        for address in [overlay(VIP), overlay_v6(VIP), task.address_v6] {
            let stream = connect(&asker.namespace, address, PORT).unwrap();
            assert!(greeting(&stream).starts_with("task "), "{mtus:?}");
            talk(&stream, &"x".repeat(1 << 20));
        }
    }
}

#[test]
fn packets_of_every_size_arrive_or_their_sender_gets_an_mtu_error() {
    for mtu in [1500, 9000] {
        for offloads in [true, false] {
            try_sizes(mtu, offloads, Encryption::Plain);
        }
    }
}

/// A lab with large packets, whose first host also has an uplink with an MTU of 1300 bytes, and the
/// client's address there.
fn with_narrow_uplink(hosts: u8) -> (Lab, IpAddr) {
    let lab = Lab::with_mtu(hosts, 9000);
    add_public_uplink(&lab, &lab.hosts[0]);
    for namespace in [&lab.hosts[0].namespace, &lab.client] {
        namespace.ip("link set eth1 mtu 1300");
        without_offloads(namespace, "eth1");
    }
    lab.hosts[0].refresh();
    (lab, IpAddr::from([198, 51, 100, 2]))
}

#[test]
fn datagrams_that_may_be_fragmented_leave_by_an_uplink_with_a_smaller_mtu() {
    let (lab, outside) = with_narrow_uplink(1);
    let task = lab.hosts[0].container(2);
    Cluster::new(&lab).endpoint(&task, &lab.hosts[0]).apply();
    let server = udp(&lab.client, outside, PORT, Cut::BySender);
    let client = udp(&task.namespace, outside, 0, Cut::Allowed);
    for len in [1400, 1301, 8950] {
        echo(&client, &server, SocketAddr::new(outside, PORT), len).unwrap();
    }
    let ping = task
        .namespace
        .ping(&format!("-c 1 -W 2 -M dont -s 1400 {outside}"));
    assert!(ping.answered, "{ping:?}");
}

#[test]
fn answers_leave_by_an_uplink_with_a_smaller_mtu_or_their_sender_gets_an_mtu_error() {
    let (lab, _) = with_narrow_uplink(2);
    for (number, host) in (2..).zip(&lab.hosts) {
        let task = host.container(number);
        Cluster::with_tasks(&lab, &[&task])
            .publish(Protocol::Udp, &[&task])
            .apply();
        let to = SocketAddr::from(([198, 51, 100, 1], PUBLISHED));
        let client = udp(&lab.client, to.ip(), 0, Cut::BySender);
        let server = udp(&task.namespace, to.ip(), PORT, Cut::Allowed);
        for len in [1400, 1301, 8950] {
            echo(&client, &server, to, len).unwrap();
        }
        drop(server);
        for to in [to.ip(), "2001:db8:1::1".parse().unwrap()] {
            let server = udp(&task.namespace, to, PORT, Cut::Forbidden);
            let client = udp(&lab.client, to, 0, Cut::BySender);
            client.send_to(b"?", (to, PUBLISHED)).unwrap();
            let (_, peer) = server.recv_from(&mut [0]).unwrap();
            server.connect(peer).unwrap();
            server.send(&[0; 1400]).unwrap();
            let error = server.recv(&mut [0]).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::EMSGSIZE), "{error}: {to}");
        }
    }
}
