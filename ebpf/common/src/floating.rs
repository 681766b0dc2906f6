//! Floating IPs: addresses that every node serves, and for which one node attracts the traffic.

use crate::address::{Address, MacAddress, Vni};
use crate::flow::{Delivery, Flow, FlowKey, Origin, Phase};
use crate::tag::Tag;

/// Entries of `FLOATING` and `FENCED`. The numbers of floating IPs are below this, and not 0.
pub const FLOATING_ENTRIES: u32 = 256;
/// Source port of a probe with which a holder claims a floating IP. Its payload begins with the
/// number and the epoch, each as four bytes in network order.
pub const CLAIM_PORT: u16 = 7010;

/// Value of `FLOATING`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Floating {
    /// The floating IP.
    pub address: Address,
    /// Grows with every change of the holder.
    pub epoch: u32,
    /// Until this second of `CLOCK_MONOTONIC`, the node may not know all connections yet.
    pub learning_until: u32,
    /// The device on which this node answers ARP or neighbor discovery; 0 if it does not.
    pub ifindex: u32,
    /// That device's link-layer address.
    pub mac: MacAddress,
    /// Flows that were opened more than this many seconds before `learning_until` are left from an
    /// earlier time as the holder. 0 unless the address has moved to this node.
    pub leftover_seconds: u16,
}

impl Floating {
    /// Seconds after a move in which the tasks' nodes hand over their connections. They may hear of
    /// the move later than the holder, if they must first find a new leader.
    pub const LEARNING_SECONDS: u32 = 5;
    const SHIFT: u32 = 16;

    /// The part of a value of `LOCAL_ADDRESSES` that marks the floating IP with this number.
    pub const fn local(number: u32) -> u32 {
        number << Self::SHIFT
    }

    /// The number in a value of `LOCAL_ADDRESSES`; 0 for the host's own addresses.
    #[inline(always)]
    pub const fn number(local: u32) -> u32 {
        local >> Self::SHIFT
    }

    /// Whether a flow that was `opened` in this second may be of a connection that has ended
    /// elsewhere, while the one that now has its client port is still to be learned.
    #[inline(always)]
    pub const fn is_leftover(&self, opened: u32, now: u32) -> bool {
        self.leftover_seconds != 0
            && now < self.learning_until
            && opened.saturating_add(self.leftover_seconds as u32) < self.learning_until
    }

    /// Whether the address has been here for so long that every running daemon has handed over its
    /// connections.
    #[inline(always)]
    pub const fn has_settled(&self, now: u32) -> bool {
        let arrived = self
            .learning_until
            .saturating_sub(self.leftover_seconds as u32);
        now.saturating_sub(arrived) > Self::LEARNING_SECONDS
    }
}

/// An established connection to a floating IP, of which this node becomes the ingress node.
pub struct Adopted<'a> {
    /// The key of the task's replies.
    pub replies: &'a FlowKey,
    /// The floating IP.
    pub address: &'a Address,
    /// The connection's tag.
    pub tag: Tag,
    /// The service of the published port.
    pub service: u32,
    /// The current second of `CLOCK_MONOTONIC`.
    pub now: u32,
}

impl Adopted<'_> {
    /// The key of the client's packets.
    #[inline(always)]
    pub const fn key(&self) -> FlowKey {
        FlowKey {
            destination: *self.address,
            destination_port: self.tag.port(),
            ..self.replies.reversed(Vni::HOST)
        }
    }

    /// The flow of the client's packets. `is_own_port` is [`Flow::ONE_ADDRESS`].
    #[inline(always)]
    pub fn forward(&self, is_own_port: bool) -> Flow {
        let mut flow = Flow {
            source: self.replies.destination,
            destination: self.replies.source,
            source_port: self.replies.destination_port,
            destination_port: self.replies.source_port,
            vni: self.replies.vni,
            delivery: Delivery::Endpoint as u8,
            origin: Origin::Published as u8,
            flags: if is_own_port { Flow::ONE_ADDRESS } else { 0 },
            ..self.established()
        };
        flow.set_tag(self.tag);
        flow
    }

    /// The flow of the replies, which leave by the device `ifindex`.
    #[inline(always)]
    pub fn reply(&self, ifindex: u32) -> Flow {
        let mut flow = Flow {
            source: *self.address,
            destination: self.replies.destination,
            source_port: self.tag.port(),
            destination_port: self.replies.destination_port,
            delivery: Delivery::Uplink as u8,
            ifindex,
            ..self.established()
        };
        flow.set_tag(self.tag);
        flow
    }

    #[inline(always)]
    fn established(&self) -> Flow {
        Flow {
            phase: Phase::Established as u8,
            service: self.service,
            last_seen: self.now,
            opened: self.now,
            ..Flow::default()
        }
    }
}
