//! Lets the kernel merge the TCP segments that this program has decrypted (GRO), as it does for its
//! own WireGuard module. The BPF programs and the receiving task then handle many segments as one.
//!
//! A TUN device takes one packet for each call, and the kernel passes on what it has merged at the
//! end of each call. So nothing is merged unless the kernel is allowed to wait for the next call.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

/// Nanoseconds for which a segment waits for the next one. It must be longer than the time between
/// two calls, which is a few microseconds. UDP and ICMP do not wait, and neither does the last
/// segment of a sender's message, which has the flag PSH.
const WAIT: &[u8] = b"50000";

/// Allows the kernel to wait for further segments of `device`, which must have been made with
/// `IFF_NAPI` (`gro_flush_timeout` in `Documentation/networking/napi.rst`).
pub fn allow(device: &OsStr) -> io::Result<()> {
    // `/sys` shows the devices of the network namespace that has mounted it, which may be another
    // one. This mount has no place among the folders, and ends with its descriptor.
    let context = fsopen("sysfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    let attributes = MountAttrFlags::empty();
    let sysfs = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
    let path = Path::new("class/net")
        .join(device)
        .join("gro_flush_timeout");
    let file = openat(
        &sysfs,
        path,
        OFlags::WRONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    rustix::io::write(&file, WAIT)?;
    Ok(())
}
