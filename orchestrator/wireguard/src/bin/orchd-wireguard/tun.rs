//! The TUN device by which the kernel hands packets to this program, and takes them from it
//! (`Documentation/networking/tuntap.rst`).
//!
//! The kernel sorts the packets into the device's [queues], and drops those for a full queue. So a
//! flood costs this program no time beyond its turns.
#![expect(unsafe_code, reason = "TUN devices are made and set up by ioctls")]

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;

use crate::queues::{self, QUEUES};

/// A TUN device, which exists until this value is dropped.
pub struct Tun {
    queues: Vec<File>,
}

impl Tun {
    /// Makes a device whose packets begin with their IP header.
    pub fn open(name: &OsStr) -> io::Result<Self> {
        // The first queue must make the device, and not join that of another program. Packets are
        // written only to this queue; `IFF_NAPI` is for `crate::merging`.
        let first = open_queue(name, libc::IFF_TUN_EXCL | libc::IFF_NAPI)?;
        queues::omit_discipline(if_nametoindex(name)?)?;
        let program = queues::load_program()?;
        let descriptor = program.as_raw_fd();
        let steer = libc::TUNSETSTEERINGEBPF;
        // SAFETY: the kernel reads one integer, which lives until the call returns.
        Errno::result(unsafe { libc::ioctl(first.as_raw_fd(), steer, &raw const descriptor) })?;
        let others = (1..QUEUES).map(|_| open_queue(name, 0));
        let queues = [Ok(first)].into_iter().chain(others);
        Ok(Self {
            queues: queues.collect::<io::Result<_>>()?,
        })
    }

    /// The descriptors of the queues, in the order of their numbers.
    pub fn queues(&self) -> impl Iterator<Item = &File> {
        self.queues.iter()
    }

    /// Reads the next packet of a queue, if it has one.
    pub fn read<'a>(&self, queue: usize, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
        match (&self.queues[queue]).read(buffer) {
            Ok(length) => Ok(Some(&buffer[..length])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether an error of [`Self::read`] means that the device is removed.
    pub fn is_removed(error: &io::Error) -> bool {
        error.raw_os_error() == Some(libc::EBADFD)
    }

    /// Gives a packet to the kernel. This never waits. If the kernel refuses the packet, only that
    /// one is lost.
    pub fn write(&self, packet: &[u8]) {
        _ = (&self.queues[0]).write(packet);
    }
}

fn open_queue(name: &OsStr, more_flags: libc::c_int) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let options = options
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK);
    let file = options.open("/dev/net/tun")?;
    // SAFETY: integers and pointers, for which all zeros is a value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The last byte stays zero, which ends the name.
    let name = name.as_bytes().iter().take(libc::IFNAMSIZ - 1);
    for (to, from) in request.ifr_name.iter_mut().zip(name) {
        *to = *from as libc::c_char;
    }
    let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_MULTI_QUEUE | more_flags;
    request.ifr_ifru.ifru_flags = flags as libc::c_short;
    // SAFETY: the kernel reads and writes one `ifreq`, which lives until the call returns.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(file)
}
