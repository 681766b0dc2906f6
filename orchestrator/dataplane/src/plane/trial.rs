//! The temporary container from which `orchctl doctor` tests what tasks do.
//!
//! It is in its own network, which no other host knows, with a name there and a published port. So
//! its packets take the same steps as those of tasks, and affect nothing else.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;

use ipnet::{IpNet, Ipv4Net};
use orch_core::base::ids::NetworkId;
use orch_core::networking::network::{
    Backend, DesiredNetwork, Family, Frontend, OverlayNetwork, Pool, Protocol, Subnet, Vni,
};

use super::DataPlane;
use crate::attachment::Attachment;
use crate::error::Error;
use crate::netlink::Table;
use crate::sandbox::Namespace;

/// Its network, below [`Vni::MIN`] and next to that of the name server.
const VNI: Vni = Vni(orch_ebpf_common::Vni::TRIAL.get());
/// The network's range, next to that of the host link: no host routes these addresses.
const RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 43, 0), 24);
/// Takes the place of an endpoint's id. No engine uses it.
const ENDPOINT: &str = "00000000007";
/// The name of its service. Users' services have no blanks in their names.
const SERVICE: &str = "orchctl doctor";

/// A temporary container for tests.
#[derive(Debug)]
pub struct Trial {
    /// Its network namespace.
    pub namespace: Namespace,
}

impl Trial {
    /// Its address.
    pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 43, 2);
    /// Its gateway, which answers DNS.
    pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 43, 1);
    /// The name of [`Self::ADDRESS`] there.
    pub const NAME: &str = "doctor";
}

impl DataPlane {
    /// Makes such a container, which replaces an earlier one, and publishes its TCP port `port` as
    /// the same port of this host. It stays until [`Self::end_trial`].
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; then nothing is left behind.
    pub async fn begin_trial(&mut self, port: u16) -> Result<Trial, Error> {
        let begun = self.try_begin_trial(port).await;
        if begun.is_err() {
            self.end_trial().await?;
        }
        begun
    }

    async fn try_begin_trial(&mut self, port: u16) -> Result<Trial, Error> {
        let namespace = Namespace::create().map_err(Error::io("make a network namespace"))?;
        let own = IpAddr::V4(Trial::ADDRESS);
        let attachment = Attachment {
            endpoint_id: ENDPOINT.to_owned(),
            sandbox_id: format!("/proc/self/fd/{}", namespace.file().as_raw_fd()),
            vni: VNI,
            v4: Some(Trial::ADDRESS),
            v6: None,
            mac: Attachment::mac_address(own),
        };
        self.trial_port = Some(port);
        self.sync()?;
        let (inside, device) = self.attach_own(&attachment, &namespace).await?;
        inside.add_address(&device, own).await?;
        let everywhere = IpNet::V4(Ipv4Net::default());
        inside.route(Table::MAIN, everywhere, &device, own).await?;
        Ok(Trial { namespace })
    }

    /// Removes the container, if there is one.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step; another call continues from there.
    pub async fn end_trial(&mut self) -> Result<(), Error> {
        self.detach(ENDPOINT).await?;
        self.trial_port = None;
        self.sync()
    }
}

/// The desired state of the cluster. If `port` is set, it includes the network of the test
/// container, which has published that port.
pub(super) fn with_trial(
    desired: Option<&DesiredNetwork>,
    port: Option<u16>,
    node: IpAddr,
) -> Cow<'_, DesiredNetwork> {
    let desired = match desired {
        Some(desired) => Cow::Borrowed(desired),
        None => Cow::Owned(DesiredNetwork::default()),
    };
    match port {
        Some(port) => Cow::Owned(add_trial(desired.into_owned(), port, node)),
        None => desired,
    }
}

fn add_trial(mut desired: DesiredNetwork, port: u16, node: IpAddr) -> DesiredNetwork {
    let address = IpAddr::V4(Trial::ADDRESS);
    let network = OverlayNetwork {
        id: NetworkId::from_random(0),
        name: String::new(),
        subnets: vec![Subnet {
            range: RANGE.into(),
            gateway: Trial::GATEWAY.into(),
        }],
        internal: false,
        gateway_is_host: false,
        encryption: Default::default(),
    };
    desired.networks.insert(VNI, network);
    desired.endpoints.insert((VNI, address), node);
    let name = (VNI, Trial::NAME.to_owned());
    desired.names.insert(name, [address].into());
    let backend = Backend {
        vni: VNI,
        address,
        port: Some(port),
    };
    for family in Family::ALL {
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port,
            address: family.unspecified(),
        };
        let pool = Pool {
            service: SERVICE.to_owned(),
            backends: [backend].into(),
            ..Pool::default()
        };
        desired.frontends.insert(frontend, pool);
    }
    desired
}
