//! Handles the packets that tasks of this host send: answers ARP, neighbour and DNS queries, checks
//! the source address, and delivers the other packets or decides what happens to them.

use aya_ebpf::bindings::TC_ACT_SHOT;
use orch_ebpf_common::headers::ETHERTYPE_ARP;
use orch_ebpf_common::{
    Address, Attachment, Config, Delivery, DropReason, EndpointKey, Flow, FrontendKey, Origin,
    SandboxAddressKey, Subnet, Vni, dns,
};

use crate::conntrack::{asked_address, follow, fragment, new_flow, recent};
use crate::kernel::clock;
use crate::kernel::skb::Skb;
use crate::lb::{frontend, refusal, service};
use crate::parse::packet::{Headers, Kind, Packet};
use crate::policy;
use crate::respond::{arp, dns as names, ndp};
use crate::route::decision::{
    ECHOED, HOST_UNREACHABLE, OPEN, Outcome, PUBLISHED, REFUSED, verdict,
};
use crate::route::exit::ReplyPath;
use crate::route::{deliver, egress, gateway, settle};
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};

/// Handles one frame that a task has sent through its veth.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    let config = maps::config()?;
    if skb.is_ip() {
        return send(Packet::new(skb, config, Headers::room()?));
    }
    match skb.ether_type() {
        ETHERTYPE_ARP if !skb.is_of_vlan() => Ok(arp::answer(skb, attachment(skb)?)),
        _ => Err(DropReason::UnsupportedEtherType),
    }
}

#[inline(always)]
fn attachment(skb: Skb) -> Result<&'static Attachment, DropReason> {
    maps::attachment(&skb.ifindex()).ok_or(DropReason::UnknownInterface)
}

#[inline(always)]
fn send(mut packet: Packet) -> Outcome {
    packet.comes_from_task();
    packet.read()?;
    let way = recent::way(&packet, Vni::HOST);
    if let Some(way) = way
        && let Some(endpoint) = way.straight()
    {
        return settle::settle(&packet, deliver::unchanged(&packet, way.vni, endpoint));
    }
    let scratch = scratch()?;
    match way {
        Some(way) => packet.note_key(&mut scratch.key, way.vni),
        None => {
            let attachment = attachment(packet.skb)?;
            if packet.kind == Kind::Neighbour {
                return Ok(ndp::answer(&packet, attachment));
            }
            // A remembered decision skips this, but lasts only for one tick.
            if attachment.lease_end != 0 && has_lease_ended(attachment) {
                return Err(DropReason::LeaseExpired);
            }
            if packet.ip.destination.is_to_many() {
                return Err(DropReason::Multicast);
            }
            let vni = source_network(&packet, attachment)?;
            if packet.asks_dns()
                && let Some(outcome) = names::answer(&packet, scratch, attachment, vni)
            {
                return outcome;
            }
            fragment::follow_first(&mut packet, vni);
            packet.note_key(&mut scratch.key, vni);
            asked_address::correct_key(&mut packet, scratch, attachment);
            if let Some(denial) = policy::tasks::denial(&packet, scratch) {
                return settle::settle(&packet, denial);
            }
        }
    }
    let outcome = match follow::follow(&packet, scratch, way) {
        Some(outcome) => outcome,
        None => Ok(decide(&packet, scratch)),
    };
    settle::settle(&packet, outcome)
}

/// Not inlined, to save stack.
#[inline(never)]
fn has_lease_ended(attachment: &Attachment) -> bool {
    clock::since_boot() >= attachment.lease_end
}

/// The network to which the packet's source address belongs. A container with several interfaces
/// may send a reply by another interface than the one by which the request came. So the addresses
/// of all its interfaces are accepted as the source, and no others. Any other source is an error,
/// and the packet is dropped.
#[inline(always)]
fn source_network(packet: &Packet, attachment: &Attachment) -> Result<Vni, DropReason> {
    let address = packet.ip.source;
    if address == attachment.address(packet.ip.is_v4) && address != Address::UNSPECIFIED {
        return Ok(attachment.vni);
    }
    other_network(packet, attachment)
        .copied()
        .ok_or(DropReason::SpoofedSource)
}

/// The network in which the container has the packet's source address, if that address belongs to
/// another interface of the container. Not inlined, to save stack.
#[inline(never)]
fn other_network(packet: &Packet, attachment: &Attachment) -> Option<&'static Vni> {
    maps::sandbox_address(&SandboxAddressKey {
        sandbox: attachment.sandbox,
        address: packet.ip.source,
    })
}

/// Decides what happens to a task's packet that has no usable flow, by its destination: a virtual
/// address, a task, another address of the network, or an address outside of it. A packet to a task
/// is usually delivered at once, without a flow. Returns a decision or a [`verdict`].
#[inline(never)]
fn decide(packet: &Packet, scratch: &mut Scratch) -> i32 {
    verdict(try_decide(packet, scratch))
}

#[inline(always)]
fn try_decide(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    let vni = scratch.key.vni;
    if let Some(frontend) = maps::frontend(&FrontendKey::vip(vni, scratch.key.destination)) {
        scratch.reply_path = ReplyPath::TASK;
        return Ok(service::virtual_address(packet, scratch, frontend));
    }
    if let Some(endpoint) = maps::endpoint(&EndpointKey {
        vni,
        address: scratch.key.destination,
    }) {
        if packet.may_open() && new_flow::has_way_back(scratch) {
            // This packet goes directly to a task, but the same two tasks already use the same
            // ports in a conversation through a virtual address. Replies to this packet would be
            // taken for replies of that conversation. So this packet gets a flow with another
            // source port.
            return new_flow::direct(scratch, ReplyPath::TASK);
        }
        policy::tasks::note_handshake(packet, scratch);
        if packet.config.flags & Config::POLICY == 0 {
            policy::tasks::note_datagram(packet, scratch);
        }
        recent::remember(packet, Vni::HOST, endpoint);
        return deliver::unchanged(packet, vni, endpoint);
    }
    match maps::subnet(vni, scratch.key.destination) {
        Some(subnet) => inside(packet, scratch, subnet),
        None => Ok(egress::leave(packet, scratch)),
    }
}

/// Decides what happens to a packet whose destination is in the task's network, but belongs neither
/// to a service nor to a task. The gateway answers pings, passes DNS queries to the daemon's name
/// server, leads the HTTP proxy to services and a Compose project's tasks to the host, and refuses
/// the rest, including queries to port 53 in an internal network. Broadcasts are dropped, and all
/// other addresses are unreachable.
#[inline(always)]
fn inside(packet: &Packet, scratch: &mut Scratch, subnet: &Subnet) -> Outcome {
    let destination = packet.ip.destination;
    if destination == subnet.broadcast {
        return Err(DropReason::Multicast);
    }
    if destination != subnet.gateway {
        // A packet of an established TCP or SCTP connection is refused with a TCP reset or an SCTP
        // ABORT, because such connections ignore ICMP "unreachable".
        let within = matches!(packet.kind, Kind::Tcp | Kind::Sctp) && !packet.opens();
        return Ok(if within { REFUSED } else { HOST_UNREACHABLE });
    }
    if packet.kind == Kind::EchoRequest {
        return Ok(ECHOED);
    }
    if gateway::leads_to_host(&scratch.key, subnet) {
        return Ok(egress::through_gateway(packet, scratch));
    }
    // The daemon's name server forwards queries to the outside, so tasks of internal networks must
    // not use it. Queries to the port `LED_PORT` are an exception. They were meant for Docker's
    // resolver, and the socket hooks redirected them. The daemon forwards them to that resolver,
    // which knows whether the container may ask outside servers.
    let port = packet.destination_port;
    let is_led = port == dns::LED_PORT || port == dns::CHALLENGE_PORT;
    if packet.has_ports() && (is_led || port == dns::PORT && !egress::is_internal(scratch.key.vni)?)
    {
        return to_name_server(packet, scratch);
    }
    if packet.kind == Kind::Tcp
        && frontend::at_gateway(&mut scratch.frontend, &scratch.key).is_some()
    {
        scratch.reply_path = ReplyPath::TASK;
        return Ok(PUBLISHED);
    }
    refusal::refuse(packet, scratch, 0)
}

/// Prepares the flow for a DNS query to the daemon's name server in `scratch.forward`, and returns
/// the decision [`OPEN`]. The flow replaces the query's source by a special address of the host
/// link, which stands for all tasks. While the name server is missing, the query is dropped.
#[inline(always)]
fn to_name_server(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    let server = EndpointKey {
        vni: Vni::NAME_SERVER,
        address: Address::name_server(packet.ip.is_v4),
    };
    if maps::endpoint(&server).is_none() {
        // The name server is missing, for example while the daemon restarts. The query is dropped
        // without an answer, because a client then tries again. After a refusal, it would give up.
        return Ok(TC_ACT_SHOT);
    }
    scratch.forward = Flow {
        source: Address::tasks(packet.ip.is_v4),
        destination: server.address,
        destination_port: scratch.key.destination_port,
        vni: server.vni,
        delivery: Delivery::Endpoint as u8,
        origin: Origin::Direct as u8,
        ..Flow::default()
    };
    scratch.reply_path = ReplyPath::TASK;
    Ok(OPEN)
}
