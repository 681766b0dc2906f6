//! The network namespace in which tasks reach the daemon's name server.
//!
//! The firewalls of many hosts drop tasks' packets to the host itself. They do not see this
//! namespace, and a name server of the host that listens on all addresses does not conflict with
//! it. For the programs it is one more container, alone in its network.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use orch_core::networking::network;
use orch_ebpf_common::{Address, Vni, dns};

use super::DataPlane;
use crate::attachment::Attachment;
use crate::devices::has_ipv6;
use crate::error::Error;
use crate::netlink::Table;
use crate::sandbox::Namespace;

/// Takes the place of an endpoint's id. No engine uses it.
const ENDPOINT: &str = "00000000053";
/// Takes the place of a container's id.
const SANDBOX: &str = "name-server";

/// Where tasks' DNS questions arrive that the programs do not answer.
#[derive(Debug)]
pub struct NameServer {
    /// The namespace in which to listen.
    pub namespace: Namespace,
    /// The addresses to listen at, one of each family that the host has.
    pub addresses: Vec<IpAddr>,
}

impl NameServer {
    /// Port for questions that a container sent to [`Self::ENGINE_RESOLVER`].
    pub const LED_PORT: u16 = dns::LED_PORT.get();
    /// Port at which the HTTP proxy reaches its node.
    pub const CHALLENGE_PORT: u16 = dns::CHALLENGE_PORT.get();
    /// The engine's resolver in each container.
    pub const ENGINE_RESOLVER: SocketAddr =
        SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)), dns::PORT.get());
    /// Mark of a socket that reaches the engine's resolver itself.
    pub const RESOLVER_MARK: u32 = dns::RESOLVER_MARK;
}

impl DataPlane {
    /// Makes the name server's namespace, which replaces an earlier one.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a step.
    pub async fn open_name_server(&mut self) -> Result<NameServer, Error> {
        let namespace = Namespace::create().map_err(Error::io("make a network namespace"))?;
        let addresses = self.connect_name_server(&namespace).await?;
        let kept = namespace.try_clone();
        self.name_server = Some(kept.map_err(Error::io("keep a network namespace"))?);
        Ok(NameServer {
            namespace,
            addresses,
        })
    }

    /// Connects the name server again if another program deleted its device. Returns what was
    /// restored.
    pub(super) async fn restore_name_server(&mut self) -> Result<Option<String>, Error> {
        let mut attached = self.attachments.values();
        let is_attached = attached.any(|known| known.endpoint_id == ENDPOINT);
        let Some(kept) = self.name_server.as_ref().filter(|_| !is_attached) else {
            return Ok(None);
        };
        let namespace = kept
            .try_clone()
            .map_err(Error::io("keep a network namespace"))?;
        self.connect_name_server(&namespace).await?;
        Ok(Some("the name server's device".to_owned()))
    }

    /// Gives the namespace its device. Returns the addresses there.
    async fn connect_name_server(&mut self, namespace: &Namespace) -> Result<Vec<IpAddr>, Error> {
        let attachment = attachment();
        let (inside, device) = self.attach_own(&attachment, namespace).await?;
        let addresses = attachment
            .addresses()
            .filter(|own| own.is_ipv4() || has_ipv6());
        let addresses: Vec<IpAddr> = addresses.collect();
        for own in &addresses {
            let prefix = match own {
                IpAddr::V4(_) => Address::HOST_LINK_PREFIX,
                IpAddr::V6(_) => Address::HOST_LINK_PREFIX_V6,
            };
            inside.add_address(&device, *own).await?;
            let range = IpNet::new_assert(*own, prefix).trunc();
            inside.route(Table::MAIN, range, &device, *own).await?;
        }
        Ok(addresses)
    }
}

fn attachment() -> Attachment {
    let [v4, v6] = [Address::NAME_SERVER, Address::NAME_SERVER_V6].map(IpAddr::from);
    Attachment {
        endpoint_id: ENDPOINT.to_owned(),
        sandbox_id: SANDBOX.to_owned(),
        vni: network::Vni(Vni::NAME_SERVER.get()),
        v4: match v4 {
            IpAddr::V4(v4) => Some(v4),
            IpAddr::V6(_) => None,
        },
        v6: match v6 {
            IpAddr::V4(_) => None,
            IpAddr::V6(v6) => Some(v6),
        },
        mac: Attachment::mac_address(v4),
    }
}
