//! The TUN device by which the kernel hands packets to this program, and takes them from it
//! (`Documentation/networking/tuntap.rst`).

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use gotatun::packet::{Ip, Packet, PacketBufPool};
use gotatun::tun::{IpRecv, IpSend, MtuWatcher};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

/// The most packets that are read before those of the other direction get their turn.
const BATCH: usize = 64;
/// Bytes of the largest IP packet.
const LARGEST: usize = 65_535;

/// A TUN device, which exists until its last copy is dropped.
#[derive(Clone)]
pub struct Tun {
    file: Arc<AsyncFd<File>>,
    mtu: watch::Receiver<u16>,
    buffer: Vec<u8>,
}

impl Tun {
    /// Makes a device whose packets begin with their IP header.
    #[expect(
        unsafe_code,
        reason = "TUN devices are made by an ioctl, and polled by their descriptor"
    )]
    pub fn open(name: &OsStr, mtu: watch::Receiver<u16>) -> io::Result<Self> {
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
        // `IFF_NAPI` is for `crate::merging`.
        let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_NAPI;
        request.ifr_ifru.ifru_flags = flags as libc::c_short;
        // SAFETY: the kernel reads and writes one `ifreq`, which lives until the call returns.
        if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the `AsyncFd` owns the file, so its descriptor stays open and the same.
        let file = unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }?;
        Ok(Self {
            file: Arc::new(file),
            mtu,
            buffer: vec![0; LARGEST],
        })
    }
}

impl IpSend for Tun {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        // A write never waits. If the kernel refuses a packet, only that one is lost.
        _ = self.file.get_ref().write(&packet.into_bytes());
        Ok(())
    }
}

impl IpRecv for Tun {
    async fn recv<'a>(
        &'a mut self,
        pool: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        let mut packets = Vec::new();
        // The kernel reports an error, and no packet, when the device is removed.
        let mut ready = self
            .file
            .ready(Interest::READABLE | Interest::ERROR)
            .await?;
        for _ in 0..BATCH {
            let Ok(read) = ready.try_io(|file| file.get_ref().read(&mut self.buffer)) else {
                break;
            };
            // The library stops after an error of this kind.
            let length = read.map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))?;
            let mut packet = pool.get();
            packet.buf_mut().clear();
            packet.buf_mut().extend_from_slice(&self.buffer[..length]);
            packets.extend(packet.try_into_ip());
        }
        Ok(packets.into_iter())
    }

    fn mtu(&self) -> MtuWatcher {
        self.mtu.clone().into()
    }
}
