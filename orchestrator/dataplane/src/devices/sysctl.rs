//! Settings of single devices below `/proc/sys/net`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;

/// A setting of one device, such as `net.ipv4.conf.orch0.forwarding`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sysctl<'a> {
    /// `ipv4` or `ipv6`.
    pub family: &'static str,
    pub device: &'a str,
    /// The last part of its name.
    pub key: &'static str,
    /// The value that it must have.
    pub value: &'static str,
}

impl<'a> Sysctl<'a> {
    /// Switches IPv6 off on a device, so that the kernel sends nothing by it of its own accord.
    pub const fn without_ipv6(device: &'a str) -> Self {
        Self {
            family: "ipv6",
            device,
            key: "disable_ipv6",
            value: "1",
        }
    }

    /// The setting's file. `None` on a host without IPv6, and for a device whose MTU is too small
    /// for IPv6: these have no such settings and need none.
    fn file(&self) -> Option<PathBuf> {
        let dir = format!("/proc/sys/net/{}/conf/{}", self.family, self.device);
        let dir = Path::new(&dir);
        (self.family != "ipv6" || dir.exists()).then(|| dir.join(self.key))
    }

    /// Whether the kernel has this value.
    pub fn is_set(&self) -> Result<bool, Error> {
        let Some(file) = self.file() else {
            return Ok(true);
        };
        let read = fs::read_to_string(&file);
        let current = read.map_err(Error::io(format!("read {}", file.display())))?;
        Ok(current.trim() == self.value)
    }

    /// Sets this value, if the kernel has another one.
    pub fn set(&self) -> Result<(), Error> {
        let Some(file) = self.file() else {
            return Ok(());
        };
        if self.is_set()? {
            return Ok(());
        }
        let action = format!("write {} to {}", self.value, file.display());
        fs::write(&file, self.value).map_err(Error::io(action))
    }
}

/// The largest IPv6 packet of a device, in bytes: its MTU, or what a router has announced.
pub(crate) fn mtu_v6(device: &str) -> Option<u32> {
    let file = format!("/proc/sys/net/ipv6/conf/{device}/mtu");
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Whether the kernel of this host has IPv6.
pub(crate) fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}
