//! Converts the desired state and the state of this host to the wanted content of the maps.
//!
//! Pure. Sets of backends stay whole here. [`crate::maps::diff`] gives them their slots, because it
//! knows the current content.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use orch_core::networking::network::{self, DesiredNetwork, Pool};
use orch_core::objects::encryption::Encryption;
use orch_ebpf_common::{
    Address, Attachment, Endpoint, EndpointKey, Floating, FrontendKey, MacAddress, NameAddresses,
    NameKey, Network, PEER, PEER_LOST, SandboxAddressKey, SourceKey, Subnet, SubnetKey, Uplink,
    Vni, WireName,
};

use crate::attachment;
use crate::devices::Paths;
use crate::devices::outside::Outside;
use crate::maps::keys::{common_vni, frontend_key};
use crate::maps::services::ServiceNumbers;
use crate::maps::sets::Set;
use crate::maps::tables::{SourcePrefix, SubnetPrefix, Tables};
use crate::maps::{policy, search};
use crate::sandbox::{Cookies, NamespaceNumbers};
use crate::wireguard::plan::Entries;

/// The state of this host.
pub(crate) struct Host<'a> {
    /// Its underlay address.
    pub node: IpAddr,
    /// Its addresses and uplinks.
    pub outside: &'a Outside,
    /// Its paths to the other hosts and to the outside.
    pub paths: &'a Paths,
    /// Its paths through the encrypted tunnel.
    pub encrypted: &'a Entries,
    /// The attachments, by the index of the host's end.
    pub attachments: &'a BTreeMap<u32, attachment::Attachment>,
    /// Ids of those endpoints whose containers may forward packets.
    pub routers: &'a BTreeSet<String>,
    /// The deadlines of containers with a lease, by their sandbox numbers.
    pub lease_ends: &'a BTreeMap<u64, u64>,
    /// The floating IPs that it serves, by their numbers.
    pub floating: &'a BTreeMap<u32, Floating>,
    /// The other hosts that are lost.
    pub lost: &'a BTreeSet<IpAddr>,
    /// The cookies of its containers' network namespaces.
    pub cookies: &'a Cookies,
    /// The numbers of these namespaces.
    pub namespaces: &'a NamespaceNumbers,
}

/// The wanted content of the maps.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    /// Everything except `frontends`, `backends`, `members` and `maglev`, which are empty here.
    pub tables: Tables,
    /// The backends and options of every frontend.
    pub sets: BTreeMap<FrontendKey, Set>,
    /// Version of the desired state.
    pub version: u64,
}

impl Wanted {
    /// Computes the wanted content of one host's maps.
    pub fn new(desired: &DesiredNetwork, host: &Host<'_>, numbers: &ServiceNumbers) -> Self {
        let mut wanted = Self::of_entries(desired, host.lost, numbers);
        wanted.group(desired, desired, host.node);
        for (vni, network) in &desired.networks {
            add_network(&mut wanted.tables, *vni, network);
        }
        for (vni, address) in &desired.linux_timers {
            let key = endpoint_key(common_vni(*vni), *address);
            wanted.tables.linux_timers.insert(key, 1);
        }
        wanted.with_host(desired, host)
    }

    /// Splits the sets of the frontends in `entries` into their groups. These depend on the `whole`
    /// desired state, and on the underlay address of this `node`.
    pub fn group(&mut self, entries: &DesiredNetwork, whole: &DesiredNetwork, node: IpAddr) {
        for (frontend, pool) in &entries.frontends {
            if (pool.canary.is_some() || pool.prefer.is_some())
                && let Some(set) = self.sets.get_mut(&frontend_key(frontend))
            {
                set.group(&whole.groups(pool, node));
            }
        }
    }

    /// Adds the entries about hosts, and about the devices and containers of this one. Their number
    /// does not depend on the cluster's services.
    pub fn with_host(self, desired: &DesiredNetwork, host: &Host<'_>) -> Self {
        let is_lost = |peer| host.lost.contains(peer) && !desired.awaited_hosts.contains(peer);
        let mut tables = Tables {
            floating: host.floating.clone(),
            local_addresses: local_addresses(desired, host),
            uplinks: uplinks(host.outside),
            bridges: host
                .outside
                .bridges
                .keys()
                .map(|index| (*index, 1))
                .collect(),
            peers: desired
                .peers
                .iter()
                .map(|peer| (Address::from(*peer), peer_state(is_lost(peer))))
                .collect(),
            tunnels: host.paths.tunnels.clone(),
            entrances: host.paths.entrances.clone(),
            inner_addresses: host.encrypted.inner.clone(),
            encrypted_paths: host.encrypted.paths.clone(),
            path_sizes: host.paths.sizes.clone(),
            resolvers: resolvers(desired, host),
            ..self.tables
        };
        for (ifindex, attachment) in host.attachments {
            add_attachment(&mut tables, host, *ifindex, attachment);
        }
        link_attachments(&mut tables.attachments);
        search::add_entries(&mut tables, desired, host.attachments);
        Self { tables, ..self }
    }

    /// Computes only what follows from the endpoints, frontends, names, policies and bans of
    /// `desired`. Each entry follows from one of them alone, with the name of its network. So
    /// `desired` may lack others.
    pub fn of_entries(
        desired: &DesiredNetwork,
        lost: &BTreeSet<IpAddr>,
        numbers: &ServiceNumbers,
    ) -> Self {
        let reachable = desired.endpoints.iter();
        let reachable =
            reachable.filter(|(at, node)| !lost.contains(node) || desired.awaited.contains(at));
        let reverse = desired.reverse_names.iter();
        let mut tables = Tables {
            endpoints: reachable.map(remote_endpoint).collect(),
            names: desired.names.iter().filter_map(name).collect(),
            reverse: reverse
                .filter_map(|reverse| reverse_name(desired, reverse))
                .collect(),
            ..Tables::default()
        };
        policy::add_entries(&mut tables, desired);
        let mut sets = BTreeMap::new();
        for (frontend, pool) in &desired.frontends {
            let key = frontend_key(frontend);
            tables.sources.extend(sources(key, pool));
            sets.insert(key, Set::new(key, pool, numbers.number(&pool.service)));
        }
        Self {
            tables,
            sets,
            version: desired.version,
        }
    }
}

/// Those of the host's addresses on which a port is published that its others do not have.
pub(crate) fn with_own_ports(desired: &DesiredNetwork, host: &Outside) -> BTreeSet<IpAddr> {
    let named = desired.published_ports().map(|(.., address)| address);
    named
        .filter(|address| host.addresses.contains(address))
        .collect()
}

/// The host's addresses and the floating IPs, and whether one may have ports of its own.
fn local_addresses(desired: &DesiredNetwork, host: &Host<'_>) -> BTreeMap<EndpointKey, u32> {
    let with_own_ports = with_own_ports(desired, host.outside);
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let value = |address| {
        1 | flag(with_own_ports.contains(address), FrontendKey::HAS_OWN_PORTS)
            | flag(
                host.outside.temporary.contains(address),
                EndpointKey::IS_TEMPORARY,
            )
    };
    let addresses = host.outside.addresses.iter();
    let floating = host.floating.iter().map(|(number, ip)| {
        let value = 1 | FrontendKey::HAS_OWN_PORTS | Floating::local(*number);
        (endpoint_key(Vni::HOST, ip.address.into()), value)
    });
    addresses
        .map(|address| (endpoint_key(Vni::HOST, *address), value(address)))
        .chain(floating)
        .collect()
}

fn peer_state(is_lost: bool) -> u32 {
    if is_lost { PEER_LOST } else { PEER }
}

/// The source addresses of tasks' packets that leave by a device.
fn uplinks(outside: &Outside) -> BTreeMap<u32, Uplink> {
    let known = |address: Option<IpAddr>| address.map(Address::from).unwrap_or_default();
    let uplinks = outside.sources_by_uplink.iter();
    uplinks
        .map(|(index, [v4, v6])| {
            let (v4, v6) = (known(*v4), known(*v6));
            (*index, Uplink { v4, v6 })
        })
        .collect()
}

fn endpoint_key(vni: Vni, address: IpAddr) -> EndpointKey {
    EndpointKey {
        vni,
        address: address.into(),
    }
}

fn remote_endpoint(
    ((vni, address), node): (&(network::Vni, IpAddr), &IpAddr),
) -> (EndpointKey, Endpoint) {
    let endpoint = Endpoint {
        node: Address::from(*node),
        ..Endpoint::default()
    };
    (endpoint_key(common_vni(*vni), *address), endpoint)
}

fn subnet(vni: network::Vni, subnet: &network::Subnet) -> (SubnetPrefix, Subnet) {
    let range = subnet.range;
    let bits = SubnetKey::prefix_len(range.addr().is_ipv4(), range.prefix_len());
    let broadcast = match range {
        IpNet::V4(range) => Address::from(range.broadcast()),
        IpNet::V6(_) => Address::UNSPECIFIED,
    };
    let key = SubnetKey {
        vni: common_vni(vni),
        address: range.network().into(),
    };
    (
        (bits, key),
        Subnet {
            vni: common_vni(vni),
            gateway: subnet.gateway.into(),
            broadcast,
        },
    )
}

fn name(
    ((vni, name), addresses): (&(network::Vni, String), &BTreeSet<IpAddr>),
) -> Option<(NameKey, NameAddresses)> {
    search::name_entry(common_vni(*vni), name, addresses)
}

/// The name of an address. A name that is too long is left out, not cut.
fn reverse_name(
    desired: &DesiredNetwork,
    ((vni, reverse), own): (&(network::Vni, String), &String),
) -> Option<(NameKey, WireName)> {
    let key = NameKey::new(common_vni(*vni), reverse)?;
    let name = desired.in_network(*vni, own);
    let wire = name.and_then(|name| WireName::new(&name));
    Some((key, wire.unwrap_or(WireName::NONE)))
}

/// The gateway that answers each container's DNS questions: that of its first network with IPv4,
/// over which it asks the engine's resolver. It answers for all of the container's networks.
fn resolvers(desired: &DesiredNetwork, host: &Host<'_>) -> BTreeMap<u64, Address> {
    let mut resolvers = BTreeMap::new();
    for attachment in host.attachments.values() {
        let address = attachment.v4.map(IpAddr::V4);
        let network = desired.networks.get(&attachment.vni);
        let subnets = network.into_iter().flat_map(|network| &network.subnets);
        let holds = |subnet: &&network::Subnet| {
            address.is_some_and(|address| subnet.range.contains(&address))
        };
        let mut own = subnets.filter(holds);
        if let (Some(cookie), Some(subnet)) = (host.cookies.of(&attachment.sandbox_id), own.next())
        {
            resolvers.entry(cookie).or_insert(subnet.gateway.into());
        }
    }
    resolvers
}

/// The allowed and denied client ranges of one published port, of its family.
fn sources(key: FrontendKey, pool: &Pool) -> impl Iterator<Item = (SourcePrefix, u32)> {
    let named = |ranges: &'_ BTreeSet<IpNet>, value| {
        let of_family = move |range: &&IpNet| {
            key.vni == Vni::HOST && range.addr().is_ipv4() == key.address.is_v4()
        };
        let entry = move |range: &IpNet| {
            let bits = SourceKey::prefix_len(range.addr().is_ipv4(), range.prefix_len());
            let client = range.network().into();
            let source = SourceKey {
                frontend: key,
                client,
            };
            ((bits, source), value)
        };
        ranges
            .iter()
            .filter(of_family)
            .map(entry)
            .collect::<Vec<_>>()
    };
    // If a range is in both, its clients are denied.
    let allow = named(&pool.sources.allow, SourceKey::ALLOW);
    let deny = named(&pool.sources.deny, SourceKey::DENY);
    allow.into_iter().chain(deny)
}

impl Tables {
    /// The networks that are encrypted.
    pub fn encrypted_networks(&self) -> impl Iterator<Item = network::Vni> {
        let networks = self.networks.iter();
        let encrypted = networks.filter(|(_, network)| network.flags & Network::ENCRYPTED != 0);
        encrypted.map(|(vni, _)| network::Vni(vni.get()))
    }

    /// Which of these attachments' containers may forward packets, for [`Host::routers`].
    pub fn routers(&self, attachments: &BTreeMap<u32, attachment::Attachment>) -> BTreeSet<String> {
        let routers = self.endpoints.values().filter(|known| known.may_route != 0);
        let attached = routers.filter_map(|router| attachments.get(&router.ifindex));
        attached.map(|known| known.endpoint_id.clone()).collect()
    }
}

/// Adds what follows from a network alone.
pub(crate) fn add_network(
    tables: &mut Tables,
    vni: network::Vni,
    network: &network::OverlayNetwork,
) {
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let is_encrypted = network.encryption == Encryption::Encrypted;
    let flags = flag(network.internal, Network::INTERNAL)
        | flag(is_encrypted, Network::ENCRYPTED)
        | flag(network.gateway_is_host, Network::GATEWAY_IS_HOST);
    tables.networks.insert(common_vni(vni), Network { flags });
    if let Some(name) = WireName::new(&network.name) {
        tables.suffixes.insert(common_vni(vni), name);
    }
    for range in &network.subnets {
        let ((bits, key), value) = subnet(vni, range);
        tables.subnets.insert((bits, key), value);
        // Of networks with the same range, the host reaches the one that was made first.
        let seen_by_host = SubnetKey {
            vni: Vni::HOST,
            ..key
        };
        tables.subnets.entry((bits, seen_by_host)).or_insert(value);
    }
}

/// Adds an attachment, which is on this host even if the cluster's state does not say so yet.
fn add_attachment(
    tables: &mut Tables,
    host: &Host,
    ifindex: u32,
    attachment: &attachment::Attachment,
) {
    let vni = common_vni(attachment.vni);
    let sandbox = attachment.sandbox_number();
    let endpoint = Endpoint {
        node: host.node.into(),
        ifindex,
        mac: MacAddress(attachment.mac),
        may_route: host.routers.contains(&attachment.endpoint_id).into(),
        ..Endpoint::default()
    };
    for address in attachment.addresses().map(Address::from) {
        tables
            .endpoints
            .insert(EndpointKey { vni, address }, endpoint);
        tables
            .sandbox_addresses
            .insert(SandboxAddressKey { sandbox, address }, vni);
        if let Some(sandbox) = host.cookies.of(&attachment.sandbox_id) {
            let key = SandboxAddressKey { sandbox, address };
            tables.socket_networks.insert(key, vni);
        }
    }
    let namespace = host.namespaces.of(ifindex);
    // Docker's resolver has an IPv4 address, so only an IPv4 gateway can replace it.
    let has_ipv4 = |other: &attachment::Attachment| {
        other.v4.is_some() && other.sandbox_id == attachment.sandbox_id
    };
    let redirects_dns = host.cookies.of(&attachment.sandbox_id).is_some()
        && (attachment.v4.is_some() || host.attachments.values().any(has_ipv4));
    tables.attachments.insert(
        ifindex,
        Attachment {
            sandbox,
            vni,
            v4: attachment.v4.map(Address::from).unwrap_or_default(),
            v6: attachment.v6.map(Address::from).unwrap_or_default(),
            namespace: namespace.unwrap_or_default(),
            has_namespace: namespace.is_some().into(),
            redirects_dns: redirects_dns.into(),
            lease_end: host.lease_ends.get(&sandbox).copied().unwrap_or_default(),
            ..Attachment::default()
        },
    );
}

/// Links the attachments of each container that has several to a ring.
fn link_attachments(attachments: &mut BTreeMap<u32, Attachment>) {
    let mut by_container = BTreeMap::<_, Vec<u32>>::new();
    for (ifindex, attachment) in &*attachments {
        let own = by_container.entry(attachment.sandbox).or_default();
        own.push(*ifindex);
    }
    for ring in by_container.values().filter(|ring| ring.len() > 1) {
        for (ifindex, next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            let entry = attachments.entry(*ifindex);
            entry.and_modify(|attachment| attachment.next_ifindex = *next);
        }
    }
}

#[cfg(test)]
mod tests;
