//! An established TCP connection on each main path, as one node sees it.

use std::net::Ipv4Addr;
use std::process::Command;

use nix::net::if_::if_nametoindex;
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use orch_ebpf_common::{
    Address, Be16, Delivery, EndpointKey, Floating, Flow, FlowKey, Frontend, FrontendKey,
    MacAddress, Origin, Phase, Tag, Uplink, Vni,
};

use super::meter::{Calls, Meter};
use crate::frames::{FROM_CLIENT, FROM_OTHER_NODE, Link, Side, segment, syn, wrapped};
use crate::world::{
    CLIENT, GATEWAY_MAC, LOCAL, LOOPBACK, NODE, OTHER_NODE, OUTSIDE, PASS, REDIRECT, REMOTE, VIP,
    VNI, World, published,
};
use Entry::{Host, Outside, Task, Tunnel};

const REMOTE_VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 101);
const FLOATING: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 50);
const HOST_LINK: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 1);
const MESH: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 2);
/// The published ports whose backends are on this node, and on the other one.
const HERE: u16 = 8080;
const THERE: u16 = 8081;
/// The bytes that the tunnel adds to a frame.
const TUNNEL_HEADERS: usize = 50;

/// Where a packet enters the node's programs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry {
    Task,
    Host,
    Outside,
    Tunnel,
}

impl Entry {
    fn program(self) -> &'static str {
        match self {
            Task => "task_ingress",
            Host => "host_ingress",
            Outside | Tunnel => "uplink_ingress",
        }
    }

    /// `tag` is what the other node passes along with a packet.
    fn frame(self, tag: Tag, build: impl Fn(Link) -> Vec<u8>) -> Vec<u8> {
        match self {
            Task | Host => build(FROM_CLIENT),
            Outside => build(FROM_OTHER_NODE),
            Tunnel => wrapped(&build(Link(GATEWAY_MAC, tag.mac().0))),
        }
    }
}

/// The name, the requests' entry, the client, the server, and the replies' entry. Replies have none
/// if they pass no program, or if they would come from a second local task.
type Path = (&'static str, Entry, Ipv4Addr, Side, Option<Entry>);

#[rustfmt::skip]
const PATHS: [Path; 11] = [
    ("task to task, same node", Task, CLIENT, (LOCAL, 80), None),
    ("task to task, other node", Task, CLIENT, (REMOTE, 80), Some(Tunnel)),
    ("VIP, same node", Task, CLIENT, (VIP, 80), None),
    ("VIP, other node", Task, CLIENT, (REMOTE_VIP, 80), Some(Tunnel)),
    ("published port, same node", Outside, OUTSIDE, (NODE, HERE), Some(Task)),
    ("published port, ingress node", Outside, OUTSIDE, (NODE, THERE), Some(Tunnel)),
    ("published port, backend's node", Tunnel, OUTSIDE, (CLIENT, 80), Some(Task)),
    ("floating IP, ingress node", Outside, OUTSIDE, (FLOATING, THERE), Some(Tunnel)),
    ("task to an external server", Task, CLIENT, (OUTSIDE, 443), Some(Outside)),
    ("127.0.0.1:published", Host, HOST_LINK, (MESH, HERE), Some(Task)),
    ("host to host, port not published", Outside, OTHER_NODE, (NODE, 50_000), None),
];

/// The calls for a packet.
pub struct Cost {
    pub packet: String,
    /// If it is the connection's first in a tick of the kernel's clock.
    pub first: Calls,
    /// If it finds the decisions in the caches.
    pub later: Calls,
}

struct Packet {
    name: String,
    entry: Entry,
    frame: Vec<u8>,
    verdict: i32,
}

pub struct Traffic {
    pub world: World,
    meter: Meter,
    uplink: u32,
    /// The request and the reply of each path.
    connections: Vec<Vec<Packet>>,
}

impl Traffic {
    pub fn establish() -> Self {
        // The caches belong to a CPU.
        let mut cpu = CpuSet::new();
        cpu.set(sched_getcpu().unwrap()).unwrap();
        sched_setaffinity(Pid::from_raw(0), &cpu).unwrap();
        let mut world = World::new();
        let uplink = connect(&mut world);
        serve(&mut world);
        let meter = Meter::new(&mut world, &[Task, Host, Outside].map(Entry::program));
        let mut traffic = Self {
            world,
            meter,
            uplink,
            connections: Vec::new(),
        };
        for (port, path) in (40_000..).zip(PATHS) {
            traffic.open(path, port);
        }
        for (key, mut flow) in traffic.world.flows() {
            flow.phase = Phase::Established as u8;
            traffic.world.set("FLOWS", key, flow);
        }
        // Once a second, a packet also updates its flows.
        traffic.measure();
        traffic
    }

    fn open(&mut self, (name, entry, client, server, back): Path, port: u16) {
        let client = (client, port);
        let (mut sent, mut tag) = (syn(FROM_CLIENT, client, server), Tag::NONE);
        if entry == Tunnel {
            enter_by_other_node(&mut self.world, client, server);
        } else {
            let frame = entry.frame(tag, |link| syn(link, client, server));
            ((_, sent), _) = self.meter.run(entry.program(), self.device(entry), &frame);
        }
        if back == Some(Tunnel) {
            sent.drain(..TUNNEL_HEADERS);
            let carried = Tag::of_mac(MacAddress(sent[6..12].try_into().unwrap()));
            tag = if carried.is_some() { carried } else { tag };
        }
        let side = |address: usize, port: usize| {
            let address = <[u8; 4]>::try_from(&sent[address..address + 4]).unwrap();
            let port = u16::from_be_bytes([sent[port], sent[port + 1]]);
            (Ipv4Addr::from(address), port)
        };
        let request = Packet {
            name: format!("{name}: request"),
            entry,
            frame: entry.frame(Tag::NONE, |link| segment(link, client, server, b"?")),
            verdict: if client.0 == OTHER_NODE {
                PASS
            } else {
                REDIRECT
            },
        };
        let reply = back.map(|entry| Packet {
            name: format!("{name}: reply"),
            entry,
            frame: entry.frame(tag, |link| segment(link, side(30, 36), side(26, 34), b"!")),
            verdict: REDIRECT,
        });
        let packets = [request].into_iter().chain(reply);
        self.connections.push(packets.collect());
    }

    fn device(&self, entry: Entry) -> u32 {
        match entry {
            Task | Host => LOOPBACK,
            Outside | Tunnel => self.uplink,
        }
    }

    /// Lets each connection make two round trips in a tick of its own.
    pub fn measure(&mut self) -> Vec<Cost> {
        let mut costs = Vec::new();
        for packets in &self.connections {
            self.meter.next_tick();
            let devices = Vec::from_iter(packets.iter().map(|packet| self.device(packet.entry)));
            let mut round_trip = || {
                Vec::from_iter(packets.iter().zip(&devices).map(|(packet, device)| {
                    let program = packet.entry.program();
                    let ((verdict, _), calls) = self.meter.run(program, *device, &packet.frame);
                    assert_eq!(verdict, packet.verdict, "{}", packet.name);
                    calls
                }))
            };
            let calls = round_trip().into_iter().zip(round_trip());
            costs.extend(
                packets
                    .iter()
                    .zip(calls)
                    .map(|(packet, (first, later))| Cost {
                        packet: packet.name.clone(),
                        first,
                        later,
                    }),
            );
        }
        costs
    }
}

/// Gives the node an uplink with a default route and a floating IP, and returns its index. Devices
/// get the addresses to which frames are sent, because other frames take another call.
fn connect(world: &mut World) -> u32 {
    world.reach_other_node();
    let shown = |mac: [u8; 6]| mac.map(|byte| format!("{byte:02x}")).join(":");
    for words in [
        format!("link set lo address {} up", shown(GATEWAY_MAC)),
        format!("link set out address {}", shown(FROM_OTHER_NODE.0)),
        "route add default via 192.0.2.254".to_owned(),
    ] {
        let done = Command::new("ip").args(words.split(' ')).status();
        assert!(done.unwrap().success(), "ip {words}");
    }
    let ifindex = if_nametoindex("out").unwrap();
    let (vni, address) = (Vni::HOST, Address::from(FLOATING));
    let uplink = Uplink {
        v4: NODE.into(),
        v6: Address::UNSPECIFIED,
    };
    world.set("UPLINKS", ifindex, uplink);
    let local = 1 | Floating::local(1);
    world.set("LOCAL_ADDRESSES", EndpointKey { vni, address }, local);
    let floating = Floating {
        address,
        ifindex,
        ..Floating::default()
    };
    world.set("FLOATING", 1_u32, floating);
    ifindex
}

fn serve(world: &mut World) {
    let counted = Frontend {
        service: 5,
        ..Frontend::default()
    };
    for (frontend, backend) in [
        (FrontendKey::vip(VNI, VIP.into()), (LOCAL, None)),
        (FrontendKey::vip(VNI, REMOTE_VIP.into()), (REMOTE, None)),
        (published(HERE), (CLIENT, Some(80))),
        (published(THERE), (REMOTE, Some(80))),
    ] {
        world.serve_with(frontend, 1, &[backend], counted);
    }
}

/// Writes the flows that the VXLAN device's program would, which a test run cannot reach.
fn enter_by_other_node(world: &mut World, client: Side, task: Side) {
    for (from, to, delivery, origin) in [
        (client, task, Delivery::Endpoint, Origin::Ingress),
        (task, client, Delivery::Tunnel, Origin::Reply),
    ] {
        let key = FlowKey {
            vni: VNI,
            source: from.0.into(),
            destination: to.0.into(),
            source_port: Be16::new(from.1),
            destination_port: Be16::new(to.1),
            protocol: 6,
            ..FlowKey::default()
        };
        let flow = Flow {
            source: key.source,
            destination: key.destination,
            source_port: key.source_port,
            destination_port: key.destination_port,
            vni: VNI,
            node: OTHER_NODE.into(),
            delivery: delivery as u8,
            origin: origin as u8,
            ..Flow::default()
        };
        world.set("FLOWS", key, flow);
    }
}
