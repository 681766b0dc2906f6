//! Defines the maps, whose layouts are described in `orch-ebpf-common`, and functions that look up
//! and write their entries safely.

use aya_ebpf::bindings::BPF_F_NO_PREALLOC;
use aya_ebpf::macros::map;
use aya_ebpf::maps::ring_buf::RingBufEntry;
use aya_ebpf::maps::{Array, HashMap, LpmTrie, LruHashMap, PerCpuArray, RingBuf, lpm_trie};
use orch_ebpf_common::balance::TARGET_ENTRIES;
use orch_ebpf_common::floating::{FLOATING_ENTRIES, Floating};
use orch_ebpf_common::flow::{FLOW_ENTRIES, FRAGMENT_ENTRIES, OPENING_ENTRIES};
use orch_ebpf_common::service::{AFFINITY_ENTRIES, SERVICE_COUNTERS};
use orch_ebpf_common::share::PLACES;
use orch_ebpf_common::{
    Address, Affinity, AffinityKey, Attachment, Backend, BackendKey, Be32, Config, DropReason,
    EncryptedPath, Endpoint, EndpointKey, EntranceKey, Flow, FlowEvent, FlowKey, FragmentKey,
    FragmentPorts, Frontend, FrontendKey, InnerHost, Maglev, MaglevKey, MemberKey, NameAddresses,
    NameKey, Network, Opened, OriginalDestination, Sandbox, SandboxAddressKey, ServiceCounters,
    Sharing, SocketKey, SourceKey, Subnet, SubnetKey, Target, Uplink, Vni, WireName,
};

use crate::state::shared::{Shared, field};

/// Numbers of entries, which are the sizes of most maps. If such a number is changed here, the
/// loader replaces the pinned maps of the old size by new ones, as if the layout had changed.
pub const MANY: u32 = 65_536;
pub const SOME: u32 = 4_096;
const RING_BYTES: u32 = 256 * 1024;

#[map]
static CONFIG: Array<Config> = Array::pinned(1, 0);
#[map]
static LOCAL_ADDRESSES: HashMap<EndpointKey, u32> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static FLOATING: HashMap<u32, Floating> = HashMap::pinned(FLOATING_ENTRIES, BPF_F_NO_PREALLOC);
#[map]
static FENCED: Array<u32> = Array::pinned(FLOATING_ENTRIES, 0);
#[map]
static UPLINKS: HashMap<u32, Uplink> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static BRIDGES: HashMap<u32, u32> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static PEERS: HashMap<Address, u32> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static TUNNELS: HashMap<Address, u32> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static ENTRANCES: HashMap<EntranceKey, u32> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static ENCRYPTED_PATHS: HashMap<Address, EncryptedPath> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static INNER_ADDRESSES: HashMap<Be32, InnerHost> = HashMap::pinned(2 * SOME, BPF_F_NO_PREALLOC);
#[map]
static NETWORKS: HashMap<Vni, Network> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static PATH_SIZES: LpmTrie<Address, u32> = LpmTrie::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static SUBNETS: LpmTrie<SubnetKey, Subnet> = LpmTrie::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static ENDPOINTS: HashMap<EndpointKey, Endpoint> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static ATTACHMENTS: HashMap<u32, Attachment> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static SANDBOX_ADDRESSES: HashMap<SandboxAddressKey, Vni> =
    HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static SANDBOXES: HashMap<u64, Sandbox> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static FRONTENDS: HashMap<FrontendKey, Frontend> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static BACKENDS: HashMap<BackendKey, Backend> = HashMap::pinned(4 * MANY, BPF_F_NO_PREALLOC);
#[map]
static MEMBERS: HashMap<MemberKey, u32> = HashMap::pinned(4 * MANY, BPF_F_NO_PREALLOC);
#[map]
static MAGLEV: HashMap<MaglevKey, Maglev> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static SOURCES: LpmTrie<SourceKey, u32> = LpmTrie::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static NAMES: HashMap<NameKey, NameAddresses> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static REVERSE_NAMES: HashMap<NameKey, WireName> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static SUFFIXES: HashMap<Vni, WireName> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static RESOLVERS: HashMap<u64, Address> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static ORIGINAL_DESTINATIONS: LruHashMap<SocketKey, OriginalDestination> =
    LruHashMap::pinned(MANY, 0);
#[map]
static AFFINITY: LruHashMap<AffinityKey, Affinity> = LruHashMap::pinned(AFFINITY_ENTRIES, 0);
#[map]
static FRAGMENTS: LruHashMap<FragmentKey, FragmentPorts> = LruHashMap::pinned(FRAGMENT_ENTRIES, 0);
#[map]
static SHARING: Array<Sharing> = Array::pinned(1, 0);
#[map]
static HELD: Array<u32> = Array::pinned(PLACES, 0);
#[map]
static OPENED: Array<Opened> = Array::pinned(PLACES, 0);
#[map]
static LENT_PORTS: Array<u32> = Array::pinned(1, 0);
#[map]
static SERVICES: PerCpuArray<ServiceCounters> = PerCpuArray::pinned(SERVICE_COUNTERS, 0);
#[map]
static EVENTS: RingBuf = RingBuf::pinned(RING_BYTES, 0);
#[map]
static DROPS: PerCpuArray<u64> = PerCpuArray::pinned(DropReason::COUNT, 0);

/// The open connections and the health of each port of a task to which this node has balanced.
#[map]
pub static TARGETS: LruHashMap<Backend, Target> = LruHashMap::pinned(TARGET_ENTRIES, 0);
/// How often a healthy target was ejected.
#[map]
pub static EJECTIONS: Array<u64> = Array::pinned(1, 0);
/// The flows of proven conversations: packets have shown that both sides take part in them.
#[map]
pub static FLOWS: HashMap<FlowKey, Flow> = HashMap::pinned(FLOW_ENTRIES, 0);

/// The flows of conversations that are not proven yet: no packet has shown that both sides take
/// part.
#[map]
pub static OPENING: LruHashMap<FlowKey, Flow> = LruHashMap::pinned(OPENING_ENTRIES, 0);

/// Defines functions that look up a key in a map and return a reference to the value. Only the
/// loader writes these maps. For maps that the programs write too, other functions use [`Shared`].
macro_rules! lookups {
    ($($(#[$doc:meta])* $name:ident($map:ident: $key:ty) -> $value:ty;)*) => {
        $(
            $(#[$doc])*
            #[inline(always)]
            pub fn $name(key: &$key) -> Option<&'static $value> {
                // SAFETY: the value stays readable until the program ends. The loader does not
                // change it in place: the kernel stores a new value beside it. If the old one's
                // memory is used again before the program ends, it shows bytes of another entry.
                // Every byte pattern is a value of the type, so at worst one packet goes the wrong
                // way.
                unsafe { $map.get(key) }
            }
        )*
    };
}
pub(crate) use lookups;

lookups! {
    /// Has a value if the address belongs to this host, or is a floating IP.
    local_address(LOCAL_ADDRESSES: EndpointKey) -> u32;
    /// The floating IP with this number.
    floating(FLOATING: u32) -> Floating;
    /// Has a value if the device with this index leads to the outside. The value is the device's
    /// IPv4 and IPv6 address. Tasks' packets that leave by the device get one of these as their
    /// source if the kernel's route look-up chooses no address of the host. They also do if it
    /// chooses a temporary or deprecated IPv6 address, because that may expire while it is in use.
    uplink(UPLINKS: u32) -> Uplink;
    /// Has a value if the device is the bridge of one of Docker's own networks.
    bridge(BRIDGES: u32) -> u32;
    /// Has a value if another host of the cluster receives its tunnel packets at the address. The
    /// value is `PEER_LOST` if that host is lost, and `PEER` otherwise.
    peer(PEERS: Address) -> u32;
    /// The index of the device by which the programs send tunnel packets directly to the host with
    /// this address. Has no value if these packets must go through the VXLAN device.
    tunnel(TUNNELS: Address) -> u32;
    /// Has a value if tunnel packets from the host in the key may arrive by the device in the key.
    /// This helps to detect tunnel packets with a forged source address.
    entrance(ENTRANCES: EntranceKey) -> u32;
    /// How packets of encrypted networks get to the host with this underlay address. Has no value
    /// if they cannot, because a key is missing.
    encrypted_path(ENCRYPTED_PATHS: Address) -> EncryptedPath;
    /// The host that has the given inner address.
    inner_host(INNER_ADDRESSES: Be32) -> InnerHost;
    /// The settings of an overlay network, if this host knows the network.
    network(NETWORKS: Vni) -> Network;
    /// The host on which the task with the given address runs. If it is this host, also the task's
    /// device.
    endpoint(ENDPOINTS: EndpointKey) -> Endpoint;
    /// The container to which a veth belongs, and the container's addresses on it.
    attachment(ATTACHMENTS: u32) -> Attachment;
    /// The network to which an address of a container belongs.
    sandbox_address(SANDBOX_ADDRESSES: SandboxAddressKey) -> Vni;
    /// The networks in which a container's DNS queries are looked up. The key is the container's
    /// number, [`Attachment::sandbox`].
    sandbox(SANDBOXES: u64) -> Sandbox;
    /// The settings of a frontend, and the generation (version) and size of its current set of
    /// backends.
    frontend(FRONTENDS: FrontendKey) -> Frontend;
    /// The backend at one position in one generation (version) of a frontend's set of backends.
    backend(BACKENDS: BackendKey) -> Backend;
    /// The newest generation (version) of a frontend's set of backends that contained the given
    /// backend. It shows whether the backend is still in the current set.
    member(MEMBERS: MemberKey) -> u32;
    /// The table that assigns a backend of a frontend's current set to each hash of a conversation.
    maglev(MAGLEV: MaglevKey) -> Maglev;
    /// The addresses that belong to a DNS name.
    name(NAMES: NameKey) -> NameAddresses;
    /// The name that belongs to an address, for reverse DNS queries.
    reverse_name(REVERSE_NAMES: NameKey) -> WireName;
    /// The name of a network in DNS wire format. A query may append it to a name in that network.
    suffix(SUFFIXES: Vni) -> WireName;
    /// The address of the gateway that answers a container's DNS queries. The key is the cookie of
    /// the container's network namespace.
    resolver(RESOLVERS: u64) -> Address;
}

/// The epoch of a floating IP in which this node has learned of a later holder.
#[inline(always)]
pub fn fenced(number: u32) -> Option<Shared<u32>> {
    Shared::of_array(&FENCED, number)
}

/// The backend that a client had last at a frontend, for session affinity.
#[inline(always)]
pub fn affinity(key: &AffinityKey) -> Option<Shared<Affinity>> {
    Shared::of_table(&AFFINITY, key)
}

/// The ports of a fragmented datagram, if its first fragment has been seen.
#[inline(always)]
pub fn fragment(key: &FragmentKey) -> Option<FragmentPorts> {
    Shared::of_table(&FRAGMENTS, key).map(Shared::get)
}

/// The address that a process of the host gave for a published port, before a socket hook replaced
/// it by the mesh address. The mesh address is the fixed address by which such processes reach the
/// BPF programs, [`Address::MESH`] or [`Address::MESH_V6`].
#[inline(always)]
pub fn original_destination(key: &SocketKey) -> Option<OriginalDestination> {
    Shared::of_table(&ORIGINAL_DESTINATIONS, key).map(Shared::get)
}

/// The settings of this host. An error if the loader has not written them yet. The loader may
/// change a setting while a program runs. One packet may then be handled with a mixture of old and
/// new settings. At worst, that packet is lost.
#[inline(always)]
pub fn config() -> Result<&'static Config, DropReason> {
    match CONFIG.get(0) {
        Some(config) if config.node != Address::UNSPECIFIED => Ok(config),
        _ => Err(DropReason::NotConfigured),
    }
}

/// Whether a port of the host's ephemeral range has ever been the source port of a task's packets
/// to the outside, see [`note_lent_port`]. Such a port may still be in use.
#[inline(always)]
pub fn has_lent_ports() -> bool {
    Shared::of_array(&LENT_PORTS, 0).is_some_and(|lent| lent.get() != 0)
}

/// Records that a port of the host's ephemeral range is the source port of a task's packets to the
/// outside, but not which port. From then on, packets to any port of the host may belong to a task,
/// and their flows are looked up.
#[inline(always)]
pub fn note_lent_port() {
    if let Some(lent) = Shared::of_array(&LENT_PORTS, 0) {
        // Other CPUs may write at the same time, but all of them write the same value.
        lent.set(1);
    }
}

/// The result of the daemon's last count: how much room the connection table has for new
/// conversations. If the daemon writes a new result during this call, the old and the new one may
/// be mixed. This affects only one conversation.
#[inline(always)]
pub fn sharing() -> Option<Shared<Sharing>> {
    Shared::of_array(&SHARING, 0)
}

/// The number of conversations that a client or a service had when the daemon last counted them. 0
/// if it had only a few. `place` is the index of the client or the service, see
/// [`orch_ebpf_common::share`].
#[inline(always)]
pub fn held(place: u32) -> u32 {
    Shared::of_array(&HELD, place).map_or(0, Shared::get)
}

/// Counts a new conversation in the second `now` for the client or the service with the index
/// `place`. Returns its count in this second so far, which is used to limit its share of the
/// connection table. If two CPUs count at the same instant, one of the two conversations may stay
/// uncounted, so the limit may be exceeded by a few.
#[inline(always)]
pub fn count_opened(place: u32, now: u32) -> u32 {
    let Some(opened) = Shared::of_array(&OPENED, place) else {
        return 0;
    };
    let (second, count) = (field!(opened.second), field!(opened.count));
    let number = match second.get() == now {
        true => count.get() + 1,
        false => 1,
    };
    // The count of new conversations is written before `second`, the second to which it belongs. In
    // the other order, another CPU might take an earlier second's count for the current one, and
    // refuse a conversation as over the limit by mistake.
    count.set(number);
    second.set(now);
    number
}

/// Adds one to the total of conversations that this host has opened, with or without a service. The
/// total is kept at index 0 of `SERVICES`. The counters of the service are not changed.
#[inline(always)]
pub fn count_conversation() {
    if let Some(counters) = SERVICES.get_ptr_mut(0) {
        // SAFETY: the counters belong to this CPU, and no other program runs on it before this one
        // ends.
        unsafe { (*counters).flows += 1 };
    }
}

/// Adds a packet of `len` bytes to the counters of its service. Does nothing if `service` is 0,
/// which stands for no service.
#[inline(always)]
pub fn count_packet(service: u32, len: u64) {
    if let Some(counters) = service_counters(service) {
        counters.packets += 1;
        counters.bytes += len;
    }
}

/// The subnet of the network `vni` that contains the given address. With [`Vni::HOST`], the subnets
/// of all networks are searched.
#[inline(always)]
pub fn subnet(vni: Vni, address: Address) -> Option<&'static Subnet> {
    SUBNETS.get(lpm_trie::Key::new(
        SubnetKey::FULL,
        SubnetKey { vni, address },
    ))
}

/// The size of the largest packet that the host's route to an address allows. 0 or `None` if the
/// route has no limit of its own, so that only the device limits the size.
#[inline(always)]
pub fn path_size(address: Address) -> Option<&'static u32> {
    PATH_SIZES.get(lpm_trie::Key::new(Address::BITS, address))
}

/// Whether a published port accepts a client: [`SourceKey::ALLOW`] or [`SourceKey::DENY`]. `None`
/// if the port has no rule for a range of addresses that contains the client.
#[inline(always)]
pub fn source(key: &SourcePrefix) -> Option<u32> {
    // SAFETY: both types are a `u32` and a `SourceKey` without padding, and aya's is packed.
    let key = unsafe { &*core::ptr::from_ref(key).cast::<lpm_trie::Key<SourceKey>>() };
    SOURCES.get(key).copied()
}

/// A key of `SOURCES`. Unlike aya's, it is aligned, so that it can be filled in place.
#[repr(C)]
pub struct SourcePrefix {
    pub bits: u32,
    pub key: SourceKey,
}

/// Remembers the backend of a client. If the map does not accept the entry, the client may get
/// another backend next time.
#[inline(always)]
pub fn remember_affinity(key: &AffinityKey, affinity: &Affinity) {
    _ = AFFINITY.insert(key, affinity, 0);
}

/// This CPU's counters of a service. `None` if `service` is 0, which stands for no service.
#[inline(always)]
pub fn service_counters(service: u32) -> Option<&'static mut ServiceCounters> {
    if service == 0 {
        return None;
    }
    let counters = SERVICES.get_ptr_mut(service)?;
    // SAFETY: the counters belong to this CPU, and no other program runs on it before this one
    // ends.
    Some(unsafe { &mut *counters })
}

/// Reserves room for one event in the ring `EVENTS`. `None` if the ring is full. The caller must
/// submit the event after filling it in.
#[inline(always)]
pub fn event() -> Option<RingBufEntry<FlowEvent>> {
    EVENTS.reserve(0)
}

/// Remembers the address that a process of the host gave for a published port. A socket hook then
/// replaces it by the mesh address: the fixed address by which such processes reach the BPF
/// programs. If the map does not accept the entry, the process sees the mesh address as its peer.
#[inline(always)]
pub fn remember_destination(key: &SocketKey, destination: &OriginalDestination) {
    _ = ORIGINAL_DESTINATIONS.insert(key, destination, 0);
}

/// Remembers the ports of a datagram's first fragment for the later fragments. `false` if the map
/// does not accept the entry.
#[inline(always)]
pub fn remember_fragment(key: &FragmentKey, ports: &FragmentPorts) -> bool {
    FRAGMENTS.insert(key, ports, 0).is_ok()
}

/// Counts a dropped packet. `reason` is the number of a [`DropReason`].
#[inline(always)]
pub fn count_drop(reason: u32) {
    if let Some(counter) = DROPS.get_ptr_mut(reason) {
        // SAFETY: the counter belongs to this CPU, and no other program runs on it before this one
        // ends.
        unsafe { *counter += 1 };
    }
}
