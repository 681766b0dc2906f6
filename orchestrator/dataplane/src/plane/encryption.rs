//! Keeps the encrypted tunnel up while a network needs it.
//!
//! A failure here is no failure of the data plane: plain networks go on, encrypted ones refuse
//! their connections, and [`EncryptedTunnel::fault`] has the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::networking::key_change::Question;
use orch_core::networking::network::DesiredNetwork;
use orch_core::objects::encryption::HostKeys;
use orch_ebpf_common::Lane;
use orch_ebpf_common::encryption::IN_USE_PORT;

use super::host::attach;
use super::{DataPlane, log_repairs};
use crate::config::EncryptionConfig;
use crate::devices::{self, SPLITTER, splitter};
use crate::error::Error;
use crate::maps::tables::Tables;
use crate::netlink::{Device, Netlink};
use crate::probe::{ASKER, EncryptedProber, Prober};
use crate::programs::DeviceProgram;
use crate::wireguard::knock::Knocker;
use crate::wireguard::plan::{Entries, Plan};
use crate::wireguard::protocol::{Identity, Update};
use crate::wireguard::{self, Implementation, OwnKeys, WireGuard};

/// This host's end of the encrypted tunnel, as others may see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptedTunnel {
    /// Whether a network needs it; `None` until the desired state is known.
    pub is_used: Option<bool>,
    /// What encrypts the packets, while that works.
    pub implementation: Option<Implementation>,
    /// Why it does not work, as a message for users.
    pub fault: Option<String>,
    /// The keys of all hosts as the managers have published them, this one included.
    pub published: BTreeMap<IpAddr, HostKeys>,
    /// The hosts whose daemons are down, or that cannot encrypt.
    pub down: BTreeSet<IpAddr>,
    /// The indices of its WireGuard devices. A new device has no sessions yet.
    pub devices: Vec<u32>,
}

/// The state of the encrypted tunnel.
pub(super) struct Encryption {
    port: u16,
    keys: OwnKeys,
    main: WireGuard,
    detour: WireGuard,
    /// The WireGuard devices that work.
    devices: BTreeMap<Lane, Device>,
    splitter: Option<[Device; 2]>,
    /// What the maps must have.
    pub entries: Entries,
    shown: Arc<EncryptedTunnel>,
}

impl Encryption {
    /// Takes over what an earlier daemon left. It stays as it is until the desired state is known.
    pub async fn found(
        config: &EncryptionConfig,
        netlink: &Netlink,
        held: &Tables,
    ) -> Result<Self, Error> {
        let mut devices = BTreeMap::new();
        for lane in [Lane::Main, Lane::Detour] {
            let device = netlink.device(devices::wireguard_name(lane)).await?;
            devices.extend(device.map(|device| (lane, device)));
        }
        let [end, peer] = SPLITTER;
        let splitter = netlink.device(end).await?.zip(netlink.device(peer).await?);
        let device = |lane| WireGuard::new(lane, &config.program, &config.run_dir);
        Ok(Self {
            port: config.port,
            keys: config.keys,
            main: device(Lane::Main),
            detour: device(Lane::Detour),
            devices,
            splitter: splitter.map(Into::into),
            entries: Entries {
                paths: held.encrypted_paths.clone(),
                inner: held.inner_addresses.clone(),
            },
            shown: Arc::default(),
        })
    }

    /// Its devices, each with the program that it needs.
    pub fn places(&self) -> impl Iterator<Item = (DeviceProgram, &Device)> {
        let wireguard = self.devices.values();
        let wireguard = wireguard.map(|device| (DeviceProgram::WireGuard, device));
        let programs = [DeviceProgram::SplitIn, DeviceProgram::SplitOut];
        wireguard.chain(programs.into_iter().zip(self.splitter.iter().flatten()))
    }

    /// The indices of the splitter's ends; 0 if there is none.
    pub fn splitter(&self) -> [u32; 2] {
        let ends = self.splitter.as_ref();
        ends.map_or([0; 2], |[end, peer]| [end.index, peer.index])
    }

    /// The UDP port on which it listens; 0 if there is none.
    pub fn open_port(&self) -> u16 {
        self.devices.get(&Lane::Main).map_or(0, |_| self.port)
    }

    fn plan<'a>(&self, node: IpAddr, desired: &'a DesiredNetwork) -> Plan<'a> {
        Plan::new(node, self.keys.public(self.port), desired)
    }

    /// Brings the device of a lane to what the plan says. If that fails, the device is not used.
    async fn restore(
        &mut self,
        netlink: &Netlink,
        (lane, plan): (Lane, &Plan<'_>),
        mtu: u32,
    ) -> Result<(), Error> {
        let existed = self.devices.remove(&lane).is_some();
        let (wireguard, key, port) = match lane {
            Lane::Main => (&mut self.main, Some(self.keys.main), self.port),
            Lane::Detour => (
                &mut self.detour,
                self.keys.detour.filter(|_| plan.has_detour()),
                0,
            ),
        };
        let Some(key) = key else {
            return if existed {
                wireguard.remove(netlink).await
            } else {
                Ok(())
            };
        };
        let device = wireguard.ensure(netlink, &Identity { key, port }).await?;
        let peers = plan.peers(lane);
        wireguard
            .update(netlink, &device, Update { mtu, peers })
            .await?;
        self.devices.insert(lane, device);
        Ok(())
    }

    async fn remove(&mut self, netlink: &Netlink) -> Result<(), Error> {
        self.entries = Entries::default();
        if self.places().next().is_some() {
            self.devices.clear();
            self.main.remove(netlink).await?;
            self.detour.remove(netlink).await?;
            netlink.delete_named(SPLITTER[0]).await?;
            self.splitter = None;
        }
        Ok(())
    }
}

impl DataPlane {
    /// The state of this host's end of the encrypted tunnel.
    pub fn encrypted_tunnel(&self) -> &Arc<EncryptedTunnel> {
        &self.encryption.shown
    }

    /// Uses other keys from now on.
    ///
    /// # Errors
    ///
    /// When a map refuses a change.
    pub async fn set_keys(&mut self, keys: OwnKeys) -> Result<(), Error> {
        self.encryption.keys = keys;
        self.sync_encryption().await
    }

    /// Removes the peers of these hosts from the main device, and adds them again. WireGuard then
    /// forgets their sessions, the times of their greetings, and the addresses that it has learned
    /// from their packets.
    ///
    /// # Errors
    ///
    /// When the device or a map refuses a change.
    pub async fn reset_peers(&mut self, hosts: &BTreeSet<IpAddr>) -> Result<(), Error> {
        let mtu = self.encrypted_mtu() + wireguard::INNER_HEADERS;
        let encryption = &mut self.encryption;
        let (Some(desired), Some(device)) = (&self.desired, encryption.devices.get(&Lane::Main))
        else {
            return Ok(());
        };
        let mut peers = encryption
            .plan(self.node.advertised, desired)
            .peers(Lane::Main);
        peers.retain(|peer| peer.endpoint.is_none_or(|at| !hosts.contains(&at.ip())));
        let without = Update { mtu, peers };
        let removed = encryption.main.update(&self.netlink, device, without).await;
        self.sync_encryption().await.and(removed)
    }

    /// An [`EncryptedProber`] for a question, or without one for the paths that packets take.
    /// `None` while this host has no inner address.
    pub fn encrypted_prober(&self, question: Option<Question>) -> Option<EncryptedProber> {
        let desired = self.desired.as_ref()?;
        let plan = self.encryption.plan(self.node.advertised, desired);
        let lane = match question.map(|question| question.by_detour) {
            None => plan.lane(),
            Some(true) => Lane::Detour,
            Some(false) => Lane::Main,
        };
        let hosts = plan.destinations(lane);
        let hosts: BTreeMap<IpAddr, _> = hosts.map(|(host, inner)| (inner.into(), host)).collect();
        let asks_for_use = question.is_some_and(|question| question.asks_for_use);
        let inner = Prober {
            node: plan.address(lane)?.into(),
            local: self.node.local(),
            peers: hosts.keys().copied().collect(),
            link: self.host.devices.host_link.index,
            mtu: self.encrypted_mtu() as usize,
            port: if asks_for_use { IN_USE_PORT } else { ASKER },
        };
        let keys = |host: &IpAddr| Some((*host, desired.encrypting.get(host)?.keys));
        let knocker = Knocker {
            local: self.node.local(),
            key: self.encryption.keys.main.for_knocking(),
            hosts: hosts.values().filter_map(keys).collect(),
        };
        Some(EncryptedProber {
            inner,
            hosts,
            knocker,
        })
    }

    /// Largest packet of a task, in bytes, that fits the encrypted tunnel.
    pub(super) fn encrypted_mtu(&self) -> u32 {
        self.task_mtu().saturating_sub(wireguard::COST)
    }

    /// Follows other keys of this host or of others, without looking at anything else.
    pub(super) async fn sync_encryption(&mut self) -> Result<(), Error> {
        self.restore_encryption().await;
        self.configure()?;
        self.sync_host()
    }

    /// Brings the devices to the desired state, if that is known. Returns whether the maps need
    /// other entries now.
    pub(super) async fn restore_encryption(&mut self) -> bool {
        let Some(desired) = self.desired.clone() else {
            return false;
        };
        let before = self.encryption.entries.clone();
        let restored = match desired.uses_encryption {
            true => self.restore_devices(&desired).await,
            false => self.encryption.remove(&self.netlink).await,
        };
        let fault = restored.err().map(|error| error.to_string());
        if let Some(fault) = fault
            .as_ref()
            .filter(|_| fault != self.encryption.shown.fault)
        {
            tracing::error!(
                fault,
                "this host cannot carry encrypted networks; will retry"
            );
        }
        let (devices, hosts) = (&self.encryption.devices, desired.encrypting.iter());
        let faulty = hosts.clone().filter(|(_, host)| host.has_fault);
        let faulty = faulty.map(|(address, _)| address);
        let shown = EncryptedTunnel {
            is_used: Some(desired.uses_encryption),
            implementation: devices.get(&Lane::Main).map(Implementation::of),
            fault,
            published: hosts.map(|(address, host)| (*address, host.keys)).collect(),
            down: desired.down.iter().chain(faulty).copied().collect(),
            devices: devices.values().map(|device| device.index).collect(),
        };
        if shown != *self.encryption.shown {
            self.encryption.shown = Arc::new(shown);
        }
        self.encryption.entries != before
    }

    async fn restore_devices(&mut self, desired: &DesiredNetwork) -> Result<(), Error> {
        let mtu = self.encrypted_mtu() + wireguard::INNER_HEADERS;
        let (encryption, netlink) = (&mut self.encryption, &self.netlink);
        let plan = encryption.plan(self.node.advertised, desired);
        // Removed hosts lose their access first, whatever else fails.
        let main = encryption.restore(netlink, (Lane::Main, &plan), mtu).await;
        let detour = encryption
            .restore(netlink, (Lane::Detour, &plan), mtu)
            .await;
        // Without a detour, the key changes later. That must not cut off the main device.
        let detour = detour.or_else(|error| match plan.lane() {
            Lane::Detour => Err(error),
            Lane::Main => {
                tracing::debug!(%error, "cannot create the temporary WireGuard device for key rotation");
                Ok(())
            }
        });
        let splitter = splitter::ensure(netlink).await;
        let splitter = splitter.map(|ends| encryption.splitter = Some(ends));
        let attached = match self.in_charge {
            true => {
                attach(&mut self.programs, encryption.places()).map(|again| log_repairs(&again))
            }
            false => Ok(()),
        };
        let devices = encryption.devices.iter().filter(|_| attached.is_ok());
        encryption.entries = plan.entries(&devices.map(|(lane, at)| (*lane, at.index)).collect());
        main.and(detour).and(splitter).and(attached)
    }
}
