//! Describes how the replies of a conversation are delivered, and how packets leave the host for
//! addresses that are in no overlay network.

use aya_ebpf::bindings::bpf_fib_lookup as FibLookup;
use orch_ebpf_common::{Address, Be16, Delivery};

/// How the replies of a conversation are delivered.
#[derive(Clone, Copy)]
pub struct ReplyPath {
    /// The other host that sent the client's packets to this host through the tunnel. With
    /// [`Delivery::Tunnel`], the replies go back to that host. With direct return, the replies go
    /// straight to the client, and have [`Way::source`] as their source.
    pub node: Address,
    /// With [`Delivery::Uplink`], the number of the device by which the replies leave. Otherwise 0.
    pub ifindex: u32,
    /// With direct return, the source port of the replies, which is the published port that the
    /// client addressed. Otherwise 0.
    pub published: Be16,
    /// Where the replies go, as the number of a [`Delivery`]: to a task, into the tunnel, to the
    /// host's network stack, or out by a device.
    pub delivery: u8,
    /// Whether an address of the host replaces the client's address in packets to a published port.
    /// This is so if the client's address is valid only in its own network or on this host.
    pub hides_client: bool,
}

impl ReplyPath {
    /// For a client that is a task: replies go to this task.
    pub const TASK: Self = Self {
        hides_client: true,
        ..Self::new(Delivery::Endpoint, 0)
    };
    /// For a client that is a process of this host: replies go to the host's network stack.
    pub const HOST: Self = Self::new(Delivery::Host, 0);

    /// For an outside client: replies leave by the device `ifindex`, and the task sees the client's
    /// own address.
    #[inline(always)]
    pub const fn uplink(ifindex: u32) -> Self {
        Self::new(Delivery::Uplink, ifindex)
    }

    /// For a client that is a container in one of Docker's own networks: replies leave by the
    /// bridge of that network. The client's address is valid only on this host, so an address of
    /// the host replaces it.
    #[inline(always)]
    pub const fn bridge(ifindex: u32) -> Self {
        Self {
            hides_client: true,
            ..Self::uplink(ifindex)
        }
    }

    #[inline(always)]
    const fn new(delivery: Delivery, ifindex: u32) -> Self {
        Self {
            node: Address::UNSPECIFIED,
            ifindex,
            published: Be16::ZERO,
            delivery: delivery as u8,
            hides_client: false,
        }
    }
}

/// How packets leave this host for an address that is in no overlay network.
#[repr(C)]
pub struct Way {
    /// The source address for packets that leave this host for a destination in no overlay network.
    /// It is an address of this host, or unspecified if the host has none of the destination's
    /// family.
    pub source: Address,
    /// The number of the device by which the packets leave, or 0 if there is no route.
    pub ifindex: u32,
    /// Whether the destination is an address of this host, or no route covers it. The kernel does
    /// not tell these apart.
    pub is_unrouted: bool,
    /// Arguments for looking up a route. They are kept here, and not on the stack, because they
    /// would take up much of it.
    pub lookup: FibLookup,
}
