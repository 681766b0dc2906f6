//! Finds the operations for a change that concerns only some entries of the desired state, or only
//! this host.
//!
//! Pure. Most changes concern a few endpoints, frontends and names of thousands, and every host of
//! the cluster must follow each. So only what follows from these few is computed and compared. That
//! is done by the same functions as for the whole desired state: [`Wanted::of_entries`] and
//! [`diff`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_core::networking::network::{DesiredNetwork, OverlayNetwork, Vni};
use orch_ebpf_common::names::NAME_BYTES;
use orch_ebpf_common::{BackendKey, EndpointKey, MaglevKey, MemberKey, NameKey};

use crate::attachment::Attachment;
use crate::devices::outside::Outside;
use crate::maps::diff::diff;
use crate::maps::search;
use crate::maps::services::ServiceNumbers;
use crate::maps::tables::{Operation, Tables};
use crate::maps::wanted::{Host, Wanted, add_network, with_own_ports};

/// The endpoints, frontends, names and networks in which two desired states differ.
#[derive(Debug)]
pub(crate) struct ChangedEntries {
    /// A desired state with nothing but these, as they were before, and the networks.
    pub before: DesiredNetwork,
    /// The same, as they are now.
    pub now: DesiredNetwork,
    /// The networks that are gone, or were replaced by others with the same number.
    pub old_networks: Vec<(Vni, OverlayNetwork)>,
    /// The networks that are new.
    pub new_networks: Vec<(Vni, OverlayNetwork)>,
}

impl ChangedEntries {
    /// Compares two desired states. `None` if they also differ in something on which other entries
    /// of the maps depend, or the host's devices; then everything must be compared.
    pub fn between(before: &DesiredNetwork, now: &DesiredNetwork, host: &Outside) -> Option<Self> {
        // Every field is named, so that a new one is not forgotten.
        let DesiredNetwork {
            version,
            networks,
            endpoints,
            frontends,
            names,
            project_names,
            task_projects,
            reverse_names,
            policies,
            identities,
            bans,
            node_addresses,
            // `have_same_basis` compares these.
            peers: _,
            down: _,
            awaited_hosts: _,
            awaited: _,
            packet_bytes: _,
            uses_encryption: _,
            zones: _,
            floating: _,
            short_timers: _,
            linux_timers: _,
            // The caller follows these by itself.
            encrypting: _,
            leased: _,
            // The maps do not have these.
            swarm_names: _,
            draining: _,
            sleep: _,
            standbys: _,
        } = now;
        if !have_same_basis(before, now) {
            return None;
        }
        let (old_networks, new_networks) = differing(&before.networks, networks);
        let kept = (networks.iter()).filter(|(vni, _)| !new_networks.contains_key(*vni));
        if !old_networks.is_empty() && share_range(&old_networks, kept.map(|(_, kept)| kept)) {
            return None;
        }
        let (mut old, mut new) = (without_entries(before), without_entries(now));
        old.version = *version;
        (old.endpoints, new.endpoints) = differing(&before.endpoints, endpoints);
        (old.frontends, new.frontends) = differing(&before.frontends, frontends);
        (old.names, new.names) = differing(&before.names, names);
        (old.project_names, new.project_names) = differing(&before.project_names, project_names);
        (old.task_projects, new.task_projects) = differing(&before.task_projects, task_projects);
        (old.reverse_names, new.reverse_names) = differing(&before.reverse_names, reverse_names);
        (old.policies, new.policies) = differing(&before.policies, policies);
        (old.identities, new.identities) = differing(&before.identities, identities);
        (old.bans, new.bans) = differing(&before.bans, bans);
        (old.node_addresses, new.node_addresses) =
            differing(&before.node_addresses, node_addresses);
        for vni in old_networks.keys().chain(new_networks.keys()) {
            copy_reverse_names(before, *vni, &mut old);
            copy_reverse_names(now, *vni, &mut new);
        }
        let has_same_flags = with_own_ports(&old, host) == with_own_ports(&new, host);
        (has_same_flags && !moves_preferred(&old, &new, now)).then(|| Self {
            before: old,
            now: new,
            old_networks: old_networks.into_iter().collect(),
            new_networks: new_networks.into_iter().collect(),
        })
    }

    /// The operations that bring the maps from `held`, which is their content for the state before,
    /// to that for the state now. `None` if everything must be compared, because the host knows the
    /// range of a new network already, or has containers in a new or a removed one.
    pub fn operations(
        &self,
        held: &Tables,
        desired: &DesiredNetwork,
        host: &Host<'_>,
        numbers: &ServiceNumbers,
    ) -> Option<Vec<Operation>> {
        let [before, mut now] = [&self.before, &self.now].map(|entries| {
            let mut wanted = Wanted::of_entries(entries, host.lost, numbers);
            // This host's containers have their addresses even if the desired state differs.
            let endpoints = &mut wanted.tables.endpoints;
            endpoints.retain(|key, _| held.endpoints.get(key).is_none_or(|held| held.ifindex == 0));
            wanted
        });
        now.group(&self.now, desired, host.node);
        let mut concerned = Tables::default();
        copy_entries(held, &before, &mut concerned);
        copy_entries(held, &now, &mut concerned);
        let [old, new] = [&self.old_networks, &self.new_networks].map(|networks| {
            let mut tables = Tables::default();
            for (vni, network) in networks {
                add_network(&mut tables, *vni, network);
            }
            tables
        });
        let attached = |vni: &_| held.attachments.values().any(|at| at.vni == *vni);
        let mut ranges = new.subnets.keys();
        let is_known =
            ranges.any(|key| held.subnets.contains_key(key) && !old.subnets.contains_key(key));
        if is_known || old.networks.keys().chain(new.networks.keys()).any(attached) {
            return None;
        }
        copy(&held.networks, old.networks.keys(), &mut concerned.networks);
        copy(&held.subnets, old.subnets.keys(), &mut concerned.subnets);
        copy(&held.suffixes, old.suffixes.keys(), &mut concerned.suffixes);
        now.tables.networks = new.networks;
        now.tables.subnets = new.subnets;
        now.tables.suffixes = new.suffixes;
        let mut attachments = host.attachments.values();
        if desired.uses_policy()
            || self.before.uses_policy()
            || attachments.any(|attachment| self.may_change_project_names(desired, attachment))
        {
            copy_search_lists(held, &mut concerned);
            search::add_entries(&mut now.tables, desired, host.attachments);
        }
        Some(diff(&concerned, &now))
    }

    /// Whether the names that a container gets from its project may differ.
    fn may_change_project_names(&self, desired: &DesiredNetwork, at: &Attachment) -> bool {
        let project = at.project(desired);
        [&self.before, &self.now].into_iter().any(|changed| {
            let next = changed.names.range((at.vni, String::new())..).next();
            let has_other_names = next.is_some_and(|((vni, _), _)| *vni == at.vni);
            at.project(changed).is_some()
                || project.is_some_and(|name| changed.project_names.contains_key(name))
                || (has_other_names && !desired.project_names.is_empty())
        })
    }
}

/// Compares the fields on which other entries of the maps, or the host's devices, depend.
fn have_same_basis(before: &DesiredNetwork, now: &DesiredNetwork) -> bool {
    before.peers == now.peers
        && before.down == now.down
        && before.awaited_hosts == now.awaited_hosts
        && before.awaited == now.awaited
        && before.packet_bytes == now.packet_bytes
        && before.uses_encryption == now.uses_encryption
        && before.zones == now.zones
        && before.floating == now.floating
        && before.short_timers == now.short_timers
        && before.linux_timers == now.linux_timers
}

/// What the entries of a state need in order to be compiled.
fn without_entries(desired: &DesiredNetwork) -> DesiredNetwork {
    DesiredNetwork {
        version: desired.version,
        networks: desired.networks.clone(),
        awaited: desired.awaited.clone(),
        ..DesiredNetwork::default()
    }
}

/// The operations that bring the maps from `held` to their content for `host`, if they have that
/// for `desired` already: containers have come or gone, or the host's devices have changed.
pub(crate) fn host_operations(
    held: &Tables,
    desired: &DesiredNetwork,
    host: &Host<'_>,
    numbers: &ServiceNumbers,
) -> Vec<Operation> {
    // The address of a container that has gone leads to where the desired state has it.
    let mut entries = DesiredNetwork {
        version: desired.version,
        awaited: desired.awaited.clone(),
        ..DesiredNetwork::default()
    };
    let local = held.attachments.values().flat_map(|attachment| {
        let vni = attachment.vni;
        [attachment.v4, attachment.v6].map(|address| EndpointKey { vni, address })
    });
    let local: Vec<EndpointKey> = local.collect();
    for EndpointKey { vni, address } in &local {
        let key = (Vni(vni.get()), IpAddr::from(*address));
        let node = desired.endpoints.get(&key);
        entries.endpoints.extend(node.map(|node| (key, *node)));
    }
    let wanted = Wanted::of_entries(&entries, host.lost, numbers).with_host(desired, host);
    let mut concerned = Tables {
        floating: held.floating.clone(),
        local_addresses: held.local_addresses.clone(),
        uplinks: held.uplinks.clone(),
        bridges: held.bridges.clone(),
        peers: held.peers.clone(),
        tunnels: held.tunnels.clone(),
        entrances: held.entrances.clone(),
        inner_addresses: held.inner_addresses.clone(),
        encrypted_paths: held.encrypted_paths.clone(),
        path_sizes: held.path_sizes.clone(),
        attachments: held.attachments.clone(),
        sandbox_addresses: held.sandbox_addresses.clone(),
        resolvers: held.resolvers.clone(),
        socket_networks: held.socket_networks.clone(),
        ..Tables::default()
    };
    let endpoints = local.iter().chain(wanted.tables.endpoints.keys());
    copy(&held.endpoints, endpoints, &mut concerned.endpoints);
    copy_search_lists(held, &mut concerned);
    diff(&concerned, &wanted)
}

/// Copies what [`search::add_entries`] has written.
fn copy_search_lists(held: &Tables, to: &mut Tables) {
    to.sandboxes = held.sandboxes.clone();
    for vni in BTreeSet::from_iter(search::private_networks(held)) {
        let first = NameKey {
            vni,
            name: [0; NAME_BYTES],
        };
        copy_from(&held.names, first, |key| key.vni == vni, &mut to.names);
    }
}

/// The maps have the names of addresses with the name of their network, so all change with it.
fn copy_reverse_names(all: &DesiredNetwork, vni: Vni, to: &mut DesiredNetwork) {
    let from = all.reverse_names.range((vni, String::new())..);
    let own = from.take_while(|((other, _), _)| *other == vni);
    to.reverse_names
        .extend(own.map(|(key, name)| (key.clone(), name.clone())));
}

/// Whether an address has moved to another node, which may change the groups of an unchanged pool.
/// `old` and `new` have the changed entries.
fn moves_preferred(old: &DesiredNetwork, new: &DesiredNetwork, whole: &DesiredNetwork) -> bool {
    old.endpoints
        .keys()
        .any(|at| new.endpoints.contains_key(at))
        && whole.frontends.values().any(|pool| pool.prefer.is_some())
}

/// Whether one of `others` has a range of one of `networks`. The host reaches only one of the two.
fn share_range<'a>(
    networks: &OrdMap<Vni, OverlayNetwork>,
    others: impl Iterator<Item = &'a OverlayNetwork>,
) -> bool {
    let subnets = networks.values().flat_map(|network| &network.subnets);
    let ranges: BTreeSet<_> = subnets.map(|subnet| subnet.range).collect();
    let mut others = others.flat_map(|other| &other.subnets);
    others.any(|other| ranges.contains(&other.range))
}

/// The entries that two maps do not have in common: those of the first, and those of the second.
/// Takes only as long as they are many, if one map was made from the other.
fn differing<K: Ord + Clone, V: PartialEq + Clone>(
    before: &OrdMap<K, V>,
    now: &OrdMap<K, V>,
) -> (OrdMap<K, V>, OrdMap<K, V>) {
    let (mut old, mut new) = (OrdMap::new(), OrdMap::new());
    let put = |map: &mut OrdMap<K, V>, (key, value): (&K, &V)| {
        map.insert(key.clone(), value.clone());
    };
    for item in before.diff(now) {
        match item {
            DiffItem::Add(key, value) => put(&mut new, (key, value)),
            DiffItem::Remove(key, value) => put(&mut old, (key, value)),
            DiffItem::Update { old: was, new: is } => {
                put(&mut old, was);
                put(&mut new, is);
            }
        }
    }
    (old, new)
}

/// Copies from `held` the entries with the keys of `wanted`, and everything of its frontends.
fn copy_entries(held: &Tables, wanted: &Wanted, to: &mut Tables) {
    let Wanted { tables, sets, .. } = wanted;
    copy(&held.endpoints, tables.endpoints.keys(), &mut to.endpoints);
    copy(&held.names, tables.names.keys(), &mut to.names);
    copy(&held.reverse, tables.reverse.keys(), &mut to.reverse);
    copy(&held.sources, tables.sources.keys(), &mut to.sources);
    copy(&held.rules, tables.rules.keys(), &mut to.rules);
    copy(&held.ranges, tables.ranges.keys(), &mut to.ranges);
    copy(&held.policies, tables.policies.keys(), &mut to.policies);
    copy(
        &held.identities,
        tables.identities.keys(),
        &mut to.identities,
    );
    copy(&held.bans, tables.bans.keys(), &mut to.bans);
    copy(
        &held.node_addresses,
        tables.node_addresses.keys(),
        &mut to.node_addresses,
    );
    copy(&held.frontends, sets.keys(), &mut to.frontends);
    for frontend in sets.keys().copied() {
        let first = BackendKey {
            frontend,
            ..BackendKey::default()
        };
        let is_own = |key: &BackendKey| key.frontend == frontend;
        copy_from(&held.backends, first, is_own, &mut to.backends);
        let first = MemberKey {
            frontend,
            ..MemberKey::default()
        };
        let is_own = |key: &MemberKey| key.frontend == frontend;
        copy_from(&held.members, first, is_own, &mut to.members);
        let first = MaglevKey {
            frontend,
            ..MaglevKey::default()
        };
        let is_own = |key: &MaglevKey| key.frontend == frontend;
        copy_from(&held.maglev, first, is_own, &mut to.maglev);
    }
}

fn copy<'a, K: Ord + Clone + 'a, V: Clone>(
    from: &BTreeMap<K, V>,
    keys: impl Iterator<Item = &'a K>,
    to: &mut BTreeMap<K, V>,
) {
    let entries = keys.filter_map(|key| from.get_key_value(key));
    to.extend(entries.map(|(key, value)| (key.clone(), value.clone())));
}

/// Copies entries from the key `first` on, until one is not wanted.
fn copy_from<K: Ord + Clone, V: Clone>(
    from: &BTreeMap<K, V>,
    first: K,
    is_wanted: impl Fn(&K) -> bool,
    to: &mut BTreeMap<K, V>,
) {
    let entries = from.range(first..).take_while(|(key, _)| is_wanted(key));
    to.extend(entries.map(|(key, value)| (key.clone(), value.clone())));
}

#[cfg(test)]
mod tests;
