//! Changes the MTU of running containers' devices after the packet size to the other hosts has
//! changed.

use std::fs::File;
use std::{io, thread};

use nix::sched::{CloneFlags, setns};
use rtnetlink::LinkUnspec;

use super::IPV6_MTU_MIN;
use crate::attachment::Attachment;
use crate::error::Error;
use crate::netlink::{Device, Netlink};

/// Packet sizes of tasks, before and after a change of the route to the other hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resize {
    /// The largest packet that fitted before, in bytes.
    pub from: u32,
    /// The largest packet that fits now, in bytes.
    pub to: u32,
}

/// The MTU of an endpoint when packets of `most` bytes fit the tunnel. With IPv6, it is at least
/// the size that every IPv6 link must take; such packets are fragmented on their way if necessary.
pub(crate) fn endpoint_mtu(attachment: &Attachment, most: u32) -> u32 {
    match attachment.v6 {
        Some(_) => most.max(IPV6_MTU_MIN),
        None => most,
    }
}

impl Resize {
    /// The new MTU of a device; `None` to leave it. A device with another MTU, from the settings of
    /// its network, keeps that while it fits.
    fn mtu(self, attachment: &Attachment, current: u32) -> Option<u32> {
        let (from, to) = (
            endpoint_mtu(attachment, self.from),
            endpoint_mtu(attachment, self.to),
        );
        (current != to && (current == from || current > to)).then_some(to)
    }

    /// Changes both ends of an endpoint's pair. The MTU of the host's end is never the smaller one,
    /// because the kernel would drop the programs' answers.
    pub async fn apply(
        self,
        netlink: &Netlink,
        host_end: &Device,
        attachment: &Attachment,
    ) -> Result<(), Error> {
        let to = endpoint_mtu(attachment, self.to);
        if host_end.mtu < to && self.mtu(attachment, host_end.mtu).is_some() {
            let message = LinkUnspec::new_with_index(host_end.index).mtu(to).build();
            netlink.change(&host_end.name, message).await?;
        }
        let attachment = attachment.clone();
        let inside = move || self.apply_inside(&attachment);
        let action = "change the MTU of a container";
        let done = tokio::task::spawn_blocking(move || thread::spawn(inside).join()).await;
        match done {
            Ok(Ok(done)) => done,
            Ok(Err(_)) | Err(_) => Err(Error::io(action)(io::Error::other("the thread crashed"))),
        }
    }

    /// Changes the container's end of the pair, in the container's network namespace. The calling
    /// thread stays in that namespace, so it must end afterwards.
    fn apply_inside(self, attachment: &Attachment) -> Result<(), Error> {
        let sandbox = &attachment.sandbox_id;
        let failed = || format!("change the MTU in network namespace {sandbox}");
        let file = File::open(sandbox).map_err(Error::io(failed()))?;
        setns(file, CloneFlags::CLONE_NEWNET).map_err(|error| Error::io(failed())(error.into()))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(Error::io(failed()))?;
        runtime.block_on(async {
            let netlink = Netlink::open()?;
            let devices = netlink.devices().await?;
            // The engine has renamed the device, but has not changed its address.
            let device = devices.iter().find(|device| device.mac == attachment.mac);
            let Some(device) = device else { return Ok(()) };
            let Some(mtu) = self.mtu(attachment, device.mtu) else {
                return Ok(());
            };
            let message = LinkUnspec::new_with_index(device.index).mtu(mtu).build();
            netlink.change(&device.name, message).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mtu_set_for_a_network_is_kept_while_it_fits() {
        let mut attachment = Attachment::from_alias(&format!(
            "orchd/2 {} sandbox 4096 10.0.10.7 - 02:42:0a:00:0a:07",
            "0123456789a"
        ))
        .unwrap();
        let resize = |from, to, current, attachment: &Attachment| {
            Resize { from, to }.mtu(attachment, current)
        };
        assert_eq!(resize(1450, 8950, 1450, &attachment), Some(8950));
        assert_eq!(resize(1450, 8950, 1400, &attachment), None);
        assert_eq!(resize(8950, 1450, 1400, &attachment), None);
        assert_eq!(resize(8950, 1450, 8950, &attachment), Some(1450));
        assert_eq!(resize(1450, 1230, 1400, &attachment), Some(1230));
        attachment.v6 = "fd00::7".parse().ok();
        assert_eq!(resize(1450, 1230, 1400, &attachment), Some(1280));
    }
}
