//! Compares the model, the trace and the programs on random policies, with real sockets.

use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use orch_core::networking::network::policy::{Owner, Policy};
use orch_core::networking::network::{Backend, Frontend, Pool, Protocol};
use orch_core::objects::encryption::Encryption;
use orch_dataplane::DropReason;
use orch_dataplane::trace::{self, Outcome, Packet, Sender, Transport};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::Strategy;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::model::{self, Connection, End, Labels};
use super::{drops, learn};
use crate::cluster::Cluster;
use crate::encryption::expect_sessions;
use crate::lab::{
    Container, Host, Lab, Namespace, VNI, overlay, overlay_v6, underlay, underlay_v6,
};
use crate::sockets::{connect, patience};

pub const SERVICES: [&str; 4] = ["shop_web", "shop_db", "blog_web", "proxy"];
/// The tasks, on two hosts in turn.
const TASKS: [End; 7] = [
    End::Service("shop_web"),
    End::Service("shop_web"),
    End::Service("shop_db"),
    End::Service("blog_web"),
    End::Service("proxy"),
    End::Container,
    End::Container,
];
const PEERS: &str = "shop_web shop_db blog_web proxy gone stack:shop stack:blog containers any";
const PORTS: [u16; 3] = [80, 1023, 1024];
const RULE_PORTS: &str = "80 80/udp 80/sctp icmp 81-1023 1000-1100/udp 1024-65535/sctp 1-65535";
/// The name of the outside server's IPv4 address.
pub const NAME: &str = "api.example.com";
const CASES: usize = 100;

pub fn draw<S: Strategy>(runner: &mut TestRunner, strategy: S) -> S::Value {
    strategy.new_tree(runner).unwrap().current()
}

fn any_rules(peers: String) -> impl Strategy<Value = String> {
    let word = |text: &str| select(Vec::from_iter(text.split(' ').map(str::to_owned)));
    let rule = (word(&peers), vec(word(RULE_PORTS), 0..3));
    let rule = rule.prop_map(|(peer, ports)| [vec![peer], ports].concat().join(" "));
    vec(rule, 0..7).prop_map(|rules| match rules.is_empty() {
        true => "none".to_owned(),
        false => rules.join(", "),
    })
}

pub fn any_labels(runner: &mut TestRunner) -> Labels {
    let (v4, v6) = (underlay(100), underlay_v6(100));
    let near = ipnet::IpNet::new_assert(v4, 24).trunc();
    let outside = format!("{PEERS} {v4}/32 {near} {v6}/128 ::/0 dns:{NAME} dns:*.com dns:*.org");
    let mut labels = Labels::new();
    let mut add = |owner, key, value: Option<String>| {
        labels
            .entry(owner)
            .or_default()
            .extend(value.map(|it| (key, it)));
    };
    for service in SERVICES {
        add(
            service,
            "from",
            draw(runner, option::of(any_rules(PEERS.to_owned()))),
        );
        add(
            service,
            "to",
            draw(runner, option::of(any_rules(outside.clone()))),
        );
        add(
            service,
            "mode",
            draw(runner, option::weighted(0.2, "audit")),
        );
    }
    add(
        "network",
        "only",
        draw(runner, option::weighted(0.3, any_rules(PEERS.to_owned()))),
    );
    labels
}

/// A raw socket. It is wrapped for the methods that all datagram sockets have.
fn raw(namespace: &Namespace, is_v4: bool, protocol: SockProtocol) -> UdpSocket {
    let family = if is_v4 {
        AddressFamily::Inet
    } else {
        AddressFamily::Inet6
    };
    let open = || socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol).unwrap();
    let socket: OwnedFd = namespace.run(open);
    socket.into()
}

/// The sockets at which a server sees what arrives: TCP and UDP by port, SCTP and ICMP by family.
struct Receiver {
    tcp: [TcpListener; 3],
    udp: [UdpSocket; 3],
    sctp: [UdpSocket; 2],
    icmp: [UdpSocket; 2],
}

impl Receiver {
    fn new(namespace: &Namespace) -> Self {
        let any = |port| (Ipv6Addr::UNSPECIFIED, port);
        Self {
            tcp: PORTS.map(|port| namespace.run(|| TcpListener::bind(any(port)).unwrap())),
            udp: PORTS.map(|port| namespace.run(|| UdpSocket::bind(any(port)).unwrap())),
            sctp: [false, true].map(|is_v4| raw(namespace, is_v4, SockProtocol::Sctp)),
            icmp: [false, true].map(|is_v4| raw(namespace, is_v4, icmp(is_v4))),
        }
    }

    /// Fails if a denied packet has arrived. ICMP errors may quote one that this end has sent.
    fn assert_no_leak(&self) {
        for listener in &self.tcp {
            listener.set_nonblocking(true).unwrap();
            assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
            listener.set_nonblocking(false).unwrap();
        }
        for socket in self.udp.iter().chain(&self.sctp).chain(&self.icmp) {
            socket.set_nonblocking(true).unwrap();
            let mut bytes = [0; 1500];
            while let Ok(length) = socket.recv(&mut bytes) {
                let is_error = length > 20 + 8 + 20 + 8;
                assert!(
                    is_error || !bytes[..length].ends_with(b"deny"),
                    "{socket:?}"
                );
            }
            socket.set_nonblocking(false).unwrap();
        }
    }
}

fn icmp(is_v4: bool) -> SockProtocol {
    if is_v4 {
        SockProtocol::Icmp
    } else {
        SockProtocol::IcmpV6
    }
}

/// Waits for a packet that ends with `payload`, and returns its sender.
fn receive(
    socket: &UdpSocket,
    payload: &[u8],
    is_wanted: impl Fn(SocketAddr) -> bool,
) -> SocketAddr {
    socket.set_read_timeout(Some(patience())).unwrap();
    let mut bytes = [0; 1500];
    loop {
        let (length, sender) = socket
            .recv_from(&mut bytes)
            .expect("the packet must arrive");
        if bytes[..length].ends_with(payload) && is_wanted(sender) {
            return sender;
        }
    }
}

struct World<'a> {
    lab: &'a Lab,
    cluster: Cluster<'a>,
    tasks: Vec<Container>,
    /// Those of the tasks, and then that of the outside server.
    receivers: Vec<Receiver>,
    /// The number of the latest case, which is its client's port or its echo identifier.
    number: u16,
}

impl<'a> World<'a> {
    fn new(lab: &'a Lab) -> Self {
        let (mut cluster, mut tasks) = (Cluster::new(lab), Vec::new());
        for (index, end) in (0..).zip(TASKS) {
            let host = &lab.hosts[usize::from(index) % 2];
            let task = host.container(10 + index);
            let service = if let End::Service(name) = end {
                Some(name)
            } else {
                None
            };
            cluster.endpoint(&task, host);
            // Each task also has a virtual IP and a retired address to itself.
            for (family, own) in [
                (overlay as fn(u8) -> IpAddr, task.address),
                (overlay_v6, task.address_v6),
            ] {
                let addresses = [10, 100, 150].map(|base| family(base + index));
                cluster.identify(service, &addresses);
                for (address, retired) in [(addresses[1], false), (addresses[2], true)] {
                    let backends = [Backend {
                        vni: VNI,
                        address: own,
                        port: None,
                    }]
                    .into();
                    let pool = Pool {
                        backends,
                        retired,
                        ..Pool::default()
                    };
                    cluster
                        .desired()
                        .frontends
                        .insert(Frontend::Vip { vni: VNI, address }, pool);
                }
            }
            tasks.push(task);
        }
        let servers = tasks
            .iter()
            .map(|task| &task.namespace)
            .chain([&lab.client]);
        let receivers = servers.map(Receiver::new).collect();
        Self {
            lab,
            cluster,
            tasks,
            receivers,
            number: 2000,
        }
    }

    fn host_of(&self, task: usize) -> &'a Host {
        &self.lab.hosts[task % 2]
    }

    fn apply(&mut self, labels: &Labels) {
        for service in SERVICES {
            let own = Vec::from_iter(labels[service].iter().map(|(key, it)| (*key, it.as_str())));
            self.cluster.label(service, &own);
        }
        let only = labels["network"]
            .get("only")
            .map(|it| ("orch.only".to_owned(), it.clone()));
        let policy = Policy::of_network(&only.into_iter().collect());
        self.cluster.set_policy(Owner::Network(VNI), policy).apply();
        for (index, task) in self.tasks.iter().enumerate() {
            learn(self.host_of(index), task.address, NAME, &[underlay(100)]);
        }
    }

    /// Tries a random connection, and returns whether it is allowed.
    fn try_any(&mut self, runner: &mut TestRunner, labels: &Labels) -> bool {
        let protocol = select(vec!["tcp", "udp", "sctp", "icmp"]);
        let parts = (0..TASKS.len(), 1..TASKS.len() + 2, protocol, 0..PORTS.len());
        let (from, step, protocol, port) = draw(runner, parts);
        let (is_v4, base) = draw(runner, (proptest::bool::ANY, select(vec![10, 100, 150])));
        let to = if step < TASKS.len() {
            (from + step) % TASKS.len()
        } else {
            TASKS.len()
        };
        let (server, address) = match (TASKS.get(to), is_v4) {
            (Some(end), true) => (*end, overlay(base + to as u8)),
            (Some(end), false) => (*end, overlay_v6(base + to as u8)),
            (None, true) => (End::Outside(underlay(100), Some(NAME)), underlay(100)),
            (None, false) => (End::Outside(underlay_v6(100), None), underlay_v6(100)),
        };
        let connection = Connection {
            client: TASKS[from],
            server,
            protocol,
            port: PORTS[port],
        };
        let is_allowed = model::allows(labels, connection);
        self.number += 1;
        let case = Case {
            from,
            to,
            port,
            address,
            connection,
            is_allowed,
        };
        let _context = Context(format!("{case:?} with {labels:#?}"));
        self.assert_traced(&case);
        let before = drops(self.host_of(from), DropReason::Policy);
        match protocol {
            "tcp" => self.try_tcp(&case),
            _ => self.try_datagram(&case),
        }
        assert!(is_allowed || drops(self.host_of(from), DropReason::Policy) > before);
        is_allowed
    }

    fn assert_traced(&self, case: &Case) {
        let (node, host) = self
            .host_of(case.from)
            .run(|_, plane| plane.as_ref().unwrap().traced());
        let cluster = trace::Cluster {
            hosts: [(node, host)].into(),
            ..trace::Cluster::default()
        };
        let (task, port) = (&self.tasks[case.from], case.connection.port);
        let packet = Packet {
            source: if case.address.is_ipv4() {
                task.address
            } else {
                task.address_v6
            },
            destination: case.address,
            transport: match case.connection.protocol {
                "tcp" => Transport::Port(Protocol::Tcp, port),
                "udp" => Transport::Port(Protocol::Udp, port),
                "sctp" => Transport::Port(Protocol::Sctp, port),
                _ => Transport::Ping,
            },
        };
        let hop = trace::trace(&cluster, node, Sender::Task(VNI), packet).remove(0);
        let by_name = hop
            .steps
            .iter()
            .any(|step| step.contains("once the task has resolved"));
        let is_denied = hop.outcomes == [Outcome::Dropped(DropReason::Policy)];
        // The trace does not know what was resolved, and says so.
        assert!(is_denied != case.is_allowed || by_name, "{:?}", hop.steps);
    }

    fn try_tcp(&self, case: &Case) {
        match connect(
            &self.tasks[case.from].namespace,
            case.address,
            case.connection.port,
        ) {
            Ok(client) => {
                assert!(case.is_allowed, "it must be denied");
                let (mut server, _) = self.receivers[case.to].tcp[case.port].accept().unwrap();
                drop(client);
                server.read_to_end(&mut Vec::new()).unwrap();
            }
            Err(error) => assert_eq!(
                (case.is_allowed, error.kind()),
                (false, ErrorKind::ConnectionRefused)
            ),
        }
    }

    /// An allowed datagram must arrive, and so must its reply.
    fn try_datagram(&self, case: &Case) {
        let (is_v4, [high, low]) = (case.address.is_ipv4(), self.number.to_be_bytes());
        let word = if case.is_allowed { b"pass" } else { b"deny" };
        let payload = [[high, low].as_slice(), word].concat();
        let (client, server) = (&self.tasks[case.from].namespace, &self.receivers[case.to]);
        let (family, port) = (usize::from(is_v4), case.connection.port.to_be_bytes());
        match case.connection.protocol {
            "udp" => {
                let socket = client
                    .run(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, self.number)))
                    .unwrap();
                socket
                    .send_to(&payload, (case.address, case.connection.port))
                    .unwrap();
                if case.is_allowed {
                    let sender = receive(&server.udp[case.port], &payload, |_| true);
                    server.udp[case.port].send_to(&payload, sender).unwrap();
                    receive(&socket, &payload, |it| {
                        it.ip().to_canonical() == case.address
                    });
                }
            }
            "sctp" => {
                // The common header, and the beginning of an INIT chunk.
                let init = [
                    &[high, low],
                    &port[..],
                    &[0; 8],
                    &[1, 0, 0, 20],
                    &[1; 10],
                    &payload,
                ]
                .concat();
                raw(client, is_v4, SockProtocol::Sctp)
                    .send_to(&init, (case.address, 0))
                    .unwrap();
                if case.is_allowed {
                    receive(&server.sctp[family], &payload, |_| true);
                }
            }
            _ => {
                let socket = raw(client, is_v4, icmp(is_v4));
                socket
                    .send_to(&echo(is_v4, self.number, &payload), (case.address, 0))
                    .unwrap();
                if case.is_allowed {
                    receive(&socket, &payload, |it| it.ip() == case.address);
                }
            }
        }
    }
}

/// An echo request. The kernel computes the checksum of ICMPv6.
fn echo(is_v4: bool, id: u16, payload: &[u8]) -> Vec<u8> {
    let mut bytes = [
        &[if is_v4 { 8 } else { 128 }, 0, 0, 0],
        &id.to_be_bytes()[..],
        &[0, 1],
        payload,
    ]
    .concat();
    let words = bytes
        .chunks(2)
        .map(|it| u32::from(u16::from_be_bytes([it[0], it[1]])));
    let checksum = !(((words.sum::<u32>() - 1) % 0xffff + 1) as u16);
    bytes[2..4].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

#[derive(Debug)]
struct Case {
    /// Indices of the client, the receiver and the port.
    from: usize,
    to: usize,
    port: usize,
    address: IpAddr,
    connection: Connection,
    is_allowed: bool,
}

/// Prints the case in which a test fails.
pub struct Context(pub String);

impl Drop for Context {
    #[expect(
        clippy::print_stderr,
        reason = "it belongs to the message of the failure"
    )]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0);
        }
    }
}

#[test]
fn programs_and_trace_agree_with_the_model_on_thousands_of_connections() {
    let lab = Lab::new(2);
    let mut world = World::new(&lab);
    // Every run has the same cases.
    let (mut runner, mut allowed) = (TestRunner::deterministic(), 0);
    for round in 0..40 {
        if round == 30 {
            world
                .cluster
                .encryption(Encryption::Encrypted)
                .keys()
                .apply();
            expect_sessions(&lab);
        }
        let labels = any_labels(&mut runner);
        world.apply(&labels);
        allowed += (0..CASES)
            .filter(|_| world.try_any(&mut runner, &labels))
            .count();
        world.receivers.iter().for_each(Receiver::assert_no_leak);
    }
    assert!(
        (1000..3000).contains(&allowed),
        "{allowed} of 4000 are allowed"
    );
}
