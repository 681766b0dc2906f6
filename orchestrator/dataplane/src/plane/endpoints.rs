//! Attaches and detaches containers' endpoints, and prepares the next one.

use std::collections::BTreeSet;

use orch_core::networking::network::Vni;

use super::DataPlane;
use crate::attachment::Attachment;
use crate::devices::{self, Resize, SparePair};
use crate::error::Error;
use crate::maps::tables::Tables;
use crate::programs::DeviceProgram;
use crate::wireguard;

/// The largest packets of tasks that fit the tunnels.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    /// Bytes in a plain network.
    plain: u32,
    /// The networks with smaller packets.
    encrypted: BTreeSet<Vni>,
}

impl Sizes {
    /// The sizes for the networks in the maps.
    pub fn new(plain: u32, held: &Tables) -> Self {
        let encrypted = held.encrypted_networks().collect();
        Self { plain, encrypted }
    }

    fn of(&self, vni: Vni) -> u32 {
        match self.encrypted.contains(&vni) {
            true => self.plain.saturating_sub(wireguard::COST),
            false => self.plain,
        }
    }
}

impl DataPlane {
    /// Prepares a veth pair for the next endpoint, unless there is one. The kernel attaches a
    /// program to a device only after a grace period of RCU (`tcx_entry_sync`), which is most of
    /// the time that [`Self::attach`] takes without this.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; then nothing is left behind.
    pub async fn prepare(&mut self) -> Result<(), Error> {
        if self.spare.is_none() {
            self.spare = Some(self.add_spare().await?);
        }
        Ok(())
    }

    async fn add_spare(&mut self) -> Result<SparePair, Error> {
        let pair = devices::add_spare(&self.netlink).await?;
        let attached = self.programs.attach_device(DeviceProgram::Task, &pair.host);
        if attached.is_err() {
            self.netlink.delete(pair.host.index).await?;
        }
        attached.map(|_| pair)
    }

    /// Gives a container's endpoint a veth pair, with the programs attached, and returns the name
    /// of the end that the engine moves into the container.
    ///
    /// The container sends packets of at most `mtu` bytes, and never larger ones than the route to
    /// the other hosts takes. Attaching the same endpoint again, while its pair is complete,
    /// changes nothing.
    ///
    /// # Errors
    ///
    /// When an id is not usable, or the kernel refuses a step; then nothing is left behind.
    pub async fn attach(
        &mut self,
        attachment: Attachment,
        mtu: Option<u16>,
    ) -> Result<String, Error> {
        attachment.validate()?;
        let container_device = attachment.container_device();
        if self.attachments.values().any(|known| *known == attachment)
            && self.netlink.device(&container_device).await?.is_some()
        {
            return Ok(container_device);
        }
        self.detach(&attachment.endpoint_id).await?;
        let most = Sizes::new(self.task_mtu(), &self.held).of(attachment.vni);
        let mtu = mtu.map_or(most, |mtu| most.min(mtu.into()));
        let mtu = devices::endpoint_mtu(&attachment, mtu);
        let pair = match self.spare.take() {
            Some(pair) => pair,
            None => self.add_spare().await?,
        };
        let endpoint = attachment.endpoint_id.clone();
        self.attachments.insert(pair.host.index, attachment.clone());
        if let Err(error) = self.start(pair, &attachment, mtu).await {
            if let Err(cleanup) = self.detach(&endpoint).await {
                tracing::warn!(%cleanup, endpoint, "cannot remove an endpoint that failed");
            }
            return Err(error);
        }
        Ok(container_device)
    }

    /// Like [`Self::attach`], for a container that may run already. Its questions for names take
    /// their old way until [`Self::welcome`] finds its device there: the gateway would not get
    /// them.
    ///
    /// # Errors
    ///
    /// As for [`Self::attach`].
    pub async fn attach_running(
        &mut self,
        attachment: Attachment,
        mtu: Option<u16>,
    ) -> Result<String, Error> {
        self.arriving.insert(attachment.endpoint_id.clone());
        self.attach(attachment, mtu).await
    }

    /// Notes the namespaces of containers whose devices have arrived, and lets the gateways answer
    /// these containers. Call it as soon as something has changed on the host; it does not ask the
    /// kernel while no device is on its way.
    ///
    /// # Errors
    ///
    /// When the kernel refuses an answer or a change. [`Self::refresh`] tries again.
    pub async fn welcome(&mut self) -> Result<(), Error> {
        let mut still = BTreeSet::new();
        for (index, attachment) in &self.attachments {
            let id = &attachment.endpoint_id;
            if self.arriving.contains(id) && !self.netlink.is_connected(*index).await? {
                still.insert(id.clone());
            }
        }
        let following = self.namespaces.follow(&self.netlink, &self.attachments);
        if following.await? || still != self.arriving {
            self.arriving = still;
            self.sync_host()?;
        }
        Ok(())
    }

    /// Notes that a container may forward packets that come to its endpoints. Packets from other
    /// hosts take the tunnel's device from now on: some network cards cannot send what the programs
    /// unwrap.
    ///
    /// # Errors
    ///
    /// When a map refuses a change.
    pub fn expect_routing(&mut self, endpoints: &BTreeSet<String>) -> Result<(), Error> {
        let attached = self.attachments.values().map(|known| &known.endpoint_id);
        let routers = attached.filter(|id| endpoints.contains(*id) || self.routers.contains(*id));
        let routers = routers.cloned().collect();
        if routers != self.routers {
            self.routers = routers;
            self.sync_host()?;
        }
        Ok(())
    }

    /// Gives the containers of these endpoints their old resolvers back, until the next daemon
    /// opens the data plane. Everything else about them stays.
    ///
    /// # Errors
    ///
    /// When a map refuses a change.
    pub fn part_from(&mut self, endpoints: BTreeSet<String>) -> Result<(), Error> {
        self.arriving = endpoints;
        self.sync_host()
    }

    /// Sets up a new attachment. Its device comes up last, which lets its packets through.
    async fn start(
        &mut self,
        pair: SparePair,
        attachment: &Attachment,
        mtu: u32,
    ) -> Result<(), Error> {
        let device = devices::dedicate(&self.netlink, pair, attachment, mtu).await?;
        self.sync_host()?;
        self.netlink.set_up(&device).await
    }

    /// Sets the MTU of running containers to what fits the tunnel now. Containers where this fails
    /// learn the size from the programs' answers.
    pub(super) async fn resize_endpoints(&mut self) {
        let sizes = Sizes::new(self.task_mtu(), &self.held);
        // Before the first desired state, the sizes of other hosts are not known.
        if sizes == self.sized_for || self.desired.is_none() {
            return;
        }
        let networks = self.desired.iter().flat_map(|desired| &desired.networks);
        let opened = &self.sized_for.encrypted - &sizes.encrypted;
        for (_, network) in networks.filter(|(vni, _)| opened.contains(vni)) {
            tracing::warn!(network = network.name, "the network is no longer encrypted");
        }
        let (from, to) = (self.sized_for.plain, sizes.plain);
        if from != to {
            tracing::info!(from, to, "the task MTU changed");
        }
        let attachments = self.attachments.iter();
        // Not the name server's device: its answers are short.
        for (index, attachment) in attachments.filter(|(_, known)| known.vni >= Vni::MIN) {
            let resize = Resize {
                from: self.sized_for.of(attachment.vni),
                to: sizes.of(attachment.vni),
            };
            let device = self.host.device(*index);
            let Some(device) = device.filter(|_| resize.from != resize.to) else {
                continue;
            };
            if let Err(error) = resize.apply(&self.netlink, device, attachment).await {
                tracing::warn!(%error, "cannot change a container's MTU");
            }
        }
        self.sized_for = sizes;
    }

    /// Removes an endpoint's veth pair and everything about it; one that does not exist is fine.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; another call continues from there.
    pub async fn detach(&mut self, endpoint_id: &str) -> Result<(), Error> {
        let mut known = self.attachments.iter();
        let found = known.find(|(_, known)| known.endpoint_id == endpoint_id);
        let Some((index, attachment)) = found.map(|(index, known)| (*index, known.clone())) else {
            return Ok(());
        };
        self.attachments.remove(&index);
        let removed = self.remove_device(index).await;
        if removed.is_err() {
            self.attachments.insert(index, attachment);
            self.is_stale = true;
        }
        removed
    }

    /// Removes a device from the maps, and then deletes it. This also removes its program.
    /// Detaching the program first would make the kernel wait once more.
    async fn remove_device(&mut self, index: u32) -> Result<(), Error> {
        self.sync_host()?;
        self.netlink.delete(index).await?;
        let pin = DeviceProgram::Task.pin(index);
        self.programs.links().detach(&pin)
    }
}
