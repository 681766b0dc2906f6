//! The connection tables: how to handle the packets of one direction of a conversation.
//!
//! A conversation begins in `OPENING`. Once it is proven, both directions move to `FLOWS`: TCP and
//! SCTP with the client's first packet after the answer, all other protocols with the first answer.
//! So a flood of new conversations evicts only others that are not proven. Look-ups ask `FLOWS`
//! first.

use crate::address::{Address, Vni};
use crate::bytes::{Be16, Be32};
use crate::tag::Tag;

/// Entries of `FLOWS`, two per conversation, unless the loader is configured otherwise.
pub const FLOW_ENTRIES: u32 = 262_144;
/// Entries of `OPENING`, two per conversation, unless the loader is configured otherwise.
pub const OPENING_ENTRIES: u32 = 65_536;
/// Entries of `FRAGMENTS`, one per fragmented datagram, unless the loader is configured otherwise.
pub const FRAGMENT_ENTRIES: u32 = 8_192;

/// One direction of a conversation, as its packets are before any rewrite.
///
/// An ICMP echo request has its identifier in `source_port`, a reply in `destination_port`; the
/// other port is zero. So [`Self::reversed`] turns the key of a request into that of its reply.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowKey {
    /// The network in which the packet was seen.
    pub vni: Vni,
    /// Source address.
    pub source: Address,
    /// Destination address.
    pub destination: Address,
    /// Source port.
    pub source_port: Be16,
    /// Destination port.
    pub destination_port: Be16,
    /// IP protocol number.
    pub protocol: u8,
    /// Zero.
    pub reserved: u8,
    /// Usually zero. Packets of one client, with the same port, may reach a task through two hosts,
    /// of which one may be the task's own. Then the packets of the second host have a number here
    /// that stands for this host.
    pub branch: Be16,
}

impl FlowKey {
    /// The other direction of the same conversation, seen in `vni`.
    #[inline(always)]
    pub const fn reversed(&self, vni: Vni) -> Self {
        Self {
            vni,
            source: self.destination,
            destination: self.source,
            source_port: self.destination_port,
            destination_port: self.source_port,
            protocol: self.protocol,
            reserved: 0,
            branch: Be16::ZERO,
        }
    }
}

/// The index for one direction of a conversation in a cache with `places` entries. The other
/// direction mostly has another index.
#[inline(always)]
pub const fn place(
    source: &Address,
    destination: &Address,
    [from, to]: [Be16; 2],
    places: u32,
) -> u32 {
    let source = source.v4().get() ^ from.get() as u32;
    let destination = destination.v4().get() ^ to.get() as u32;
    source.wrapping_mul(3).wrapping_add(destination) % places
}

/// How a packet is delivered after the rewrite.
#[repr(u8)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Delivery {
    /// To the task that has the new destination address in [`Flow::vni`], on whichever host it
    /// runs.
    #[default]
    Endpoint = 0,
    /// Through the tunnel to the host [`Flow::node`], in the network [`Flow::vni`].
    Tunnel = 1,
    /// To the host's own stack.
    Host = 2,
    /// Out of the device [`Flow::ifindex`], to the next hop that the routing table names.
    Uplink = 3,
}

/// Why a flow exists.
#[repr(u8)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// The flow is for the replies of a conversation.
    #[default]
    Reply = 0,
    /// The key's destination is a service's virtual address.
    Vip = 1,
    /// The key's destination port is published on this host.
    Published = 2,
    /// The client addressed no service, but for example a server outside the cluster.
    Direct = 3,
    /// An outside client entered through a published port of the host [`Flow::node`], and its
    /// packets came through the tunnel.
    Ingress = 4,
}

/// The state of a conversation. It decides how long the entries, and so the ports, stay reserved.
#[repr(u8)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// No packet has been recorded in this direction, apart from the first one of the conversation.
    #[default]
    Opening = 0,
    /// Packets have been recorded in this direction.
    Established = 1,
    /// TCP: one side has ended the connection.
    Closing = 2,
    /// TCP and SCTP: both sides have ended the connection, or one side has aborted it.
    Closed = 3,
}

/// Key of `FRAGMENTS`: the datagram to which a fragment belongs.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FragmentKey {
    /// The network in which the fragment was seen.
    pub vni: Vni,
    /// Source address.
    pub source: Address,
    /// Destination address.
    pub destination: Address,
    /// Identification of the datagram. IPv4 uses only 16 bits.
    pub id: Be32,
    /// IP protocol number.
    pub protocol: u8,
    /// Zero.
    pub reserved: [u8; 3],
}

/// The ports of a datagram, which only its first fragment has. In the form of [`FlowKey`].
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FragmentPorts {
    /// Source port.
    pub source: Be16,
    /// Destination port.
    pub destination: Be16,
}

/// How to rewrite and deliver a packet that matches a [`FlowKey`].
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flow {
    /// Source address after the rewrite.
    pub source: Address,
    /// Destination address after the rewrite.
    pub destination: Address,
    /// Source port after the rewrite.
    pub source_port: Be16,
    /// Destination port after the rewrite.
    pub destination_port: Be16,
    /// Network in which the packet is delivered.
    pub vni: Vni,
    /// Host of [`Delivery::Tunnel`] and of [`Origin::Ingress`], and for replies with direct return
    /// the ingress host. Else unspecified.
    pub node: Address,
    /// Device of [`Delivery::Uplink`], or the [`Self::tag`] of [`Origin::Published`].
    ///
    /// A task's connection that may be [retried](crate::retry) has neither. Its replies have here
    /// how many tasks may still refuse it, this one included. Its requests have the last word of
    /// the address of the task that was tried before. Else 0.
    pub ifindex: u32,
    /// Second of `CLOCK_MONOTONIC` in which the conversation was last recorded as active; one
    /// second less if only its other direction was. Written about once a second when the
    /// conversation is proven.
    pub last_seen: u32,
    /// A [`Delivery`].
    pub delivery: u8,
    /// An [`Origin`].
    pub origin: u8,
    /// A [`Phase`].
    pub phase: u8,
    /// A combination of the constants below.
    pub flags: u8,
    /// Index into `SERVICES`; 0 if no service is involved.
    pub service: u32,
    /// Second of `CLOCK_MONOTONIC` in which the conversation began.
    pub opened: u32,
    /// The last generation of the frontend's set in which the backend was found. Flows without a
    /// backend have [`Self::addressed`] here.
    pub generation: u32,
    /// Packets of this direction.
    pub packets: u64,
    /// Bytes of these packets, including Ethernet headers.
    pub bytes: u64,
}

impl Flow {
    /// An established TCP or SCTP conversation expires after this many idle seconds. Its entries
    /// may then be replaced.
    pub const TCP_IDLE_SECONDS: u32 = 6 * 3600;
    /// A connection that only one side has ended expires after this many idle seconds. The other
    /// side may still send (RFC 5382, REQ-5).
    pub const CLOSING_IDLE_SECONDS: u32 = 240;
    /// A conversation expires after this many idle seconds if it was never answered, was aborted or
    /// ended by both sides, or is neither TCP nor SCTP.
    pub const OTHER_IDLE_SECONDS: u32 = 60;
    /// A closed connection or an answered DNS query may be removed after this many idle seconds, if
    /// ports or table entries are short. By then, none of its packets is on its way any more, and a
    /// name server has answered all queries that a resolver sent at once.
    pub const OVER_IDLE_SECONDS: u32 = 5;

    /// The port is published on a single address of the host, not on all.
    pub const ONE_ADDRESS: u8 = 1;
    /// Replies go from the backend's host directly to the client.
    pub const DIRECT_RETURN: u8 = 2;
    /// The key of the other direction has a [`FlowKey::branch`].
    pub const BRANCH: u8 = 4;
    /// The sender of this direction has ended it, or has aborted the connection.
    pub const ENDED: u8 = 8;
    /// For replies: they may bypass this node, which chose the backend, by direct server return.
    pub const BYPASSED: u8 = 16;
    /// For replies of a balanced connection: it began with a SYN that had no data, and the response
    /// passes this node.
    pub const SAW_SYN: u8 = 32;
    /// The client is outside the cluster, and has addressed a floating IP.
    pub const FLOATING: u8 = 64;
    /// For replies to an outside client: the first was neither a SYN-ACK nor a reset. That is how a
    /// socket in `TIME_WAIT` rejects a SYN.
    pub const PORT_BUSY: u8 = 128;

    /// What the client has addressed, with [`Self::FLOATING`]. It has no field of its own, because
    /// the size of a flow decides the memory of the tables.
    #[inline(always)]
    pub const fn tag(&self) -> Tag {
        match self.flags & Self::FLOATING {
            0 => Tag::NONE,
            _ if self.origin == Origin::Published as u8 => Tag(self.ifindex),
            _ => Tag(self.generation),
        }
    }

    /// For a flow without a backend: the tag or hint with which it was opened. Unlike
    /// [`Self::tag`], it stays if the client's port is translated.
    #[inline(always)]
    pub const fn addressed(&self) -> Tag {
        Tag(self.generation)
    }

    /// Sets [`Self::tag`], if it names a floating IP. The origin must be set before.
    #[inline(always)]
    pub const fn set_tag(&mut self, tag: Tag) {
        if !tag.is_some() {
            return;
        }
        self.flags |= Self::FLOATING;
        match self.origin == Origin::Published as u8 {
            true => self.ifindex = tag.0,
            false => self.generation = tag.0,
        }
    }

    /// For the replies to an outside client: whether the client enters the cluster at this node.
    #[inline(always)]
    pub const fn enters_here(&self) -> bool {
        self.delivery == Delivery::Uplink as u8 && self.flags & Self::DIRECT_RETURN == 0
    }

    /// Whether the flow is for replies to an outside client, through any ingress node.
    #[inline(always)]
    pub const fn is_to_outside(&self) -> bool {
        self.origin == Origin::Reply as u8
            && (self.delivery == Delivery::Tunnel as u8 || self.delivery == Delivery::Uplink as u8)
    }

    /// Whether one side or both have ended the connection.
    #[inline(always)]
    pub const fn is_closing(&self) -> bool {
        self.phase >= Phase::Closing as u8
    }

    /// Whether the conversation of these replies has been over for [`Self::OVER_IDLE_SECONDS`], as
    /// far as its packets show it: the connection is closed, or a name server has answered.
    #[inline(always)]
    pub const fn is_over(&self, protocol: u8, now: u32) -> bool {
        let is_answered_question = protocol == crate::headers::UDP
            && self.source_port.get() == crate::dns::PORT.get()
            && self.phase == Phase::Established as u8;
        (self.phase == Phase::Closed as u8 || is_answered_question)
            && now.saturating_sub(self.last_seen) > Self::OVER_IDLE_SECONDS
    }

    /// Whether the conversation can be forgotten when others need its room. `key` is the flow's.
    #[inline(always)]
    pub const fn is_disposable(&self, key: &FlowKey, now: u32) -> bool {
        let is_query = key.protocol == crate::headers::UDP
            && key.destination_port.get() == crate::dns::PORT.get()
            && self.phase == Phase::Established as u8;
        self.is_over(key.protocol, now)
            || self.is_stale(key.protocol, now)
            || (is_query && now.saturating_sub(self.last_seen) > Self::OVER_IDLE_SECONDS)
    }

    /// Whether the entry expires within minutes after its last packet.
    #[inline(always)]
    pub const fn expires_soon(&self, protocol: u8) -> bool {
        self.is_closing() || !matches!(protocol, crate::headers::TCP | crate::headers::SCTP)
    }

    /// Whether the entry has expired and may be replaced.
    #[inline(always)]
    pub const fn is_stale(&self, protocol: u8, now: u32) -> bool {
        const ESTABLISHED: u8 = Phase::Established as u8;
        const CLOSING: u8 = Phase::Closing as u8;
        let has_end = matches!(protocol, crate::headers::TCP | crate::headers::SCTP);
        let limit = match self.phase {
            ESTABLISHED if has_end => Self::TCP_IDLE_SECONDS,
            CLOSING if has_end => Self::CLOSING_IDLE_SECONDS,
            _ => Self::OTHER_IDLE_SECONDS,
        };
        // `last_seen` may be later than `now`, if another CPU has written it in the next second.
        now.saturating_sub(self.last_seen) > limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flow_key_reversed_twice_is_the_original_key() {
        let key = FlowKey {
            vni: Vni::new(4097),
            source: Address::MESH,
            destination: Address::TASKS,
            source_port: Be16::new(1),
            destination_port: Be16::new(2),
            protocol: 6,
            reserved: 0,
            branch: Be16::ZERO,
        };
        assert_ne!(key.reversed(key.vni), key);
        assert_eq!(key.reversed(Vni::HOST).reversed(key.vni), key);
    }

    #[test]
    fn cache_indices_of_conversations_are_spread_out_and_mostly_differ_between_the_two_directions()
    {
        const PLACES: u32 = 256;
        let place = |client: u32, port: u16, answers: bool| {
            let client = Address::from_v4(Be32::new(client));
            let ports = [Be16::new(port), Be16::new(80)];
            match answers {
                false => super::place(&client, &Address::TASKS, ports, PLACES),
                true => super::place(&Address::TASKS, &client, [ports[1], ports[0]], PLACES),
            }
        };
        let mut taken = [0_u32; PLACES as usize];
        for (client, port) in (0..64).flat_map(|client| (0..64).map(move |port| (client, port))) {
            let (client, port) = (0x0a00_0002 + client, 32_768 + 2 * port);
            for answers in [false, true] {
                taken[place(client, port, answers) as usize] += 1;
            }
        }
        let most = taken.iter().max().unwrap();
        assert!(*most < 4 * 2 * 64 * 64 / PLACES, "{taken:?}");
        let alone =
            |port: &u16| place(0x0a00_0002, *port, false) != place(0x0a00_0002, *port, true);
        assert!((32_768..33_768).filter(alone).count() > 980);
    }

    fn flow(phase: Phase) -> Flow {
        Flow {
            last_seen: 10,
            phase: phase as u8,
            ..Flow::default()
        }
    }

    #[test]
    fn only_established_tcp_and_sctp_flows_outlast_an_idle_hour() {
        let established = flow(Phase::Established);
        assert!(!established.is_stale(6, 10 + 3600));
        assert!(!established.is_stale(132, 10 + 3600));
        assert!(established.is_stale(17, 10 + 3600));
        assert!(established.is_stale(6, 11 + Flow::TCP_IDLE_SECONDS));
        for phase in [Phase::Opening, Phase::Closed] {
            assert!(!flow(phase).is_stale(6, 10 + Flow::OTHER_IDLE_SECONDS));
            assert!(flow(phase).is_stale(6, 11 + Flow::OTHER_IDLE_SECONDS));
        }
    }

    #[test]
    fn half_closed_tcp_flow_expires_after_four_idle_minutes() {
        let half_closed = flow(Phase::Closing);
        assert!(!half_closed.is_stale(6, 10 + 4 * 60));
        assert!(half_closed.is_stale(6, 11 + 4 * 60));
    }

    #[test]
    fn closed_connection_and_answered_dns_query_count_as_over_after_five_idle_seconds() {
        let later = 11 + Flow::OVER_IDLE_SECONDS;
        assert!(flow(Phase::Closed).is_over(6, later));
        assert!(!flow(Phase::Closed).is_over(6, later - 1));
        assert!(!flow(Phase::Closing).is_over(6, later));
        let answer = Flow {
            source_port: crate::dns::PORT,
            ..flow(Phase::Established)
        };
        assert!(answer.is_over(17, later) && !answer.is_over(6, later));
        assert!(!flow(Phase::Established).is_over(17, later));
    }

    #[test]
    fn flow_does_not_expire_if_its_last_packet_seems_to_be_in_the_future() {
        assert!(!flow(Phase::Opening).is_stale(17, 9));
    }
}
