//! Packet sockets (packet(7)). The header before each frame says what a device
//! must still do with it (`struct virtio_net_hdr` of `include/uapi/linux/virtio_net.h`).

#![expect(
    unsafe_code,
    reason = "packet sockets with a header before each frame have no safe interface"
)]

use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::time::Duration;

use orch_ebpf_common::headers::UdpHeader;

/// Bytes of `struct virtio_net_hdr`.
const HEADER: usize = 10;
/// `VIRTIO_NET_HDR_F_NEEDS_CSUM`.
const NEEDS_CHECKSUM: u8 = 1;
const LARGEST: usize = 65536;
/// Bytes of the buffer for answers. Thousands of hosts may answer before the first answer is read.
const RECEIVE_BUFFER: i32 = 32 << 20;

/// Sends and receives the frames of one device.
#[derive(Debug)]
pub(crate) struct PacketSocket(OwnedFd);

impl PacketSocket {
    /// In place of an EtherType: every frame.
    pub const ALL: u16 = libc::ETH_P_ALL as u16;
    /// In place of an EtherType: the socket only sends.
    pub const NONE: u16 = 0;

    /// Opens the device with this index, to receive frames of one EtherType.
    pub fn open(ifindex: u32, ether_type: u16) -> io::Result<Self> {
        let protocol = ether_type.to_be();
        let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC;
        // SAFETY: takes integers only.
        let fd = checked(unsafe { libc::socket(libc::AF_PACKET, kind, 0) })?;
        // SAFETY: the kernel has just opened this descriptor, and nothing else owns it.
        let socket = Self(unsafe { OwnedFd::from_raw_fd(fd) });
        socket.set(libc::SOL_PACKET, libc::PACKET_VNET_HDR, &1_i32)?;
        socket.set(libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, &RECEIVE_BUFFER)?;
        // SAFETY: plain integers, for which all zeros is a value.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = protocol;
        address.sll_ifindex = i32::try_from(ifindex).map_err(io::Error::other)?;
        let length = size_of::<libc::sockaddr_ll>() as u32;
        // SAFETY: the address is of that length and lives until the call returns.
        checked(unsafe { libc::bind(socket.fd(), (&raw const address).cast(), length) })?;
        Ok(socket)
    }

    /// Gives the frames that it sends a firewall mark.
    pub fn with_mark(self, mark: u32) -> io::Result<Self> {
        self.set(libc::SOL_SOCKET, libc::SO_MARK, &mark)?;
        Ok(self)
    }

    /// Sends a frame out of the device. A device fills in the checksum of the UDP header at the
    /// offset `udp`, if there is one.
    pub fn send(&self, frame: &[u8], udp: Option<usize>) -> io::Result<()> {
        let mut bytes = vec![0; HEADER];
        if let Some(udp) = udp {
            bytes[0] = NEEDS_CHECKSUM;
            bytes[6..8].copy_from_slice(&(udp as u16).to_ne_bytes());
            bytes[8..10].copy_from_slice(&(UdpHeader::CHECKSUM as u16).to_ne_bytes());
        }
        bytes.extend(frame);
        // SAFETY: the bytes live until the call returns.
        let sent = unsafe { libc::send(self.fd(), bytes.as_ptr().cast(), bytes.len(), 0) };
        if sent < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// The next frame that passes the device, and whether its transport checksum is filled in;
    /// `None` if none comes in time, or before a signal.
    pub fn receive(&self, limit: Duration) -> io::Result<Option<(Vec<u8>, bool)>> {
        let limit = libc::timeval {
            tv_sec: limit.as_secs() as i64,
            tv_usec: limit.subsec_micros().max(1).into(),
        };
        self.set(libc::SOL_SOCKET, libc::SO_RCVTIMEO, &limit)?;
        let mut bytes = vec![0; HEADER + LARGEST];
        // SAFETY: the kernel writes at most the length that is named, into this buffer.
        let length = unsafe { libc::recv(self.fd(), bytes.as_mut_ptr().cast(), bytes.len(), 0) };
        match usize::try_from(length) {
            Ok(length) if length >= HEADER => {
                let has_checksum = bytes[0] & NEEDS_CHECKSUM == 0;
                Ok(Some((bytes[HEADER..length].to_vec(), has_checksum)))
            }
            Ok(_) => Ok(None),
            Err(_) => match io::Error::last_os_error() {
                error if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
                // The kernel never restarts a call with a timeout after a signal: signal(7).
                error if error.kind() == io::ErrorKind::Interrupted => Ok(None),
                error => Err(error),
            },
        }
    }

    fn set<T>(&self, level: i32, name: i32, value: &T) -> io::Result<()> {
        let (value, length) = ((&raw const *value).cast(), size_of::<T>() as u32);
        // SAFETY: the value is of that length and lives until the call returns.
        checked(unsafe { libc::setsockopt(self.fd(), level, name, value, length) }).map(drop)
    }

    fn fd(&self) -> i32 {
        self.0.as_raw_fd()
    }
}

fn checked(result: i32) -> io::Result<i32> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}
