//! Containers that orchd makes itself, without the engine: network namespaces that the programs
//! treat like any other container.

use rtnetlink::LinkUnspec;
use tokio::runtime::Handle;

use super::DataPlane;
use crate::attachment::Attachment;
use crate::devices::Sysctl;
use crate::error::Error;
use crate::netlink::{Device, Netlink};
use crate::sandbox::Namespace;

impl DataPlane {
    /// Attaches a namespace, which replaces an earlier attachment of the same endpoint. Returns a
    /// connection to the kernel in that namespace, and the device there, which is up and has no
    /// address yet.
    pub(super) async fn attach_own(
        &mut self,
        attachment: &Attachment,
        namespace: &Namespace,
    ) -> Result<(Netlink, Device), Error> {
        self.detach(&attachment.endpoint_id).await?;
        let name = self.attach(attachment.clone(), None).await?;
        let device = self.netlink.expect_device(&name).await?;
        self.netlink.give(&device, namespace.file()).await?;
        let runtime = Handle::current();
        let inside = namespace.within(|| {
            let _runtime = runtime.enter();
            quieten(&name).map_err(std::io::Error::other)?;
            Netlink::open().map_err(std::io::Error::other)
        });
        let inside = inside.map_err(Error::io("enter a network namespace of ours"))?;
        let device = inside.expect_device(&name).await?;
        let up = LinkUnspec::new_with_index(device.index).arp(false).up();
        inside.change(&name, up.build()).await?;
        Ok((inside, device))
    }
}

/// Keeps the kernel from searching for neighbours and routers on a link that only orchd uses.
fn quieten(device: &str) -> Result<(), Error> {
    for (key, value) in [
        ("addr_gen_mode", "1"),
        ("accept_ra", "0"),
        ("accept_dad", "0"),
    ] {
        let family = "ipv6";
        Sysctl {
            family,
            device,
            key,
            value,
        }
        .set()?;
    }
    Ok(())
}
