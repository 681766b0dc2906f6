//! The data plane of one host, with the calls for its owner.

mod barriers;
mod encryption;
mod endpoints;
mod floating;
mod host;
mod leases;
mod lost;
mod name_server;
mod own_container;
mod policy;
mod readings;
mod reuse;
mod sync;
mod timers;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use orch_core::networking::network::{DesiredNetwork, Vni};
use orch_core::objects::floating::AddressReports;
use orch_core::volumes::lease::Fences;
use orch_ebpf_common::{Config as HostConfig, Timers};
use tokio::sync::watch;

use crate::attachment::Attachment;
use crate::config::Config;
use crate::data_address::DataAddress;
use crate::devices::outside::{self, Outside};
use crate::devices::{self, SparePair};
use crate::diagnose::inspect::Inspection;
use crate::error::Error;
use crate::floating::{FloatingIps, handover};
use crate::maps::Maps;
use crate::maps::diff::repairs;
use crate::maps::migrate;
use crate::maps::pins::Pins;
use crate::maps::services::{Names, ServiceNumbers};
use crate::maps::sizes::TableSizes;
use crate::maps::tables::Tables;
use crate::maps::targets::Targets;
use crate::netlink::{Changes, Netlink};
use crate::policy::resolved::Resolved;
use crate::policy::revoke::Revoker;
use crate::probe::{ASKER, Prober};
use crate::programs::links::Links;
use crate::programs::{Programs, realtime};
use crate::sandbox::{Cookies, Namespace, NamespaceNumbers};
use crate::timers::RoundTrips;
use encryption::Encryption;
use endpoints::Sizes;
use host::HostState;

pub use barriers::Barriers;
pub use encryption::EncryptedTunnel;
pub use leases::lease_clock;
pub use name_server::NameServer;
pub use trial::Trial;

/// The data plane of the network namespace in which it was opened.
///
/// Dropping it leaves everything running in the kernel; [`DataPlane::open`] takes it over again
/// without losing a packet, and [`DataPlane::teardown`] removes it. All calls must come from
/// threads in that namespace.
pub struct DataPlane {
    node: DataAddress,
    vxlan_port: u16,
    pins: Pins,
    bpf_dir: PathBuf,
    netlink: Netlink,
    changes: Changes,
    programs: Programs,
    maps: Maps,
    table_sizes: TableSizes,
    host: HostState,
    encryption: Encryption,
    /// Whether the programs of an earlier daemon took a network for encrypted.
    encrypted_before: bool,
    /// The timers that they had.
    timers_before: Timers,
    round_trips: RoundTrips,
    /// The current content of the maps.
    held: Tables,
    /// This host's configuration, as the programs have it; `None` before the first one.
    configured: Option<HostConfig>,
    /// Whether any part of the maps may lack something, for instance because a change has failed.
    /// The next change or refresh compares everything.
    is_stale: bool,
    /// The desired state that was applied last; `None` before the first one since the start.
    desired: Option<DesiredNetwork>,
    /// The published port of the container from which `orchctl doctor` tests paths, while there is
    /// one.
    trial_port: Option<u16>,
    /// The network namespace of the daemon's name server, once that runs.
    name_server: Option<Namespace>,
    /// Hosts that the managers count as lost, and that do not answer this one.
    lost: BTreeSet<IpAddr>,
    /// The published UDP ports to which this host's connected sockets have been led.
    led: Option<BTreeSet<u16>>,
    outside: Outside,
    attachments: BTreeMap<u32, Attachment>,
    /// Ids of endpoints whose devices are on their way into running containers.
    arriving: BTreeSet<String>,
    /// Ids of endpoints whose containers may forward packets.
    routers: BTreeSet<String>,
    fences: Fences,
    /// The deadlines in an earlier daemon's maps, until these are replaced.
    inherited_lease_ends: BTreeMap<u64, u64>,
    /// The packet sizes of tasks for which the running containers' devices are set.
    sized_for: Sizes,
    /// The cookies of the containers' network namespaces.
    cookies: Cookies,
    /// The numbers of these namespaces.
    namespaces: NamespaceNumbers,
    /// The veth pair for the next endpoint, with its program attached.
    spare: Option<SparePair>,
    services: ServiceNumbers,
    /// Names of the services, for readers of flows and events.
    names: watch::Sender<Names>,
    /// The ranges with a barrier, for the owner that saves them for the next boot.
    barriers: watch::Sender<Barriers>,
    floating: FloatingIps,
    /// When the floating IPs need attention.
    floating_due: Option<Instant>,
    /// The latest handover of connections, which the next one ends.
    handover: Option<handover::Running>,
    address_reports: watch::Sender<AddressReports>,
    /// The Unix time of the boot in seconds, by which the programs expire bans.
    boot_time: u64,
    /// The outside addresses that tasks have resolved.
    resolved: Resolved,
    revoker: Revoker,
    /// Whether the programs send events of single connections.
    sends_events: bool,
    /// Whether this daemon's programs handle the packets, and not those of an earlier one.
    in_charge: bool,
}

impl DataPlane {
    /// Brings the host's part up, and takes over what an earlier daemon left: maps with their
    /// content and flows, attached programs, the endpoints of running containers.
    ///
    /// # Errors
    ///
    /// When the host lacks something that [`crate::doctor`] checks, or the node's address is not an
    /// address of this host.
    pub async fn open(config: Config) -> Result<Self, Error> {
        Self::open_with(config, None).await
    }

    async fn open_with(config: Config, loaded: Option<aya::Ebpf>) -> Result<Self, Error> {
        realtime::check()?;
        let node = config.node_address;
        let pins = Pins::open(&config.bpf_dir)?;
        let netlink = Netlink::open()?;
        let changes = Changes::subscribe()?;
        let outside = outside::look(&netlink, node).await?;
        let at = (node, config.vxlan_port);
        let sized_for = devices::task_mtu_before(&netlink).await?;
        let (host, restored) = HostState::restore(&netlink, at, &outside, None, None).await?;
        if let Some(refusal) = restored.failure {
            return Err(refusal);
        }
        let programs = loaded.map(|loaded| Ok(Programs::from_loaded(loaded, &pins)));
        let programs = programs.unwrap_or_else(|| Programs::load(&pins, &config.table_sizes))?;
        let maps = Maps::open(&pins.maps())?;
        let held = maps.read()?;
        let attachments = devices::attachments(&netlink, held.attachments.keys()).await?;
        let mut namespaces = NamespaceNumbers::default();
        namespaces.follow(&netlink, &attachments).await?;
        let plain_mtu = sized_for.unwrap_or_else(|| host.underlay.task_mtu(node.local(), None));
        let mut plane = Self {
            encryption: Encryption::found(&config.encryption, &netlink, &held).await?,
            encrypted_before: maps.config()?.flags & HostConfig::ENCRYPTS != 0,
            timers_before: maps.config()?.timers,
            round_trips: RoundTrips::default(),
            boot_time: 0,
            resolved: Resolved::open(&pins.maps(), &config.run_dir)?,
            revoker: Revoker::default(),
            node,
            vxlan_port: config.vxlan_port,
            inherited_lease_ends: migrate::lease_ends(&pins)?,
            pins,
            bpf_dir: config.bpf_dir,
            outside,
            routers: held.routers(&attachments),
            fences: Fences::new(),
            attachments,
            sized_for: Sizes::new(plain_mtu, &held),
            floating: FloatingIps::new(held.floating.clone()),
            floating_due: None,
            handover: None,
            address_reports: watch::Sender::default(),
            cookies: Cookies::default(),
            namespaces,
            arriving: BTreeSet::new(),
            spare: None,
            netlink,
            changes,
            programs,
            services: ServiceNumbers::new(maps.counted_services()),
            maps,
            table_sizes: config.table_sizes,
            host,
            held,
            configured: None,
            is_stale: true,
            desired: None,
            trial_port: None,
            name_server: None,
            lost: BTreeSet::new(),
            led: None,
            names: watch::Sender::default(),
            barriers: watch::Sender::default(),
            sends_events: false,
            in_charge: false,
        };
        plane.set_up().await?;
        Ok(plane)
    }

    async fn set_up(&mut self) -> Result<(), Error> {
        // If an earlier daemon's maps could not be taken over, its programs continue with them
        // until the first `apply` has filled the new ones.
        let took_over_maps = self.held != Tables::default() && self.pins.other_maps()?.is_empty();
        let wait = !took_over_maps && !self.pins.all_link_names()?.is_empty();
        self.follow_clock();
        self.configure()?;
        self.sync()?;
        if !wait {
            self.take_charge().await?;
        }
        Ok(())
    }

    /// Brings the maps to exactly `desired` and this host's attachments, by changing the
    /// differences. If only networks, endpoints, frontends and names differ from the last desired
    /// state, this takes as long as they are many; otherwise everything is compared, the host's
    /// devices too.
    ///
    /// # Errors
    ///
    /// When a map refuses a change, for instance because it is full. Earlier changes stay, and the
    /// next call continues from there.
    pub async fn apply(&mut self, desired: &DesiredNetwork) -> Result<(), Error> {
        let before = self.desired.clone().unwrap_or_default();
        self.revoker.is_due |= desired.revokes_since(&before);
        self.revoker.latest.send_replace(desired.clone());
        let learned = self.follow_egress_rules(&before, desired);
        let applied = self.apply_state(desired).await;
        // A map that another service has filled must not keep denied connections open. The failure
        // may also concern the rules, so the next call looks again.
        let is_due = self.revoker.is_due;
        let revoked = self.revoke();
        self.revoker.is_due |= is_due && applied.is_err();
        let demoted = self.demote(&desired.standbys - &before.standbys);
        applied.and(revoked).and(demoted).and(learned)
    }

    async fn apply_state(&mut self, desired: &DesiredNetwork) -> Result<(), Error> {
        let mut desired = desired.clone();
        // No host sends tunnel packets to itself.
        desired.peers.remove(&self.node.advertised);
        desired.down.remove(&self.node.advertised);
        self.lost.retain(|host| desired.down.contains(host));
        let (hosts, mut tasks) = self.no_longer_awaited(&desired);
        tasks.extend(self.taken_from_doubtful(&desired));
        let before = self.desired.replace(desired);
        if let Some(before) = before.filter(|_| !self.is_stale && self.in_charge)
            && self.sync_keys(&before).await
            && self.sync_entries(&before).await
        {
            let is_same = self.desired.iter().all(|now| now.leased == before.leased);
            let synced = if is_same { Ok(()) } else { self.sync_leases() };
            return synced.and(self.end_connections(hosts, tasks));
        }
        self.is_stale = true;
        let refreshed = self.refresh().await;
        refreshed.and(self.end_connections(hosts, tasks))
    }

    /// Waits until devices, addresses, routes or settings of the host changed; then call
    /// [`Self::refresh`]. Safe to cancel.
    pub async fn changed(&self) {
        self.changes.next().await;
    }

    /// Whether an uplink's carrier or addresses may have changed since the last call. Clients
    /// notice every moment until the next [`Self::refresh`].
    pub fn take_uplink_change(&self) -> bool {
        self.changes.take_uplink_change()
    }

    /// Reads the host's devices, addresses and routes again, follows their changes, and restores
    /// what another program has changed of orchd's. Returns what was restored, as text.
    ///
    /// # Errors
    ///
    /// When the kernel refuses an answer or a change. What does not depend on that is still done.
    pub async fn refresh(&mut self) -> Result<Vec<String>, Error> {
        let restored = self.follow_host().await;
        self.is_stale |= restored.is_err();
        restored
    }

    async fn follow_host(&mut self) -> Result<Vec<String>, Error> {
        let outside = outside::look(&self.netlink, self.node).await?;
        let mut has_changed = outside != self.outside;
        self.changes
            .watch_uplinks(outside.uplinks.keys().copied().collect());
        self.outside = outside;
        has_changed |= self.follow_floating();
        let (at, desired) = ((self.node, self.vxlan_port), self.desired.as_ref());
        let before = Some(&self.host);
        let restoring = HostState::restore(&self.netlink, at, &self.outside, desired, before);
        let (host, restored) = restoring.await?;
        let mut again = self.host.repairs(&restored.changed);
        has_changed |= host.paths != self.host.paths;
        self.host = host;
        self.show_barriers();
        has_changed |= self.restore_encryption().await;
        self.follow_clock();
        self.configure()?;
        // A container's devices disappear with its namespace, even without a detach. Its attachment
        // must then be removed, because it would hide that another host has the address by now.
        for index in self.unlisted() {
            // A list of devices may lack some that are there.
            if self.netlink.device_at(index).await?.is_none() {
                self.attachments.remove(&index);
                has_changed = true;
            }
        }
        let present = &self.outside.attached;
        self.spare
            .take_if(|pair| !present.contains(&pair.host.index));
        self.welcome().await?;
        has_changed |= self.follow_cookies();
        if has_changed || self.is_stale {
            self.sync_host()?;
        }
        self.resize_endpoints().await;
        if self.in_charge {
            again.extend(self.attach_host_programs()?);
            self.sweep_links()?;
        } else if self.desired.is_some() {
            self.take_charge().await?;
        }
        self.lead_datagrams();
        log_repairs(&again);
        let name_server = self.restore_name_server().await?;
        log_repairs(name_server.as_slice());
        again.extend(name_server);
        restored.failure.map_or(Ok(again), Err)
    }

    /// The devices of attachments that were not found among the host's.
    fn unlisted(&self) -> Vec<u32> {
        let known = self.attachments.keys().copied();
        let present = &self.outside.attached;
        known.filter(|index| !present.contains(index)).collect()
    }

    /// Like [`Self::refresh`], but also restores programs that were detached from tasks' devices or
    /// from sockets. The kernel does not report that.
    ///
    /// # Errors
    ///
    /// As for [`Self::refresh`].
    pub async fn repair(&mut self) -> Result<Vec<String>, Error> {
        let mut again = self.refresh().await?;
        self.forget_resolved()?;
        if self.in_charge {
            let programs = self.attach_task_programs().await?;
            log_repairs(&programs);
            again.extend(programs);
        }
        Ok(again)
    }

    /// The endpoints that are attached now, also those that an earlier daemon attached.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        let attachments = self.attachments.values();
        attachments.filter(|known| known.vni >= Vni::MIN)
    }

    /// Reads all maps, and finds entries that another program has changed. With `heal`, also
    /// restores them.
    ///
    /// # Errors
    ///
    /// When a map cannot be read, or refuses a change. Entries that were restored before stay
    /// restored.
    pub fn inspect(&mut self, heal: bool) -> Result<Inspection, Error> {
        let found = self.maps.read()?;
        let repairs = repairs(&found, &self.held);
        let mut inspection = Inspection::new(&found, &self.held, &repairs);
        let config = self.host_config()?;
        inspection.add_config(&self.maps.config()?, &config);
        inspection.add_targets(&self.targets().read()?, Targets::now());
        if heal && !inspection.differences.is_empty() {
            for repair in &repairs {
                self.maps.change(repair)?;
            }
            self.maps.configure(&config)?;
        }
        Ok(inspection)
    }

    /// A [`Prober`], which tests the tunnels to the other hosts of the desired state.
    pub fn prober(&self) -> Prober {
        let peers = self.desired.as_ref().map(|desired| &desired.peers);
        Prober {
            node: self.node.advertised,
            local: self.node.local(),
            peers: peers.into_iter().flatten().copied().collect(),
            link: self.host.devices.host_link.index,
            mtu: self.task_mtu() as usize,
            port: ASKER,
        }
    }

    /// UDP port of the tunnels.
    pub fn vxlan_port(&self) -> u16 {
        self.vxlan_port
    }

    /// Removes every device, barrier, link, pin and map of this host.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; [`Self::sweep`] continues from there.
    pub async fn teardown(self) -> Result<(), Error> {
        let bpf_dir = self.bpf_dir.clone();
        drop(self);
        Self::sweep(&bpf_dir).await
    }

    /// Removes everything that a daemon left under `bpf_dir`, and in this network namespace.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; another call continues from there.
    pub async fn sweep(bpf_dir: &Path) -> Result<(), Error> {
        // Links first: without its programs, a device carries nothing, while a program without its
        // maps' content would drop packets that it should pass.
        Links::remove_all(bpf_dir)?;
        devices::remove_all(&Netlink::open()?).await
    }
}

fn log_repairs(again: &[String]) {
    if !again.is_empty() {
        let restored = again.join(", ");
        tracing::warn!(restored, "restored settings that another program changed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FlowEvents, FlowTables};

    /// Readers may be moved to another thread: this need only compile.
    #[test]
    fn flow_readers_can_be_moved_to_another_thread() {
        fn sendable<T: Send + 'static>() {}
        sendable::<FlowTables>();
        sendable::<FlowEvents>();
    }

    /// A daemon's owner task may run on any thread: this need only compile.
    #[test]
    fn data_plane_calls_can_be_awaited_on_any_thread() {
        fn sendable<T: Send>(_: impl FnOnce(&'static mut DataPlane) -> T) {}
        static NOTHING: std::sync::LazyLock<DesiredNetwork> =
            std::sync::LazyLock::new(Default::default);
        sendable(|plane| plane.apply(&NOTHING));
        sendable(|plane| plane.changed());
        sendable(|plane| plane.repair());
        sendable(|plane| plane.detach("0123456789a"));
        sendable(|plane| plane.attach(Attachment::from_alias("").unwrap(), None));
    }
}
