//! Networks, their tasks, and the way from this host to each of them.

use crate::address::{Address, MacAddress, Vni};

/// Value of `PEERS`: a host of the cluster.
pub const PEER: u32 = 1;
/// Value of `PEERS`: a host that is lost. Packets from it are accepted, but packets to its own
/// processes are refused.
pub const PEER_LOST: u32 = 2;

/// Key of `ENTRANCES`: a device by which tunnel packets of another host may arrive.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntranceKey {
    /// The other host.
    pub node: Address,
    /// The device.
    pub ifindex: u32,
}

/// An overlay network that this host knows.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network {
    /// A combination of the constants below.
    pub flags: u32,
}

impl Network {
    /// Tasks on the network must not reach the outside.
    pub const INTERNAL: u32 = 1;
    /// The network's packets travel between hosts in the encrypted tunnel only.
    pub const ENCRYPTED: u32 = 2;
    /// The ports of the gateway that orchd does not serve itself are those of the host.
    pub const GATEWAY_IS_HOST: u32 = 4;
}

/// Key of the `SUBNETS` trie: the data behind the trie's prefix length.
///
/// The prefix length counts from the first bit of the VNI: [`Self::prefix_len`].
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubnetKey {
    /// The network.
    pub vni: Vni,
    /// The first address of the range, or the address in a look-up.
    pub address: Address,
}

impl SubnetKey {
    /// The prefix length of a look-up, in which every bit counts.
    pub const FULL: u32 = 32 + Address::BITS;

    /// The prefix length of an entry. `prefix` is the number after the range's slash.
    pub const fn prefix_len(is_v4: bool, prefix: u8) -> u32 {
        32 + Address::prefix_len(is_v4, prefix)
    }
}

/// An address range of a network. With [`Vni::HOST`] in the key, the trie has the ranges of all
/// networks, for packets of the host's own processes.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subnet {
    /// The network to which the range belongs.
    pub vni: Vni,
    /// The gateway's address, for which every host answers.
    pub gateway: Address,
    /// The directed broadcast address; unspecified for IPv6.
    pub broadcast: Address,
}

/// Key of `ENDPOINTS`, and with [`Vni::HOST`] of `LOCAL_ADDRESSES`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointKey {
    /// The network.
    pub vni: Vni,
    /// The task's address in the network, or an address of the host.
    pub address: Address,
}

impl EndpointKey {
    /// Flag in the value of `LOCAL_ADDRESSES`: a temporary IPv6 address, which expires (RFC 8981).
    pub const IS_TEMPORARY: u32 = 4;
}

/// Value of `UPLINKS`: the source addresses of tasks' conversations that leave by this device,
/// unless the kernel names another one. Unspecified if the device has none of the family.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uplink {
    /// The IPv4 address.
    pub v4: Address,
    /// The IPv6 address.
    pub v6: Address,
}

impl Uplink {
    /// The address of the given family.
    #[inline(always)]
    pub const fn address(&self, is_v4: bool) -> Address {
        if is_v4 { self.v4 } else { self.v6 }
    }
}

/// The location of a task.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Underlay address of the task's host.
    pub node: Address,
    /// The host's end of the task's veth if the task is attached to this host; otherwise 0. If it
    /// is 0 and `node` equals [`crate::Config::node`], the task has no interface yet, and packets
    /// to it are dropped.
    pub ifindex: u32,
    /// Link-layer address of the container's end; only valid with an `ifindex`.
    pub mac: MacAddress,
    /// 1 if the container may forward packets; only valid with an `ifindex`.
    pub may_route: u8,
    /// Zero.
    pub reserved: u8,
}

impl Endpoint {
    /// Stands for "no task".
    pub const NONE: Self = Self {
        node: Address::UNSPECIFIED,
        ifindex: 0,
        mac: MacAddress([0; 6]),
        may_route: 0,
        reserved: 0,
    };
}

/// The container behind the host's end of a veth, and its addresses there.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attachment {
    /// The number of the container: the same for all of its attachments, and different for each
    /// container. The cookie of the network namespace is such a number.
    pub sandbox: u64,
    /// The network.
    pub vni: Vni,
    /// The IPv4 source address that is allowed on this veth; unspecified if there is none. Another
    /// one is accepted if another attachment of the container has it, see `SANDBOX_ADDRESSES`.
    pub v4: Address,
    /// The IPv6 source address that is allowed on this veth, as `v4` is for IPv4; unspecified if
    /// there is none. Link-local addresses are allowed for neighbour discovery only.
    pub v6: Address,
    /// The key of another attachment of the container; 0 if it has only this one. These numbers
    /// lead through all attachments of the container, and back to this one.
    pub next_ifindex: u32,
    /// The number by which the host's network namespace knows that of the container, as `ip link`
    /// shows it after `link-netnsid`; only valid with `has_namespace`.
    pub namespace: i32,
    /// 1 once the container's end of the veth is in the container's namespace.
    pub has_namespace: u16,
    /// 1 once the socket hooks redirect the container's queries for Docker's resolver to a gateway.
    pub redirects_dns: u16,
    /// The container sends nothing from this time on, in nanoseconds of `CLOCK_BOOTTIME`; 0 if it
    /// needs no lease.
    pub lease_end: u64,
}

impl Attachment {
    /// The address of the given family.
    #[inline(always)]
    pub const fn address(&self, is_v4: bool) -> Address {
        if is_v4 { self.v4 } else { self.v6 }
    }
}

/// Key of `SANDBOX_ADDRESSES`, which has the network of each address of a container. It is needed
/// because a container may reply through another interface than the one by which the request came.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SandboxAddressKey {
    /// The container, as in [`Attachment::sandbox`].
    pub sandbox: u64,
    /// An address of one of the container's attachments.
    pub address: Address,
}

/// The networks of a container, in which its DNS queries are looked up one after the other.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sandbox {
    /// Number of used entries in `networks`, at most [`Self::NETWORKS`].
    pub count: u32,
    /// The networks, in the order of the search. The first may be a number that only `NAMES` has,
    /// for the names that network policy moves to another network.
    pub networks: [Vni; Self::NETWORKS],
}

impl Sandbox {
    /// Most networks of a container in which names are looked up.
    pub const NETWORKS: usize = 8;
}
