//! The host's part of the data plane, which is restored when other programs change it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use aya::util::KernelVersion;
use ipnet::IpNet;
use orch_core::networking::network::{DesiredNetwork, OverlayNetwork, Vni};
use orch_ebpf_common::{Config as HostConfig, MacAddress};

use super::{Barriers, DataPlane};
use crate::data_address::DataAddress;
use crate::devices::outside::Outside;
use crate::devices::{
    self, Found, HostDevices, HostPart, Item, Paths, Restored, Routing, Underlay,
};
use crate::error::Error;
use crate::floating::host_part;
use crate::maps::changed::ChangedEntries;
use crate::maps::migrate;
use crate::netlink::{Device, Netlink, Table, has_policies};
use crate::programs::links::is_of_missing_device;
use crate::programs::{DeviceProgram, Programs, SOCKET_PROGRAMS};
use crate::system::kernel;

/// The first kernel with [`HostConfig::CHANGES_FAMILY`].
const CHANGES_FAMILY: KernelVersion = KernelVersion::new(6, 3, 0);

/// The host's part, as it was last found or restored.
pub(super) struct HostState {
    /// Its devices.
    pub devices: HostDevices,
    /// The route to the other hosts.
    pub underlay: Underlay,
    /// The paths to the other hosts and to the outside.
    pub paths: Paths,
    /// The ranges that need a barrier.
    pub barriers: Barriers,
    routing: Routing,
    /// Every device of the host, by its index.
    all: BTreeMap<u32, Device>,
    /// Everything that must exist.
    items: Vec<Item>,
}

impl HostState {
    /// Makes what is missing.
    pub async fn restore(
        netlink: &Netlink,
        (node, vxlan_port): (DataAddress, u16),
        outside: &Outside,
        desired: Option<&DesiredNetwork>,
        before: Option<&Self>,
    ) -> Result<(Self, Restored), Error> {
        let local = node.local();
        let mut found = Found::look(netlink).await?;
        let mut addresses = found.addresses.iter();
        if before.is_none() && !addresses.any(|address| address.address == local) {
            return Err(Error::NoNodeAddress(local));
        }
        let packet_bytes = desired.and_then(|desired| desired.packet_bytes);
        let no_peers = BTreeSet::new();
        let peers = desired.map_or(&no_peers, |desired| &desired.peers);
        let known = before.map(|before| before.underlay);
        let ways = devices::ways(netlink, peers, local).await?;
        let underlay = Underlay::find(netlink, &found, (peers, &ways), local, known).await?;
        // Packets that the programs send and receive bypass IPsec.
        let has_ipsec = has_policies().unwrap_or(true);
        let paths = Paths::new(&ways, &found, local, has_ipsec);
        let networks = desired.map(ranges);
        let routing = Routing::new(found.all_routes(), outside);
        let barriers = desired.map(|desired| routing.barriers(desired.networks.values()));
        let floating = desired.map(|desired| host_part(desired, node.advertised, outside));
        let part = HostPart {
            vxlan_port,
            task_mtu: underlay.task_mtu(local, packet_bytes),
            outside,
            networks: networks.as_ref(),
            barriers: barriers.as_ref(),
            floating: floating.as_ref(),
        };
        let items = part.items(&found);
        let restored = devices::restore(netlink, &mut found, &items).await?;
        let devices = match found.host_devices() {
            Ok(devices) => devices,
            Err(missing) => return Err(restored.failure.unwrap_or(missing)),
        };
        let all = found.devices.into_iter();
        let state = Self {
            devices,
            underlay,
            paths,
            barriers,
            routing,
            all: all.map(|device| (device.index, device)).collect(),
            items,
        };
        Ok((state, restored))
    }

    /// Removes the routes to networks that are gone, and adds those to new ones, without reading
    /// all routes. Fails if another program has just added a route to the same range.
    pub async fn reroute(
        &mut self,
        netlink: &Netlink,
        changed: &ChangedEntries,
    ) -> Result<(), Error> {
        self.move_overrides(netlink, changed).await?;
        self.move_barriers(netlink, changed).await?;
        let link = &self.devices.host_link;
        for subnet in changed.old_networks.iter().flat_map(|(_, n)| &n.subnets) {
            if self.routing.source(&subnet.range).is_some() {
                netlink.unroute(Table::MAIN, subnet.range, link).await?;
                // A later network with this range gets a new route, which is no repair.
                let is_gone =
                    |item: &Item| matches!(item, Item::Route(to, _) if *to == subnet.range);
                self.items.retain(|item| !is_gone(item));
            }
        }
        for subnet in changed.new_networks.iter().flat_map(|(_, n)| &n.subnets) {
            if let Some(source) = self.routing.source(&subnet.range) {
                netlink.new_route(subnet.range, link, source).await?;
            }
        }
        Ok(())
    }

    /// Adds the overrides of new networks, and removes those of networks that are gone.
    async fn move_overrides(
        &mut self,
        netlink: &Netlink,
        changed: &ChangedEntries,
    ) -> Result<(), Error> {
        let [old, new] = [&changed.old_networks, &changed.new_networks].map(|networks| {
            let networks = networks.iter().map(|(_, network)| network);
            let barriers = self.routing.barriers(networks.clone());
            let subnets = networks.flat_map(|network| &network.subnets);
            self.routing
                .overrides(subnets.map(|subnet| subnet.range), &barriers)
        });
        let link = &self.devices.host_link;
        for (range, source) in &new {
            if !old.contains_key(range) {
                netlink.route(Table::LOCAL, *range, link, *source).await?;
            }
        }
        for (range, source) in old {
            if !new.contains_key(&range) {
                netlink.unroute(Table::LOCAL, range, link).await?;
                self.items
                    .retain(|item| *item != Item::Override(range, source));
            }
        }
        Ok(())
    }

    /// Removes the barriers of networks that are gone, and adds those of new ones.
    async fn move_barriers(
        &mut self,
        netlink: &Netlink,
        changed: &ChangedEntries,
    ) -> Result<(), Error> {
        let of = |networks: &[(Vni, OverlayNetwork)]| {
            let networks = networks.iter().map(|(_, network)| network);
            self.routing.barriers(networks)
        };
        let (old, new) = (of(&changed.old_networks), of(&changed.new_networks));
        let barriers = self.barriers.get_or_insert_default();
        for range in old.difference(&new) {
            netlink.remove_barrier(*range).await?;
            barriers.remove(range);
            self.items.retain(|item| *item != Item::Barrier(*range));
        }
        for range in new {
            netlink.add_barrier(range).await?;
            barriers.insert(range);
        }
        Ok(())
    }

    /// The device with this index.
    pub fn device(&self, index: u32) -> Option<&Device> {
        self.all.get(&index)
    }

    /// Those of the changes that restored something that had existed before.
    pub fn repairs(&self, changed: &[Item]) -> Vec<String> {
        let again = changed.iter().filter(|item| self.items.contains(item));
        again.map(Item::to_string).collect()
    }
}

fn ranges(desired: &DesiredNetwork) -> BTreeSet<IpNet> {
    let subnets = desired
        .networks
        .values()
        .flat_map(|network| &network.subnets);
    subnets.map(|subnet| subnet.range).collect()
}

impl DataPlane {
    /// Writes this host's configuration for the programs, if it has changed.
    pub(super) fn configure(&mut self) -> Result<(), Error> {
        let config = self.host_config()?;
        if self.configured != Some(config) {
            self.maps.configure(&config)?;
            self.configured = Some(config);
        }
        Ok(())
    }

    pub(super) fn host_config(&self) -> Result<HostConfig, Error> {
        let known = |address: Option<IpAddr>| address.map(Into::into).unwrap_or_default();
        let devices = &self.host.devices;
        let [splitter_ifindex, splitter_peer_ifindex] = self.encryption.splitter();
        Ok(HostConfig {
            splitter_ifindex,
            splitter_peer_ifindex,
            encrypted_mtu: self.encrypted_mtu(),
            encryption_port: self.encryption.open_port(),
            timers: self.timers(),
            reserved: 0,
            boot_time: self.boot_time,
            netns_cookie: kernel::netns_cookie()
                .map_err(Error::io("read the cookie of the network namespace"))?,
            node: self.node.advertised.into(),
            outside_v4: known(self.outside.source_v4),
            outside_v6: known(self.outside.source_v6),
            vxlan_ifindex: devices.tunnel.index,
            host_ifindex: devices.host_link.index,
            uplink_ifindex: self.outside.exit.unwrap_or(self.host.underlay.device),
            flags: self.flags(),
            overlay_mtu: self.task_mtu(),
            host_mac: MacAddress(devices.host_link.mac),
            tunnel_port: self.vxlan_port,
            ephemeral_first: self.outside.ephemeral_ports.first,
            ephemeral_last: self.outside.ephemeral_ports.last,
        })
    }

    fn flags(&self) -> u32 {
        let changes_family = KernelVersion::current().is_ok_and(|kernel| kernel >= CHANGES_FAMILY);
        // The flag is set before the maps get an encrypted network, and stays until they have none.
        let desired = self.desired.as_ref();
        let encrypts = desired.map_or(self.encrypted_before, |desired| desired.uses_encryption)
            || self.held.encrypted_networks().next().is_some();
        let flags = [
            (encrypts, HostConfig::ENCRYPTS),
            (self.checks_policy(), HostConfig::POLICY),
            (self.sends_events, HostConfig::EVENTS),
            (changes_family, HostConfig::CHANGES_FAMILY),
            (self.node.private.is_some(), HostConfig::BEHIND_NAT),
        ];
        let set = flags.into_iter().filter(|(is_set, _)| *is_set);
        set.fold(0, |flags, (_, flag)| flags | flag)
    }

    /// Largest packet of a task, in bytes, that fits the tunnel.
    pub(super) fn task_mtu(&self) -> u32 {
        let desired = self.desired.as_ref();
        let taken = desired.and_then(|desired| desired.packet_bytes);
        self.host.underlay.task_mtu(self.node.local(), taken)
    }

    /// Replaces an earlier daemon's programs by the new ones, and removes what it left.
    pub(super) async fn take_charge(&mut self) -> Result<(), Error> {
        self.carry_conversations()?;
        self.attach_host_programs()?;
        // Plain networks do not need these. The next refresh tries again, and reports a failure.
        _ = attach(&mut self.programs, self.encryption.places());
        self.attach_task_programs().await?;
        // Again, for connections that began meanwhile with an earlier daemon's programs.
        self.carry_conversations()?;
        self.sweep_links()?;
        self.pins.remove_other_layouts()?;
        self.inherited_lease_ends.clear();
        self.resolved.load()?;
        self.in_charge = true;
        Ok(())
    }

    fn carry_conversations(&self) -> Result<(), Error> {
        for maps in self.pins.other_maps()? {
            let entries = migrate::carry(&maps, &self.pins.maps())?;
            tracing::info!(from = %maps.display(), entries, "copied connections to the new maps");
        }
        Ok(())
    }

    /// Attaches the programs of the host's own devices. Those that are attached stay as they are.
    /// Returns those that another program had detached.
    pub(super) fn attach_host_programs(&mut self) -> Result<Vec<String>, Error> {
        let devices = &self.host.devices;
        let uplinks = self.outside.uplinks.values();
        let places = [
            (DeviceProgram::Host, &devices.host_link_peer),
            (DeviceProgram::Overlay, &devices.tunnel),
        ];
        let uplinks = uplinks.map(|device| (DeviceProgram::of_uplink(device), device));
        let bridges = self.outside.bridges.values();
        let bridges = bridges.map(|device| (DeviceProgram::Bridge, device));
        let others = self.outside.others.values();
        let others = others.map(|device| (DeviceProgram::of_other(device), device));
        let places = places.into_iter().chain(uplinks).chain(bridges);
        attach(&mut self.programs, places.chain(others))
    }

    /// The same for the devices of running containers, and for sockets.
    pub(super) async fn attach_task_programs(&mut self) -> Result<Vec<String>, Error> {
        let indices = self.attachments.keys();
        let devices: Vec<&Device> = indices
            .filter_map(|index| self.host.device(*index))
            .collect();
        let places = devices.iter().map(|device| (DeviceProgram::Task, *device));
        let mut again = attach(&mut self.programs, places)?;
        for device in devices.into_iter().filter(|device| !device.up) {
            self.netlink.set_up(device).await?;
            again.push(format!("device {} up", device.name));
        }
        again.extend(self.programs.attach_sockets()?);
        Ok(again)
    }

    /// Detaches programs that are no longer needed.
    pub(super) fn sweep_links(&self) -> Result<(), Error> {
        let devices = &self.host.devices;
        let mut used = BTreeSet::from([
            DeviceProgram::Host.pin(devices.host_link_peer.index),
            DeviceProgram::Overlay.pin(devices.tunnel.index),
        ]);
        let uplinks = self.outside.uplinks.values();
        used.extend(uplinks.map(|device| DeviceProgram::of_uplink(device).pin(device.index)));
        let bridges = self.outside.bridges.keys();
        used.extend(bridges.map(|index| DeviceProgram::Bridge.pin(*index)));
        let others = self.outside.others.values();
        used.extend(others.map(|device| DeviceProgram::of_other(device).pin(device.index)));
        let encrypting = self.encryption.places();
        used.extend(encrypting.map(|(program, device)| program.pin(device.index)));
        let spare = self.spare.iter().map(|pair| &pair.host.index);
        let tasks = self.attachments.keys().chain(spare);
        used.extend(tasks.map(|index| DeviceProgram::Task.pin(*index)));
        used.extend(SOCKET_PROGRAMS.map(str::to_owned));
        self.programs.links().retain(&used)
    }
}

/// Attaches programs to devices. Returns those that another program had detached.
pub(super) fn attach<'a>(
    programs: &mut Programs,
    places: impl Iterator<Item = (DeviceProgram, &'a Device)>,
) -> Result<Vec<String>, Error> {
    let mut again = Vec::new();
    for (program, device) in places {
        match programs.attach_device(program, device) {
            Ok(true) => again.push(format!("program {} on {}", program.name(), device.name)),
            Ok(false) => {}
            // The kernel reports that as a change of the host, and the next look follows it.
            Err(error) if is_of_missing_device(&error) => {
                tracing::debug!(device = device.name, "the device is gone");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(again)
}
