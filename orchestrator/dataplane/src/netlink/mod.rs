//! Devices, addresses and routes of the current network namespace.
//!
//! A thin layer over rtnetlink with this crate's types. It does not know the purpose of a device:
//! [`crate::devices`] does.

mod addresses;
mod barriers;
mod changes;
mod filters;
mod generic;
mod groups;
mod ipsec;
mod messages;
pub(crate) mod question;
mod resolver_rules;
mod routes;

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;

use futures_util::{StreamExt as _, TryStreamExt as _};
use ipnet::IpNet;
use rtnetlink::packet_core::{
    ErrorMessage, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::{Handle, LinkUnspec};
use tokio::task::JoinHandle;

use crate::error::Error;

pub use addresses::{AddressKind, HostAddress, host_addresses};
pub(crate) use barriers::BARRIER_TABLES;
pub use changes::Changes;
pub(crate) use generic::ask_family;
pub(crate) use groups::Group;
pub(crate) use ipsec::has_policies;
pub(crate) use resolver_rules::remove_resolver_rules;
pub(crate) use routes::{Route, Table, Way};

/// A device of this namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Device {
    /// The kernel's number for it.
    pub index: u32,
    pub name: String,
    /// Whether it is set up.
    pub up: bool,
    /// Whether it can send to the other end of its link.
    pub carrier: bool,
    /// Whether it is the loopback device.
    pub loopback: bool,
    /// Whether its packets have an Ethernet header.
    pub ethernet: bool,
    /// Largest packet without the link header, in bytes.
    pub mtu: u32,
    /// Hardware address.
    pub mac: [u8; 6],
    /// Free text that an owner may leave on a device.
    pub alias: Option<String>,
    /// Whether it is a port of another device, such as a bridge.
    pub has_master: bool,
    /// For a macvlan or an ipvlan, the device below it: all its packets come by that one first.
    pub parent: Option<u32>,
    /// Its kind.
    pub kind: DeviceKind,
}

/// Kinds of devices that orchd distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceKind {
    /// A VXLAN device.
    Vxlan {
        /// UDP port that it listens on.
        port: u16,
        /// Whether each packet has its own tunnel key, which BPF programs set.
        external: bool,
    },
    /// One end of a pair.
    Veth {
        /// The other end, when it is in this namespace too.
        peer: Option<u32>,
    },
    /// Another tunnel whose packets have Ethernet headers.
    Tunnel,
    /// A device of the kernel's WireGuard module.
    WireGuard,
    /// Any other.
    Other,
}

/// An address on a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeviceAddress {
    /// Index of the device.
    pub device: u32,
    pub address: IpAddr,
    /// The prefix length of its subnet.
    pub prefix_len: u8,
    /// Whether it is valid everywhere, not only on the link or the host.
    pub global: bool,
    /// Whether it cannot be used yet, or no longer: another host may have it (RFC 4862).
    pub tentative: bool,
    /// Whether it is an IPv6 address that will disappear: temporary (RFC 8981) or deprecated.
    pub transient: bool,
}

/// A connection to the kernel's routing netlink.
pub(crate) struct Netlink {
    handle: Handle,
    connection: JoinHandle<()>,
}

impl Netlink {
    /// Connects for the network namespace of the calling thread.
    pub fn open() -> Result<Self, Error> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(Error::io("open a netlink socket"))?;
        Ok(Self {
            handle,
            connection: tokio::spawn(connection),
        })
    }

    /// All devices.
    pub async fn devices(&self) -> Result<Vec<Device>, Error> {
        let question = RouteNetlinkMessage::GetLink(LinkMessage::default());
        let device = |answer| {
            let RouteNetlinkMessage::NewLink(message) = answer else {
                return None;
            };
            Some(Device::from(&message))
        };
        self.list("list the devices", &question, device).await
    }

    /// Everything that the kernel lists in answer to a question. It says so when something changed
    /// meanwhile, because entries may be missing then (`nl_dump_check_consistent`). So it is asked
    /// again, but not for ever: on a busy host something always changes.
    async fn list<T>(
        &self,
        action: &str,
        question: &RouteNetlinkMessage,
        entry: impl Fn(RouteNetlinkMessage) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        const ATTEMPTS: usize = 8;
        let mut entries = Vec::new();
        for _ in 0..ATTEMPTS {
            entries.clear();
            let mut is_whole = true;
            let mut question = NetlinkMessage::from(question.clone());
            question.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
            let asked = self.handle.clone().request(question);
            let mut answers = asked.map_err(Error::netlink(action))?;
            while let Some(answer) = answers.next().await {
                is_whole &= answer.header.flags & NLM_F_DUMP_INTR == 0;
                if let NetlinkPayload::InnerMessage(message) = answer.payload {
                    entries.extend(entry(message));
                } else if let NetlinkPayload::Error(error) = answer.payload {
                    let refused = rtnetlink::Error::NetlinkError(error);
                    return Err(Error::netlink(action)(refused));
                }
            }
            if is_whole {
                break;
            }
        }
        Ok(entries)
    }

    /// The device called `name`, if there is one.
    pub async fn device(&self, name: &str) -> Result<Option<Device>, Error> {
        let mut answer = Box::pin(self.handle.link().get().match_name(name).execute());
        match answer.try_next().await {
            Ok(message) => Ok(message.as_ref().map(Device::from)),
            Err(error) if is_no_device(&error) => Ok(None),
            Err(source) => Err(Error::Netlink {
                action: format!("look up device {name}"),
                source,
            }),
        }
    }

    /// Whether the other end of a veth pair is up; `false` if the device is gone.
    pub async fn is_connected(&self, index: u32) -> Result<bool, Error> {
        let message = self.link(index).await?;
        Ok(message.is_some_and(|link| messages::is_connected(&link)))
    }

    /// The number of the other network namespace that has the peer of a veth, if one has it.
    pub async fn peer_namespace(&self, index: u32) -> Result<Option<i32>, Error> {
        let message = self.link(index).await?;
        Ok(message.as_ref().and_then(messages::peer_namespace))
    }

    /// The device with this index, if there is one.
    pub async fn device_at(&self, index: u32) -> Result<Option<Device>, Error> {
        Ok(self.link(index).await?.as_ref().map(Device::from))
    }

    async fn link(&self, index: u32) -> Result<Option<LinkMessage>, Error> {
        let mut answer = Box::pin(self.handle.link().get().match_index(index).execute());
        match answer.try_next().await {
            Ok(message) => Ok(message),
            Err(error) if is_no_device(&error) => Ok(None),
            Err(source) => Err(Error::Netlink {
                action: format!("look up device {index}"),
                source,
            }),
        }
    }

    /// The device called `name`, which was just made.
    pub async fn expect_device(&self, name: &str) -> Result<Device, Error> {
        self.device(name).await?.ok_or_else(|| Error::Io {
            action: format!("find device {name}, which was there a moment ago"),
            source: std::io::ErrorKind::NotFound.into(),
        })
    }

    /// Creates a device.
    pub async fn add(&self, name: &str, message: LinkMessage) -> Result<(), Error> {
        let request = self.handle.link().add(message).execute();
        request
            .await
            .map_err(Error::netlink(format!("create device {name}")))
    }

    /// Changes the device that `message` names by its index.
    pub async fn change(&self, name: &str, message: LinkMessage) -> Result<(), Error> {
        let request = self.handle.link().change(message).execute();
        request
            .await
            .map_err(Error::netlink(format!("change device {name}")))
    }

    /// Sets a device up.
    pub async fn set_up(&self, device: &Device) -> Result<(), Error> {
        let message = LinkUnspec::new_with_index(device.index).up().build();
        self.change(&device.name, message).await
    }

    /// Moves a device to another network namespace.
    pub async fn give(&self, device: &Device, namespace: &File) -> Result<(), Error> {
        let message = LinkUnspec::new_with_index(device.index)
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        self.change(&device.name, message).await
    }

    /// Deletes a device; one that is gone already is fine.
    pub async fn delete(&self, index: u32) -> Result<(), Error> {
        match self.handle.link().del(index).execute().await {
            Err(error) if !is_no_device(&error) => Err(Error::Netlink {
                action: format!("delete device {index}"),
                source: error,
            }),
            _ => Ok(()),
        }
    }

    /// Deletes the device called `name`; one that is gone already is fine.
    pub async fn delete_named(&self, name: &str) -> Result<(), Error> {
        match self.device(name).await? {
            Some(device) => self.delete(device.index).await,
            None => Ok(()),
        }
    }

    /// All addresses of all devices.
    pub async fn addresses(&self) -> Result<Vec<DeviceAddress>, Error> {
        let question = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let address = |answer| {
            let RouteNetlinkMessage::NewAddress(message) = answer else {
                return None;
            };
            messages::device_address(&message)
        };
        self.list("list the addresses", &question, address).await
    }

    /// Puts an address on a device, without a route to its range.
    pub async fn add_address(&self, device: &Device, address: IpAddr) -> Result<(), Error> {
        let mut request = self
            .handle
            .address()
            .add(device.index, address, IpNet::from(address).prefix_len())
            .replace();
        // No other host is on these links. During a search for duplicates, the kernel would refuse
        // routes that have the address as their source.
        request.message_mut().header.flags |= AddressHeaderFlags::Nodad;
        let action = format!("add address {address} to device {}", device.name);
        request.execute().await.map_err(Error::netlink(action))
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Whether the kernel said that there is no such device.
fn is_no_device(error: &rtnetlink::Error) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(ErrorMessage { code: Some(code), .. })
        if code.get() == -libc::ENODEV)
}
