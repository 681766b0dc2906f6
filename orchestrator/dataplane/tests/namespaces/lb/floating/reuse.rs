//! Clients that use the same ports again and again, for several addresses.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, socket,
};
use nix::unistd::Pid;
use orch_core::networking::network::{Algorithm, Protocol};
use orch_ebpf_common::headers::TcpHeader;

use super::returning::{age_flows, age_move};
use super::{Pair, announce, assert_alive, listen, steer, tasks_on};
use crate::cluster::{Cluster, PUBLISHED};
use crate::lab::{Container, Lab, underlay};
use crate::sockets::{connect_from, patience};

const PORTS: Range<u16> = 20_000..20_060;

#[derive(Debug, Clone, Copy)]
enum Mover {
    Orchd,
    /// Adds the address to an interface, and tells no daemon.
    Keepalived,
}

/// Three hosts with a task each, and an address that the first one holds.
struct Scene<'a> {
    lab: &'a Lab,
    cluster: Cluster<'a>,
    tasks: Vec<Container>,
    arrivals: Receiver<(usize, TcpStream)>,
    address: IpAddr,
    mover: Mover,
    holder: Option<usize>,
    ports: Range<u16>,
    round: u16,
}

impl<'a> Scene<'a> {
    fn new(lab: &'a Lab, mover: Mover) -> Self {
        // On one CPU, a SYN cannot overtake the last segment of the connection before it.
        let mut cpus = CpuSet::new();
        cpus.set(sched_getcpu().unwrap()).unwrap();
        sched_setaffinity(Pid::from_raw(0), &cpus).unwrap();
        let mut cluster = Cluster::new(lab);
        let tasks = tasks_on(lab, &mut cluster);
        let arrivals = listen(&Vec::from_iter(&tasks));
        let mut scene = Self {
            lab,
            cluster,
            tasks,
            arrivals,
            address: underlay(50),
            mover,
            holder: None,
            ports: PORTS,
            round: 0,
        };
        scene.serve(3, None);
        scene.move_to(0);
        scene
    }

    fn serve(&mut self, tasks: usize, algorithm: Option<Algorithm>) {
        self.cluster
            .publish(Protocol::Tcp, &Vec::from_iter(&self.tasks[..tasks]));
        self.cluster.each_pool(|pool| pool.balance = algorithm);
        self.cluster.apply();
    }

    /// Adds a second floating IP.
    fn second_address(&mut self, holder: usize) -> IpAddr {
        let ([one, two, three], address) = (self.lab.hosts(), underlay(51));
        let holder = &self.lab.hosts[holder];
        self.cluster.float(address, holder, None);
        announce(&self.cluster, &[holder, one, two, three], address);
        address
    }

    fn use_fresh_ports(&mut self) {
        self.ports = self.ports.end..self.ports.end + (PORTS.end - PORTS.start);
    }

    fn pass(&self, seconds: u32) {
        for host in &self.lab.hosts {
            age_flows(host, seconds);
        }
    }

    fn move_to(&mut self, holder: usize) {
        let (hosts @ [one, two, three], address) = (self.lab.hosts(), self.address);
        let previous = self.holder.replace(holder).map(|index| &hosts[index]);
        let holder = &hosts[holder];
        match self.mover {
            Mover::Orchd => {
                self.cluster.float(address, holder, previous);
                announce(&self.cluster, &[holder, one, two, three], address);
            }
            Mover::Keepalived => {
                holder.namespace.ip(&format!("addr add {address} dev eth0"));
                steer(self.lab, address, holder);
                if let Some(host) = previous {
                    host.namespace.ip(&format!("addr del {address} dev eth0"));
                }
            }
        }
    }

    fn connect(&self, port: u16, address: IpAddr) -> Pair {
        let client = connect_from(&self.lab.client, port, address, PUBLISHED).unwrap();
        let (task, server) = self.arrivals.recv_timeout(patience()).unwrap();
        for end in [&client, &server] {
            // Longer than a few retransmissions, and shorter than resets are hidden.
            end.set_read_timeout(Some(4 * patience())).unwrap();
        }
        Pair {
            client,
            server,
            task,
        }
    }

    /// Sends a segment from each port, as a client does for connections that are over.
    fn send_strays(&self, address: IpAddr, tcp_flags: u8) {
        let (family, flags) = (AddressFamily::Inet, SockFlag::SOCK_CLOEXEC);
        let open = || socket(family, SockType::Raw, flags, SockProtocol::Tcp);
        let raw = self.lab.client.run(open).unwrap();
        let server = SockaddrStorage::from(SocketAddr::new(address, 0));
        for port in self.ports.clone() {
            // The header has five words. Only the task would check its numbers and checksum.
            let mut header = [0; 20];
            header[..2].copy_from_slice(&port.to_be_bytes());
            header[2..4].copy_from_slice(&PUBLISHED.to_be_bytes());
            header[12..14].copy_from_slice(&[5 << 4, tcp_flags]);
            sendto(raw.as_raw_fd(), &header, &server, MsgFlags::empty()).unwrap();
        }
    }

    /// Each round has another order, so that tasks that take turns get other ports.
    fn open(&mut self, address: IpAddr) -> Vec<Pair> {
        const PRIME: u16 = 61;
        self.round += 1;
        let mut ports = Vec::from_iter(self.ports.clone());
        ports.sort_by_key(|port| port % PRIME * self.round % PRIME);
        ports
            .iter()
            .map(|port| self.connect(*port, address))
            .collect()
    }

    /// Opens connections, moves the address ten seconds later, uses them and closes them.
    fn assert_survive_move_to(&mut self, holder: usize) {
        let label = format!("{:?} to host {holder}", self.mover);
        let pairs = self.open(self.address);
        assert_eq!(translated(&pairs), 0, "{label}");
        self.pass(10);
        self.move_to(holder);
        assert_alive(&label, &pairs, matches!(self.mover, Mover::Orchd));
        close(pairs);
    }
}

fn translated(pairs: &[Pair]) -> usize {
    let differs = |pair: &&Pair| {
        pair.client.local_addr().unwrap().port() != pair.server.peer_addr().unwrap().port()
    };
    pairs.iter().filter(differs).count()
}

/// The tasks close first, so their sockets stay in `TIME_WAIT`.
fn close(pairs: Vec<Pair>) {
    for Pair { client, server, .. } in pairs {
        for (from, mut to) in [(&server, &client), (&client, &server)] {
            from.shutdown(Shutdown::Write).unwrap();
            assert_eq!(to.read(&mut [0]).unwrap(), 0);
        }
    }
}

#[test]
fn connections_survive_the_return_of_an_address_whose_service_was_scaled_meanwhile() {
    for mover in [Mover::Orchd, Mover::Keepalived] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        scene.serve(2, None);
        close(scene.open(scene.address));
        scene.move_to(1);
        scene.serve(3, None);
        scene.assert_survive_move_to(0);
    }
}

#[test]
fn connections_survive_the_return_to_a_holder_that_has_sent_their_ports_to_every_task() {
    let lab = Lab::new(3);
    let mut scene = Scene::new(&lab, Mover::Orchd);
    scene.serve(3, Some(Algorithm::LeastConnections));
    for _ in 0..4 {
        close(scene.open(scene.address));
    }
    scene.move_to(1);
    scene.pass(70);
    scene.assert_survive_move_to(0);
}

#[test]
fn connections_from_the_same_ports_survive_move_after_move() {
    for (mover, algorithm) in [
        (Mover::Keepalived, None),
        (Mover::Orchd, None),
        (Mover::Orchd, Some(Algorithm::LeastConnections)),
    ] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        scene.serve(3, algorithm);
        for holder in [1, 0, 1, 2, 0] {
            scene.assert_survive_move_to(holder);
        }
    }
}

#[test]
fn connections_survive_if_their_ports_were_last_used_through_another_holder() {
    for mover in [Mover::Keepalived, Mover::Orchd] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        for _ in 0..2 {
            scene.assert_survive_move_to(1);
            scene.pass(2);
            scene.move_to(0);
        }
    }
}

/// The other address is at a third host, then at the next holder, and then at the previous one.
fn assert_survive_beside(other: fn(&mut Scene<'_>) -> IpAddr) {
    for mover in [Mover::Orchd, Mover::Keepalived] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        let other = other(&mut scene);
        for to in [2, 1, 0] {
            scene.use_fresh_ports();
            close(scene.open(other));
            scene.assert_survive_move_to(to);
        }
    }
}

#[test]
fn connections_survive_if_their_ports_were_just_used_for_a_second_floating_ip() {
    assert_survive_beside(|scene| scene.second_address(1));
}

#[test]
fn connections_survive_if_their_ports_were_just_used_for_the_address_of_a_node() {
    assert_survive_beside(|scene| scene.lab.hosts[1].address);
}

#[test]
fn connections_survive_if_their_ports_have_just_sent_a_stray_reset() {
    for mover in [Mover::Orchd, Mover::Keepalived] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        let other = scene.second_address(1);
        for holder in [2, 1, 0] {
            scene.use_fresh_ports();
            scene.send_strays(other, TcpHeader::RST);
            scene.assert_survive_move_to(holder);
        }
    }
}

#[test]
fn connections_to_one_node_survive_stray_segments_from_their_ports_to_another() {
    let lab = Lab::new(3);
    let mut scene = Scene::new(&lab, Mover::Orchd);
    scene.serve(1, None);
    for flags in [TcpHeader::ACK, TcpHeader::RST] {
        for (ingress, other) in [(1, 2), (0, 2), (1, 0)] {
            scene.use_fresh_ports();
            let pairs = scene.open(lab.hosts[ingress].address);
            scene.send_strays(lab.hosts[other].address, flags);
            let label = format!("flags {flags:#x} to host {other}, connected to host {ingress}");
            assert_alive(&label, &pairs, true);
        }
    }
}

/// The client misses the last ACK from the other address, and repeats its FIN ten seconds after it
/// has connected again from the same port.
fn assert_survive_repeated_fins(other: fn(&mut Scene<'_>) -> IpAddr) {
    for mover in [Mover::Keepalived, Mover::Orchd] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, mover);
        let other = other(&mut scene);
        let closed = scene.open(other);
        let rules = format!(
            "add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; \
             add rule ip t c ip saddr {other} tcp flags == ack drop"
        );
        lab.client.shell(&["nft", &rules]);
        close(closed);
        let rules = format!(
            "add chain ip t o {{ type filter hook postrouting priority 0; }}; \
             add rule ip t o ip daddr {other} drop"
        );
        lab.client.shell(&["nft", &rules]);
        let pairs = scene.open(scene.address);
        scene.pass(10);
        let closing = || lab.client.shell(&["ss", "-Htn", "state", "last-ack"]);
        assert!(!closing().is_empty(), "no FIN is left to repeat");
        lab.client.shell(&["nft", "delete table ip t"]);

        let deadline = Instant::now() + 6 * patience();
        while !closing().is_empty() {
            assert!(Instant::now() < deadline, "{mover:?}: {}", closing());
        }
        assert_alive(&format!("{mover:?}"), &pairs, true);
        scene.pass(10);
        scene.move_to(1);
        assert_alive(&format!("{mover:?}, moved"), &pairs, false);
    }
}

#[test]
fn connections_survive_repeated_fins_from_their_ports_to_the_address_of_a_node() {
    assert_survive_repeated_fins(|scene| scene.lab.hosts[1].address);
}

#[test]
fn connections_survive_repeated_fins_from_their_ports_to_a_second_floating_ip() {
    assert_survive_repeated_fins(|scene| scene.second_address(1));
}

#[test]
fn connections_survive_repeated_fins_from_their_ports_to_a_second_address_of_a_node() {
    assert_survive_repeated_fins(|scene| {
        let address = underlay(52);
        scene.lab.hosts[1].namespace.add_address(address, "eth0");
        address
    });
}

#[test]
fn client_whose_firewall_hides_the_answer_of_time_wait_connects_at_another_port() {
    let lab = Lab::new(3);
    let mut scene = Scene::new(&lab, Mover::Orchd);
    let other = scene.second_address(1);
    close(scene.open(other));
    let rules = "add table ip t; add chain ip t c { type filter hook input priority 0; }; \
                 add rule ip t c tcp flags == ack drop";
    lab.client.shell(&["nft", rules]);
    // Without timestamps, the sequence numbers decide, and about half of them are rejected.
    let path = "/proc/sys/net/ipv4/tcp_timestamps";
    lab.client.run(|| std::fs::write(path, "0")).unwrap();
    let pairs = PORTS.map(|port| [scene.connect(port, scene.address)]);
    let rejected = pairs.filter(|pair| translated(pair) == 1).take(3);
    assert_eq!(
        rejected
            .map(|pair| assert_alive("translated", &pair, false))
            .count(),
        3
    );
}

#[test]
fn translated_connections_are_reset_soon_after_a_planned_move() {
    for (other_holder, is_first_closed) in [(0, false), (0, true), (2, false), (2, true)] {
        let lab = Lab::new(3);
        let mut scene = Scene::new(&lab, Mover::Orchd);
        let other = scene.second_address(other_holder);
        let (mut first, second) = (scene.open(other), scene.open(scene.address));
        assert_eq!(translated(&second), PORTS.len());
        if is_first_closed {
            close(std::mem::take(&mut first));
        }
        scene.pass(10);
        scene.move_to(1);
        age_move(&lab.hosts[1], 6);

        // A task's node that holds the other address has translated the port itself, and still can.
        let (kept, lost): (Vec<_>, Vec<_>) = second
            .into_iter()
            .partition(|pair| other_holder == 2 && pair.task == 2);
        assert_alive("translated by the task's node", &kept, false);
        for Pair {
            mut client, task, ..
        } in lost
        {
            let answer = client.write_all(b"?").and_then(|()| client.read(&mut [0]));
            let label = format!("task {task}, {other_holder}, {is_first_closed}");
            assert_eq!(
                answer.map_err(|error| error.kind()),
                Err(ErrorKind::ConnectionReset),
                "{label}"
            );
        }
        assert_alive("to the other address", &first, true);
    }
}
