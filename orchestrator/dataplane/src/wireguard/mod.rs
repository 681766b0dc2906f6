//! The WireGuard devices that carry encrypted networks between hosts.
//!
//! | Module | Subject |
//! |---|---|
//! | `plan` | the peers of each device and the entries of the maps; pure |
//! | `kernel` | devices of the kernel's module |
//! | `knock` | tests whether the ports of other hosts are open |
//! | `process` | devices of the program `orchd-wireguard`, for kernels without the module |
//! | [`protocol`] | the messages to that program |
//!
//! A device keeps its key and its port for as long as it exists. To change them, it is replaced.

mod kernel;
pub(crate) mod knock;
pub(crate) mod plan;
mod process;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orch_ebpf_common::Lane;
use rtnetlink::LinkUnspec;

use crate::devices::{self, Sysctl};
use crate::error::Error;
use crate::netlink::{Device, DeviceKind, Netlink};
use protocol::{Identity, Peers, Update};

pub use orchd_wireguard::{OwnKeys, PrivateKey, protocol};

/// Bytes that WireGuard adds to a packet, with its UDP header and without the outer IP header.
const OVERHEAD: u32 = 8 + 32;
/// Bytes of the tunnel headers inside WireGuard, which are always those of IPv4.
pub(crate) const INNER_HEADERS: u32 = 20 + 8 + 8 + 14;
/// How many bytes less a packet of an encrypted network may have than one of a plain network.
pub(crate) const COST: u32 = OVERHEAD + 20;

/// Pause after a device could not be made. Each attempt changes the host's devices, which makes the
/// daemon look at them again at once.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// What encrypts a host's packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Implementation {
    /// The kernel's module.
    Kernel,
    /// The program `orchd-wireguard`.
    Process,
}

impl Implementation {
    /// The one behind an existing device.
    pub(crate) fn of(device: &Device) -> Self {
        match device.kind == DeviceKind::WireGuard {
            true => Self::Kernel,
            false => Self::Process,
        }
    }
}

impl fmt::Display for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kernel => "the kernel's WireGuard module",
            Self::Process => "the program orchd-wireguard, because the kernel has no WireGuard",
        })
    }
}

/// One WireGuard device of this host, whether it exists or not.
pub(crate) struct WireGuard {
    name: &'static str,
    /// The program for kernels without the module.
    program: PathBuf,
    /// The socket at which that program takes updates.
    socket: PathBuf,
    /// The peers that this daemon last gave to the kernel's module.
    given: Peers,
    /// When making the device last failed, and why.
    failure: Option<(Instant, String)>,
}

impl WireGuard {
    /// The device of a lane.
    pub fn new(lane: Lane, program: &Path, run_dir: &Path) -> Self {
        let name = devices::wireguard_name(lane);
        Self {
            name,
            program: program.to_owned(),
            socket: run_dir.join(format!("{name}.sock")),
            given: Peers::new(),
            failure: None,
        }
    }

    /// Makes the device unless it exists with this key and port. A new one has no peers, so it
    /// carries nothing before [`Self::update`].
    pub async fn ensure(
        &mut self,
        netlink: &Netlink,
        identity: &Identity,
    ) -> Result<Device, Error> {
        if let Some(device) = netlink.device(self.name).await?
            && device.alias == Some(label(Implementation::of(&device), identity))
        {
            return Ok(device);
        }
        if let Some((_, reason)) = self
            .failure
            .as_ref()
            .filter(|f| f.0.elapsed() < RETRY_PAUSE)
        {
            return Err(Error::Repeated(reason.clone()));
        }
        let made = self.make(netlink, identity).await;
        self.failure = made
            .as_ref()
            .err()
            .map(|error| (Instant::now(), error.to_string()));
        made
    }

    async fn make(&mut self, netlink: &Netlink, identity: &Identity) -> Result<Device, Error> {
        self.remove(netlink).await?;
        let implementation = match kernel::add(netlink, self.name, identity).await? {
            true => Implementation::Kernel,
            false => {
                process::start(&self.program, self.name, &self.socket, identity).await?;
                Implementation::Process
            }
        };
        let device = netlink.expect_device(self.name).await?;
        Sysctl::without_ipv6(self.name).set()?;
        // The module opens its port when the device comes up.
        netlink.set_up(&device).await.map_err(|error| {
            if let Error::Netlink { source, .. } = error {
                let action = format!("open UDP port {} for encrypted networks", identity.port);
                return Error::Netlink { action, source };
            }
            error
        })?;
        // The label comes last, so that a device without it is known to be incomplete.
        let label = LinkUnspec::new_with_index(device.index).alias(label(implementation, identity));
        netlink.change(self.name, label.build()).await?;
        tracing::info!(
            device = self.name,
            "packets are encrypted by {implementation}"
        );
        netlink.expect_device(self.name).await
    }

    /// Gives the device exactly these peers, and this MTU. Sessions of unchanged peers continue.
    pub async fn update(
        &mut self,
        netlink: &Netlink,
        device: &Device,
        update: Update,
    ) -> Result<(), Error> {
        if device.mtu != update.mtu || !device.up {
            let settings = LinkUnspec::new_with_index(device.index).mtu(update.mtu);
            netlink.change(self.name, settings.up().build()).await?;
        }
        if Implementation::of(device) == Implementation::Kernel {
            kernel::set_peers(self.name, &self.given, &update.peers)?;
            self.given = update.peers;
            return Ok(());
        }
        let updated = process::update(&self.socket, &update).await;
        if updated.is_err() {
            // A program that hangs would keep removed hosts as peers. The next call starts another.
            self.remove(netlink).await?;
        }
        updated
    }

    /// Removes the device, and ends its program. One that does not exist is fine.
    pub async fn remove(&mut self, netlink: &Netlink) -> Result<(), Error> {
        self.given.clear();
        // The device goes first. Otherwise the kernel would announce the end of each of its queues.
        let deleted = netlink.delete_named(self.name).await;
        process::stop(&self.socket).await;
        deleted
    }
}

/// The alias of a device, by which a later daemon knows whether it can keep the device. The program
/// of another version is replaced, so that an upgrade brings its corrections.
fn label(implementation: Implementation, identity: &Identity) -> String {
    let key = identity.key.public().0.map(|byte| format!("{byte:02x}"));
    let version = match implementation {
        Implementation::Kernel => "",
        Implementation::Process => concat!(" version ", env!("CARGO_PKG_VERSION")),
    };
    format!("orchd key {} port {}{version}", key.concat(), identity.port)
}
