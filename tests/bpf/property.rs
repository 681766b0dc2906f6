//! Sends random conversations through the BPF programs, and compares the results with a simple
//! model of address translation.
//!
//! For each conversation, the model has the addresses and ports as its client sees them, and as its
//! server sees them. No two conversations may look the same to a server. The test builds every
//! expected frame from these addresses and ports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use orch_ebpf_common::{Be16, FrontendKey, Tag};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseResult, TestRunner};

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{ADVERTISED, FROM_CLIENT, Link, TO_CLIENT, TUNNEL};
use crate::world::{GATEWAY_MAC, LOCAL_MAC, REDIRECT, TASK_PORTS, VNI, World};

const SERVICE_PORT: u16 = 6379;
const PUBLISHED_PORT: u16 = 8080;
/// A published port that leads IPv6 clients to tasks with IPv4 addresses.
const CROSSING_PORT: u16 = 8081;
const TARGET_PORT: u16 = 80;
const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
/// Number of random test cases. Each is a list of one to eleven conversations.
const CASES: u32 = 60;

/// The kinds of client and of destination that a conversation has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    /// A task uses a service.
    Vip,
    /// An outside client uses a published port.
    Published,
    /// An outside IPv6 client uses a published port whose tasks have only IPv4 addresses.
    Crossing,
    /// A task connects to a server outside.
    Egress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protocol {
    Tcp,
    Udp,
    UdpUnchecked,
    Sctp,
    Echo,
}

#[derive(Debug, Clone)]
struct Conversation {
    family: usize,
    way: Way,
    protocol: Protocol,
    /// The client's port. It is one of only four, so that conversations compete for ports.
    port: u16,
    /// Size of the fragments in which request and answer are sent. `None` if they are sent whole.
    /// Ignored for TCP and SCTP, whose packets are always sent whole.
    fragment: Option<usize>,
    question: Vec<u8>,
    answer: Vec<u8>,
}

fn conversations() -> impl Strategy<Value = Vec<Conversation>> {
    let way = prop_oneof![
        Just(Way::Vip),
        Just(Way::Published),
        Just(Way::Crossing),
        Just(Way::Egress)
    ];
    let protocol = prop_oneof![
        Just(Protocol::Tcp),
        Just(Protocol::Udp),
        Just(Protocol::UdpUnchecked),
        Just(Protocol::Sctp),
        Just(Protocol::Echo),
    ];
    let fragment = prop::option::of((1..=40_usize).prop_map(|units| units * 8));
    let payload = || prop::collection::vec(any::<u8>(), 0..600);
    let ports = (0..2_usize, 40000..40004_u16);
    let one = (way, protocol, ports, fragment, payload(), payload()).prop_map(
        |(way, protocol, (family, port), fragment, question, answer)| Conversation {
            family,
            way: match (way, protocol) {
                // Pings always go to a server outside, whichever destination was chosen at random,
                // because pings to a service or to the host would not reach a task.
                (_, Protocol::Echo) => Way::Egress,
                (Way::Crossing, Protocol::UdpUnchecked | Protocol::Sctp) => Way::Published,
                _ => way,
            },
            protocol,
            port,
            // Conversations between IPv6 and IPv4 are sent whole, because the programs do not
            // translate fragments between these families.
            fragment: fragment.filter(|_| way != Way::Crossing),
            question,
            answer,
        },
    );
    prop::collection::vec(one, 1..12)
}

/// The addresses and ports of client and server, as one of these two sees them.
type Sides = (SocketAddr, SocketAddr);

fn side(address: impl Into<IpAddr>, port: u16) -> SocketAddr {
    (address.into(), port).into()
}

impl Conversation {
    const fn addresses(&self) -> Addresses {
        Addresses::BOTH[self.family]
    }

    /// The addresses and ports of client and server, as the client sees them.
    fn asked(&self) -> Sides {
        let at = self.addresses();
        match self.way {
            Way::Vip => (side(at.client, self.port), side(at.vip, SERVICE_PORT)),
            Way::Published => (side(at.outside, self.port), side(at.node, PUBLISHED_PORT)),
            Way::Crossing => {
                let at = Addresses::V6;
                (side(at.outside, self.port), side(at.node, CROSSING_PORT))
            }
            Way::Egress if self.protocol == Protocol::Echo => {
                (side(at.client, self.port), side(at.outside, 0))
            }
            Way::Egress => (side(at.client, self.port), side(at.outside, 443)),
        }
    }

    /// The addresses and ports that the server may see, one pair for each possible server, and the
    /// link-layer addresses of frames to that server. `port` is the client's port after
    /// translation.
    fn may_be_served(&self, port: u16) -> Vec<(Sides, Link)> {
        let (client, server) = self.asked();
        let at = match self.way {
            Way::Crossing => Addresses::V4,
            Way::Vip | Way::Published | Way::Egress => self.addresses(),
        };
        // The node advertises its IPv4 address, so its other one may move.
        let hint = Tag::movable(&server.ip().into(), Be16::new(server.port()));
        let tunnel = match (self.protocol, server.ip()) {
            (Protocol::Tcp, ip) if ip == Addresses::V4.node => ADVERTISED,
            (Protocol::Tcp, ip) if ip == Addresses::V6.node => Link(GATEWAY_MAC, hint.mac().0),
            _ => TUNNEL,
        };
        let backends = [
            (at.client, TO_CLIENT),
            (at.local, TO_LOCAL),
            (at.remote, tunnel),
        ];
        match self.way {
            Way::Egress => vec![((side(at.node, port), server), FROM_CLIENT)],
            Way::Vip => backends
                .map(|(backend, link)| {
                    // If the client is its own backend, its packets seem to come from the service's
                    // virtual address.
                    let source = if client.ip() == backend {
                        server.ip()
                    } else {
                        client.ip()
                    };
                    ((side(source, port), side(backend, SERVICE_PORT)), link)
                })
                .to_vec(),
            Way::Published | Way::Crossing => backends
                .map(|(backend, link)| {
                    let source = if self.way == Way::Crossing {
                        at.node
                    } else {
                        client.ip()
                    };
                    ((side(source, port), side(backend, TARGET_PORT)), link)
                })
                .to_vec(),
        }
    }

    /// The program that gets the client's requests, and the link-layer addresses of their frames.
    const fn entry(&self) -> (&'static str, Link) {
        match self.way {
            Way::Vip | Way::Egress => ("task_ingress", FROM_CLIENT),
            Way::Published | Way::Crossing => ("uplink_ingress", FROM_OUTSIDE),
        }
    }

    /// The program that gets the server's answers, and the link-layer addresses of their frames,
    /// before and after the program has run.
    const fn return_entry(&self) -> (&'static str, Link, Link) {
        match self.way {
            Way::Vip => ("task_ingress", FROM_CLIENT, TO_CLIENT),
            // The frame keeps its old link-layer addresses. The kernel writes those of the next hop
            // when it carries out the redirect.
            Way::Published | Way::Crossing => ("task_ingress", FROM_CLIENT, FROM_CLIENT),
            Way::Egress => ("uplink_ingress", FROM_OUTSIDE, TO_CLIENT),
        }
    }

    /// A packet as its receiver gets it, with these addresses and ports. The node is a hop unless
    /// both ends are tasks.
    fn received(&self, sent: &Datagram, from: SocketAddr, to: SocketAddr) -> Datagram {
        Datagram {
            hops: sent.hops - u8::from(self.way != Way::Vip),
            ..sent.between(from, to)
        }
    }

    const fn opening(&self) -> Carries {
        match self.protocol {
            Protocol::Tcp => Carries::Syn,
            Protocol::Udp => Carries::Udp,
            Protocol::UdpUnchecked => Carries::UdpUnchecked,
            Protocol::Sctp => Carries::Sctp(1),
            Protocol::Echo => Carries::EchoRequest,
        }
    }

    const fn later(&self) -> Carries {
        match self.protocol {
            Protocol::Tcp => Carries::Segment,
            Protocol::Sctp => Carries::Sctp(0),
            Protocol::Udp | Protocol::UdpUnchecked | Protocol::Echo => self.opening(),
        }
    }

    const fn answering(&self) -> Carries {
        match self.protocol {
            Protocol::Tcp => Carries::SynAck,
            Protocol::Sctp => Carries::Sctp(2),
            Protocol::Echo => Carries::EchoReply,
            Protocol::Udp | Protocol::UdpUnchecked => self.opening(),
        }
    }

    fn question(&self, carries: Carries) -> Datagram {
        let (from, to) = self.asked();
        Datagram::new(from, to, carries, &self.question)
    }

    /// The frames of a packet. TCP and SCTP packets are never fragmented here, because these
    /// protocols split their payload themselves.
    fn frames(&self, datagram: &Datagram, link: Link) -> Vec<Vec<u8>> {
        match (self.protocol, self.fragment) {
            (Protocol::Tcp | Protocol::Sctp, _) | (_, None) => vec![datagram.whole(link)],
            (_, Some(size)) => datagram.fragments(link, size),
        }
    }
}

/// The addresses and ports of all conversations so far, as their clients and servers see them.
#[derive(Default)]
struct Model {
    /// For each conversation, the addresses and ports that the server sees. The key is the
    /// protocol, with the addresses and ports that the client sees.
    served: BTreeMap<(u8, SocketAddr, SocketAddr), Sides>,
    /// For each conversation, the addresses and ports that the client sees. The key is the
    /// protocol, with the addresses and ports that the server sees.
    asked: BTreeMap<(u8, SocketAddr, SocketAddr), Sides>,
}

impl Model {
    /// Records the addresses and ports that a conversation's server sees. Fails if they have
    /// changed, or if another conversation has the same ones.
    fn note(&mut self, conversation: &Conversation, served: Sides) -> TestCaseResult {
        let protocol = match conversation.protocol {
            Protocol::Tcp => 6,
            Protocol::Udp | Protocol::UdpUnchecked => 17,
            Protocol::Sctp => 132,
            Protocol::Echo => 1,
        };
        let asked = conversation.asked();
        let before = self.served.insert((protocol, asked.0, asked.1), served);
        prop_assert!(
            before.is_none_or(|before| before == served),
            "moved from {before:?}"
        );
        let other = self.asked.insert((protocol, served.0, served.1), asked);
        prop_assert!(
            other.is_none_or(|other| other == asked),
            "looks like {other:?}"
        );
        Ok(())
    }
}

/// Runs a program on all frames of a request or an answer, and returns the resulting frames.
fn run_all(world: &mut World, program: &str, frames: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let fates = frames.iter().map(|frame| world.run(program, frame));
    fates
        .map(|(verdict, frame)| {
            assert_eq!(verdict, REDIRECT, "{program}");
            frame
        })
        .collect()
}

/// Sends a request, and returns the addresses and ports that the server sees.
fn ask(world: &mut World, conversation: &Conversation, carries: Carries) -> Sides {
    let question = conversation.question(carries);
    let (program, link) = conversation.entry();
    let met = run_all(world, program, &conversation.frames(&question, link));
    let in_parts = conversation.fragment.is_some()
        && !matches!(conversation.protocol, Protocol::Tcp | Protocol::Sctp);
    let fragment_header = if in_parts { 8 } else { 0 };
    let transport = match met[0][12..14] {
        [0x08, 0x00] => 34,
        _ => 54 + fragment_header,
    };
    let at = match conversation.protocol {
        // A ping has an identifier instead of a port. It is after the type, the code and the
        // checksum.
        Protocol::Echo => transport + 4,
        Protocol::Tcp | Protocol::Udp | Protocol::UdpUnchecked | Protocol::Sctp => transport,
    };
    let port = [met[0][at], met[0][at + 1]];
    let port = u16::from_be_bytes(port);
    assert!(
        port == conversation.port || TASK_PORTS.contains(&port),
        "{port}"
    );
    let served = conversation
        .may_be_served(port)
        .into_iter()
        .find(|(sides, link)| {
            let seen = conversation.received(&question, sides.0, sides.1);
            // Only a connection's first segment in a clock tick is sure to have its hint.
            let may_lack_hint = matches!(carries, Carries::Segment) && link.1[1] == b'm';
            met == conversation.frames(&seen, *link)
                || (may_lack_hint && met == conversation.frames(&seen, TUNNEL))
        });
    let (served, _) = served.unwrap_or_else(|| panic!("no server should get {met:02x?}"));
    served
}

/// Sends a server's answer, and checks that the client gets it from the address to which the client
/// has sent its request.
fn answer(world: &mut World, conversation: &Conversation, served: Sides, carries: Carries) {
    let (program, link, back) = conversation.return_entry();
    let asked = conversation.asked();
    let given = Datagram::new(served.1, served.0, carries, &conversation.answer);
    let expected = conversation.received(&given, asked.1, asked.0);
    let seen = run_all(world, program, &conversation.frames(&given, link));
    assert_eq!(seen, conversation.frames(&expected, back));
}

fn hold(world: &mut World, conversations: &[Conversation]) -> TestCaseResult {
    world.forget_conversations();
    let mut model = Model::default();
    for conversation in conversations {
        let served = ask(world, conversation, conversation.opening());
        model.note(conversation, served)?;
        answer(world, conversation, served, conversation.answering());
    }
    // All conversations must continue, although others have begun since.
    for conversation in conversations {
        let served = ask(world, conversation, conversation.later());
        model.note(conversation, served)?;
        answer(world, conversation, served, conversation.answering());
    }
    Ok(())
}

#[test]
fn translation_of_random_flows_matches_a_model_in_both_directions() {
    let mut world = World::new();
    for at in Addresses::BOTH {
        for backend in [at.local, at.remote] {
            world.also_has(VNI, backend);
        }
        let backends = |port| [at.client, at.local, at.remote].map(|task| (task.into(), port));
        world.lead(FrontendKey::vip(VNI, at.vip.into()), 1, &backends(None));
        for protocol in [6, 17, 132] {
            let port = Be16::new(PUBLISHED_PORT);
            let frontend = FrontendKey::published(at.is_v4(), protocol, port);
            world.lead(frontend, 1, &backends(Some(TARGET_PORT)));
            if at.is_v4() {
                let frontend = FrontendKey::published(false, protocol, Be16::new(CROSSING_PORT));
                world.lead(frontend, 1, &backends(Some(TARGET_PORT)));
            }
        }
    }
    let world = RefCell::new(world);
    let config = Config {
        cases: CASES,
        failure_persistence: None,
        ..Config::default()
    };
    TestRunner::new(config)
        .run(&conversations(), |list| {
            hold(&mut world.borrow_mut(), &list)
        })
        .unwrap_or_else(|failure| panic!("{failure}"));
}
