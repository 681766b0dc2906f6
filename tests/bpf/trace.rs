//! Compares `orchctl net trace` with the BPF programs. They must handle each packet as the trace
//! predicts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use orch_core::base::ids::NetworkId;
use orch_core::networking::network::{
    Backend, DesiredNetwork, EncryptingHost, Family, Frontend, OverlayNetwork, Pool, Protocol,
    Subnet, Vni as CoreVni,
};
use orch_core::objects::encryption::{Encryption, HostKeys, PublicKey};
use orch_dataplane::trace::{self, Answer, Cluster, Host, Outcome, Packet, Sender, Transport};
use orch_ebpf_common::headers::SctpHeader;
use orch_ebpf_common::{DropReason, Network};
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::sample::{Index, select};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{FROM_CLIENT, Link};
use crate::world::{
    CLIENT_MAC, ENCRYPTION_PORT, GATEWAY, GATEWAY_MAC, GATEWAY_V6, HOST_MAC, INNER, LOCAL_MAC,
    NODE, OTHER_INNER, OTHER_NODE, PASS, REDIRECT, SHOT, VNI, World, published, published_v6, vip,
    vip_v6,
};

const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
/// Link-layer addresses of packets from the host's own network stack.
const FROM_HOST: Link = Link(HOST_MAC, HOST_MAC);
const CORE_VNI: CoreVni = CoreVni(VNI.get());
const PORT: u16 = 8080;

/// The same network twice: in the maps of the BPF programs, and as the desired state that the trace
/// uses for its prediction.
struct Twins {
    world: World,
    cluster: Cluster,
    /// The client's port in the latest packet. Each packet gets another one, so that no earlier
    /// flow affects the result.
    client_port: u16,
}

impl Twins {
    fn new() -> Self {
        let mut desired = DesiredNetwork::default();
        let subnet = |range: &str, gateway| Subnet {
            range: range.parse().unwrap(),
            gateway,
        };
        desired.networks.insert(
            CORE_VNI,
            OverlayNetwork {
                id: NetworkId::from_random(1),
                name: "sandbox".to_owned(),
                subnets: vec![
                    subnet("10.0.10.0/24", GATEWAY.into()),
                    subnet("fd00:a::/64", GATEWAY_V6.into()),
                ],
                internal: false,
                gateway_is_host: false,
                encryption: Default::default(),
            },
        );
        for of in Addresses::BOTH {
            for (address, node) in [(of.client, NODE), (of.local, NODE), (of.remote, OTHER_NODE)] {
                let node = IpAddr::from(node);
                desired.endpoints.insert((CORE_VNI, address), node);
            }
        }
        desired.peers = BTreeSet::from([OTHER_NODE.into()]);
        let attached = Addresses::BOTH.iter().flat_map(|of| [of.client, of.local]);
        let host = Host {
            desired: Arc::new(desired),
            published: BTreeMap::new(),
            addresses: Addresses::BOTH.iter().map(|of| of.node).collect(),
            tunnel_port: 4789,
            private_address: None,
            ejections: None,
            timers: None,
            attached: Some(attached.map(|address| (CORE_VNI, address)).collect()),
        };
        let mut cluster = Cluster::default();
        cluster.hosts.insert(NODE.into(), host);
        Self {
            world: World::new(),
            cluster,
            client_port: 40000,
        }
    }

    fn desired(&mut self) -> &mut DesiredNetwork {
        let host = self.cluster.hosts.get_mut(&NODE.into()).unwrap();
        Arc::make_mut(&mut host.desired)
    }

    /// Gives the virtual address and the published port of a family (IPv4 or IPv6) this one
    /// backend, or none.
    fn serve(&mut self, of: &Addresses, backend: Option<IpAddr>) {
        let vip_frontend = Frontend::Vip {
            vni: CORE_VNI,
            address: of.vip,
        };
        let published_frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port: PORT,
            address: Family::of(of.vip).unspecified(),
        };
        for (frontend, port) in [(vip_frontend, None), (published_frontend, Some(80))] {
            let of_core = |address| Backend {
                vni: CORE_VNI,
                address,
                port,
            };
            let pool = Pool {
                backends: backend.map(of_core).into_iter().collect(),
                ..Pool::default()
            };
            self.desired().frontends.insert(frontend, pool);
            let key = match (of.is_v4(), port) {
                (true, None) => vip(),
                (true, Some(_)) => published(PORT),
                (false, None) => vip_v6(),
                (false, Some(_)) => published_v6(PORT),
            };
            let backends: Vec<_> = backend
                .map(|address| (address.into(), port))
                .into_iter()
                .collect();
            self.world.lead(key, 1, &backends);
        }
    }

    fn internal(&mut self) {
        let network = Network {
            flags: Network::INTERNAL,
        };
        self.world.set("NETWORKS", VNI, network);
        let networks = &mut self.desired().networks;
        networks.get_mut(&CORE_VNI).unwrap().internal = true;
    }

    /// Encrypts the network. An internal one stays internal.
    fn encrypt(&mut self) {
        let network = self.desired().networks.get_mut(&CORE_VNI).unwrap();
        network.encryption = Encryption::Encrypted;
        let is_internal = network.internal;
        self.world.encrypt();
        if is_internal {
            let flags = Network::ENCRYPTED | Network::INTERNAL;
            self.world.set("NETWORKS", VNI, Network { flags });
        }
    }

    fn exchange_keys(&mut self) {
        self.world.exchange_keys();
        for (number, node) in [(1_u8, NODE), (2, OTHER_NODE)] {
            let keys = HostKeys {
                port: ENCRYPTION_PORT,
                main: PublicKey([number; 32]),
                knock: PublicKey([!number; 32]),
                detour: None,
            };
            let number = u16::from(number);
            let host = EncryptingHost {
                number,
                keys,
                has_fault: false,
            };
            self.desired().encrypting.insert(node.into(), host);
        }
    }

    /// Checks that the programs drop a packet because a key is missing. The trace names only this
    /// reason, but the programs also answer the packet with a refusal.
    fn assert_refused_without_key(&mut self, program: &str, frame: &[u8], packet: Packet) {
        let before = self.world.dropped(DropReason::NoKey);
        let (verdict, out) = self.world.run(program, frame);
        let found = shape(verdict, &out);
        assert!(matches!(found, Shape::Answered(_)), "{packet}: {found:?}");
        let counted = self.world.dropped(DropReason::NoKey) - before;
        assert_eq!(counted, 1, "{packet}");
    }

    /// Checks that the programs handle a packet as the trace predicts.
    fn agree(&mut self, sender: Sender, packet: Packet) {
        let hops = trace::trace(&self.cluster, NODE.into(), sender, packet);
        let [outcome] = hops[0].outcomes.as_slice() else {
            panic!("{packet}: {:?}", hops[0].outcomes)
        };
        let program = hops[0].program;
        self.client_port += 1;
        self.world.forget_refusals();
        let frame = frame(sender, packet, self.client_port);
        if matches!(outcome, Outcome::Dropped(DropReason::NoKey)) {
            return self.assert_refused_without_key(program, &frame, packet);
        }
        if let Outcome::Dropped(reason) = outcome {
            return self.world.assert_drop(program, &frame, *reason);
        }
        let (verdict, mut out) = self.world.run(program, &frame);
        if matches!(outcome, Outcome::Tunnelled { .. }) && self.desired().is_encrypted(CORE_VNI) {
            let inner = [INNER.octets(), OTHER_INNER.octets()].concat();
            assert_eq!(out[26..34], inner[..], "{packet}");
            // The carried frame follows the Ethernet, IPv4, UDP and VXLAN headers.
            out = out.split_off(50);
        }
        let description = self.cluster.words(outcome);
        assert_eq!(
            shape(verdict, &out),
            expected(outcome, sender),
            "{packet}: {description}"
        );
        if let Outcome::Tunnelled { packet: after, .. } = outcome {
            assert_eq!(
                addresses(&out),
                (after.source, after.destination),
                "{packet}"
            );
        }
    }
}

/// The part of a result that the test compares between the trace and the programs: where a packet
/// goes, or how it is answered.
#[derive(Debug, PartialEq, Eq)]
enum Shape {
    To([u8; 6]),
    Answered(Answer),
    Passed,
    Dropped,
}

fn shape(verdict: i32, out: &[u8]) -> Shape {
    match verdict {
        PASS => Shape::Passed,
        SHOT => Shape::Dropped,
        REDIRECT => {
            answer(out).map_or_else(|| Shape::To(out[..6].try_into().unwrap()), Shape::Answered)
        }
        other => panic!("verdict {other}"),
    }
}

/// The kind of answer in a frame, such as an echo reply or a reset. `None` if the frame is no
/// answer.
fn answer(frame: &[u8]) -> Option<Answer> {
    let (protocol, l4) = match frame[12] {
        0x08 => (frame[23], 34),
        _ => (frame[20], 54),
    };
    match (protocol, frame[l4], frame[l4 + 1]) {
        (1, 0, _) | (58, 129, _) => Some(Answer::Echo),
        (1, 3, 3) | (58, 1, 4) => Some(Answer::PortUnreachable),
        (1, 3, 1) | (58, 1, 3) => Some(Answer::HostUnreachable),
        (6, ..) if frame[l4 + 13] & 4 != 0 => Some(Answer::Reset),
        (132, ..) if frame[l4 + 12] == SctpHeader::ABORT => Some(Answer::Abort),
        _ => None,
    }
}

fn expected(outcome: &Outcome, sender: Sender) -> Shape {
    match outcome {
        Outcome::Delivered(_, address) => {
            let is_client = Addresses::BOTH.iter().any(|of| of.client == *address);
            Shape::To(if is_client { CLIENT_MAC } else { LOCAL_MAC })
        }
        Outcome::Tunnelled { .. } => Shape::To(GATEWAY_MAC),
        Outcome::Host if sender == Sender::Outside => Shape::Passed,
        Outcome::Host => Shape::To(HOST_MAC),
        Outcome::Outside(_) => Shape::Passed,
        Outcome::Answered(answer) => Shape::Answered(*answer),
        Outcome::Held | Outcome::Dropped(_) => Shape::Dropped,
    }
}

/// The source and destination addresses of a frame.
fn addresses(frame: &[u8]) -> (IpAddr, IpAddr) {
    let v4 = |at: usize| Ipv4Addr::from(<[u8; 4]>::try_from(&frame[at..at + 4]).unwrap());
    let v6 = |at: usize| Ipv6Addr::from(<[u8; 16]>::try_from(&frame[at..at + 16]).unwrap());
    match frame[12] {
        0x08 => (v4(26).into(), v4(30).into()),
        _ => (v6(22).into(), v6(38).into()),
    }
}

fn frame(sender: Sender, packet: Packet, client_port: u16) -> Vec<u8> {
    let link = match sender {
        Sender::Task(_) => FROM_CLIENT,
        Sender::Process => FROM_HOST,
        Sender::Outside => FROM_OUTSIDE,
    };
    let (carries, port) = match packet.transport {
        Transport::Ping => (Carries::EchoRequest, 0),
        Transport::Port(Protocol::Tcp, port) => (Carries::Syn, port),
        Transport::Port(Protocol::Udp, port) => (Carries::Udp, port),
        Transport::Port(Protocol::Sctp, port) => (Carries::Sctp(SctpHeader::INIT), port),
    };
    let from = SocketAddr::new(packet.source, client_port);
    let to = SocketAddr::new(packet.destination, port);
    Datagram::new(from, to, carries, b"abcdefghijklmnop").whole(link)
}

fn packet(source: IpAddr, destination: IpAddr, transport: Transport) -> Packet {
    Packet {
        source,
        destination,
        transport,
    }
}

const TCP: Transport = Transport::Port(Protocol::Tcp, PORT);
const UDP: Transport = Transport::Port(Protocol::Udp, PORT);
const SCTP: Transport = Transport::Port(Protocol::Sctp, PORT);
const TUNNEL: Transport = Transport::Port(Protocol::Udp, 4789);
const DNS: Transport = Transport::Port(Protocol::Udp, 53);
const TASK: Sender = Sender::Task(CORE_VNI);

/// More addresses to try: the network's gateway, an unused address of the network, and broadcast or
/// multicast addresses.
fn others(of: &Addresses) -> Vec<IpAddr> {
    let texts: &[&str] = match of.is_v4() {
        true => &["10.0.10.1", "10.0.10.200", "10.0.10.255", "224.0.0.251"],
        false => &["fd00:a::1", "fd00:a::200", "ff05::1:3"],
    };
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn trace_matches_programs_for_packets_of_tasks() {
    for of in Addresses::BOTH {
        for backend in [None, Some(of.local), Some(of.remote), Some(of.client)] {
            let mut twins = Twins::new();
            twins.serve(&of, backend);
            let targets = [of.vip, of.local, of.remote, of.node];
            for to in targets.into_iter().chain(others(&of)) {
                for transport in [TCP, UDP, SCTP, DNS, TUNNEL, Transport::Ping] {
                    twins.agree(TASK, packet(of.client, to, transport));
                }
            }
        }
    }
}

#[test]
fn trace_matches_programs_for_packets_of_host_processes() {
    for of in Addresses::BOTH {
        for backend in [None, Some(of.local), Some(of.remote)] {
            let mut twins = Twins::new();
            twins.serve(&of, backend);
            let nobodies = others(&of).into_iter().filter(|to| !to.is_multicast());
            for to in [of.vip, of.local, of.remote].into_iter().chain(nobodies) {
                for transport in [TCP, UDP, SCTP, DNS, Transport::Ping] {
                    twins.agree(Sender::Process, packet(of.node, to, transport));
                }
            }
        }
    }
}

#[test]
fn trace_matches_programs_for_tasks_of_internal_networks() {
    for of in Addresses::BOTH {
        let mut twins = Twins::new();
        twins.internal();
        for to in [of.outside, of.node, others(&of)[0], of.local] {
            for transport in [TCP, DNS, Transport::Ping] {
                twins.agree(TASK, packet(of.client, to, transport));
            }
        }
    }
}

#[test]
fn trace_matches_programs_for_spoofed_sources() {
    for of in Addresses::BOTH {
        let mut twins = Twins::new();
        twins.agree(TASK, packet(of.outside, of.vip, TCP));
    }
}

#[test]
fn trace_matches_programs_for_packets_from_outside() {
    for of in Addresses::BOTH {
        // The IPv4 tasks are backends for both families, because the programs can also lead IPv6
        // clients to tasks with IPv4 addresses.
        let v4 = Addresses::V4;
        for backend in [
            None,
            Some(of.local),
            Some(of.remote),
            Some(v4.local),
            Some(v4.remote),
        ] {
            let mut twins = Twins::new();
            twins.serve(&of, backend);
            for to in [of.node, OTHER_NODE.into()] {
                for transport in [TCP, UDP, Transport::Ping] {
                    if to.is_ipv4() == of.is_v4() {
                        twins.agree(Sender::Outside, packet(of.outside, to, transport));
                    }
                }
            }
        }
    }
}

/// Number of random worlds. [`PACKETS`] is the number of random packets in each.
const WORLDS: usize = 16;
const PACKETS: usize = 150;

/// A random backend, or none, for the virtual address and the published port of a family.
fn any_backend(of: Addresses) -> impl Strategy<Value = Option<IpAddr>> {
    select(vec![None, Some(of.local), Some(of.remote), Some(of.client)])
}

fn any_transport() -> impl Strategy<Value = Transport> {
    let protocols = select(vec![Protocol::Tcp, Protocol::Udp, Protocol::Sctp]);
    let ports = select(vec![PORT, 53, 80, 4789, 2377, 31000]);
    let port = (protocols, ports).prop_map(|(protocol, port)| Transport::Port(protocol, port));
    prop_oneof![1 => Just(Transport::Ping), 4 => port]
}

/// A random packet from a task, from a process of the host, or from a client outside.
fn any_packet() -> impl Strategy<Value = (Sender, Packet)> {
    let of = select(Addresses::BOTH.to_vec());
    let sender = select(vec![TASK, Sender::Process, Sender::Outside]);
    let parts = (of, sender, any_transport(), any::<Index>());
    parts.prop_map(|(of, sender, transport, to)| {
        let tasks = [of.vip, of.local, of.remote, of.client].into_iter();
        let within = tasks.chain(others(&of));
        let targets: Vec<IpAddr> = match sender {
            Sender::Outside => vec![of.node],
            Sender::Process => within.filter(|to| !to.is_multicast()).collect(),
            Sender::Task(_) => within.chain([of.node]).collect(),
        };
        let source = match sender {
            Sender::Task(_) => of.client,
            Sender::Process => of.node,
            Sender::Outside => of.outside,
        };
        (sender, packet(source, *to.get(&targets), transport))
    })
}

fn draw<S: Strategy>(runner: &mut TestRunner, strategy: S) -> S::Value {
    strategy.new_tree(runner).unwrap().current()
}

#[test]
fn trace_matches_programs_for_random_packets_in_random_worlds() {
    // Every run of this test has the same worlds and packets.
    let mut runner = TestRunner::deterministic();
    for number in 0..WORLDS {
        let mut twins = Twins::new();
        for of in Addresses::BOTH {
            let backend = draw(&mut runner, any_backend(of));
            twins.serve(&of, backend);
        }
        if draw(&mut runner, any::<bool>()) {
            twins.internal();
        }
        // Half of the worlds have an encrypted network. In half of those, the hosts have also
        // exchanged their WireGuard keys.
        if number % 4 >= 2 {
            twins.encrypt();
        }
        if number % 4 == 3 {
            twins.exchange_keys();
        }
        for _ in 0..PACKETS {
            let (sender, packet) = draw(&mut runner, any_packet());
            twins.agree(sender, packet);
        }
    }
}
