//! The UDP socket for all peers. A peer that cannot be reached must not hold up the others.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::slice::Chunks;
use std::thread;
use std::time::{Duration, Instant};

use gotatun::packet::Packet;
use nix::errno::Errno;
use nix::sys::socket::sockopt::{
    Ipv4PacketInfo, Ipv6RecvPacketInfo, Ipv6V6Only, RcvBufForce, SndBufForce, UdpGroSegment,
};
use nix::sys::socket::{
    self, AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType,
    SockaddrStorage, recvmsg, sendmsg, setsockopt,
};

/// Bytes of the socket's buffer for sending. Packets for a host that is switched off wait in the
/// kernel for its link-layer address, and 208 KiB of them fill a buffer of the usual size.
const SEND_BUFFER: usize = 64 << 20;
/// Bytes of its buffer for receiving: the packets of some milliseconds without a processor.
const RECEIVE_BUFFER: usize = 4 << 20;
/// Time for the kernel to release the port of a program that has just ended.
const RELEASE: Duration = Duration::from_millis(250);
/// The most packets and bytes that the kernel takes as one: `UDP_MAX_SEGMENTS` in Linux 6.1, and
/// the largest datagram of IPv4.
const MERGED_PACKETS: usize = 64;
const MERGED_BYTES: usize = 65_507;

/// The two ends of the datagrams between this host and a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    pub remote: SocketAddr,
    /// The address to which the peer has sent. Replies come from there, as those of the kernel's
    /// module do. With `None`, the routes select the source.
    pub local: Option<IpAddr>,
}

impl From<SocketAddr> for Endpoint {
    fn from(remote: SocketAddr) -> Self {
        Self {
            remote,
            local: None,
        }
    }
}

/// A socket that never waits.
pub struct Socket(UdpSocket);

impl Socket {
    /// Opens a port for both families; 0 stands for any free one.
    pub fn open(port: u16) -> io::Result<Self> {
        let began = Instant::now();
        let socket = loop {
            match bind(port) {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && began.elapsed() < RELEASE =>
                {
                    thread::sleep(RELEASE / 50);
                }
                bound => break bound?,
            }
        };
        socket.set_nonblocking(true)?;
        setsockopt(&socket, SndBufForce, &SEND_BUFFER)?;
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)?;
        setsockopt(&socket, UdpGroSegment, &true)?;
        match socket.local_addr()? {
            SocketAddr::V4(_) => setsockopt(&socket, Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self(socket))
    }

    /// Reads the next datagram, or several that the kernel has merged (`UDP_GRO` in udp(7)), and
    /// their source. `None` if there is none.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<(Chunks<'a, u8>, Endpoint)> {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(i32, libc::in6_pktinfo);
        let (socket, flags) = (self.0.as_raw_fd(), MsgFlags::empty());
        let read =
            recvmsg::<SockaddrStorage>(socket, &mut parts, Some(&mut control), flags).ok()?;
        let mut endpoint = Endpoint::from(source(&read.address?)?);
        let (length, mut size) = (read.bytes, read.bytes);
        for message in read.cmsgs().ok()? {
            if let ControlMessageOwned::UdpGroSegments(segment) = message {
                size = usize::try_from(segment).ok()?;
            } else if let ControlMessageOwned::Ipv4PacketInfo(info) = message {
                endpoint.local = Some(info.ipi_addr.s_addr.to_ne_bytes().into());
            } else if let ControlMessageOwned::Ipv6PacketInfo(info) = message {
                endpoint.local = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).to_canonical());
            }
        }
        Some((buffer.get(..length)?.chunks(size.max(1)), endpoint))
    }

    /// Sends and removes all packets. The kernel refuses a merged packet if its parts need
    /// fragments, or if the device cannot fill in checksums. Then each packet is sent by itself,
    /// and one that is refused is lost.
    pub fn send(&self, packets: &mut Vec<(Packet, Endpoint)>) {
        let mut rest = packets.as_slice();
        while !rest.is_empty() {
            let count = mergeable(rest.iter().map(|(packet, to)| (packet.len(), *to)));
            if self.send_merged(&rest[..count]).is_err() {
                for (packet, destination) in &rest[..count] {
                    let sent = self.send_parts(&[IoSlice::new(packet)], *destination, None);
                    if sent.is_err() && destination.local.is_some() {
                        // The host may have lost that address.
                        _ = self.0.send_to(packet, destination.remote);
                    }
                }
            }
            rest = &rest[count..];
        }
        packets.clear();
    }

    /// Sends packets as one that the kernel or the network card splits (`UDP_SEGMENT` in udp(7)).
    /// It passes the host's routes and firewall only once.
    fn send_merged(&self, packets: &[(Packet, Endpoint)]) -> io::Result<()> {
        let [(first, destination), _, ..] = packets else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let size = u16::try_from(first.len()).map_err(io::Error::other)?;
        let parts = Vec::from_iter(packets.iter().map(|(packet, _)| IoSlice::new(packet)));
        self.send_parts(&parts, *destination, Some(&size))
    }

    fn send_parts(
        &self,
        parts: &[IoSlice<'_>],
        to: Endpoint,
        segment: Option<&u16>,
    ) -> io::Result<()> {
        let (v4, v6);
        let source = match to.local {
            Some(IpAddr::V4(local)) => {
                let s_addr = u32::from_ne_bytes(local.octets());
                v4 = libc::in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst: libc::in_addr { s_addr },
                    ipi_addr: libc::in_addr { s_addr: 0 },
                };
                Some(ControlMessage::Ipv4PacketInfo(&v4))
            }
            Some(IpAddr::V6(local)) => {
                let s6_addr = local.octets();
                v6 = libc::in6_pktinfo {
                    ipi6_ifindex: 0,
                    ipi6_addr: libc::in6_addr { s6_addr },
                };
                Some(ControlMessage::Ipv6PacketInfo(&v6))
            }
            None => None,
        };
        let segment = segment.map(ControlMessage::UdpGsoSegments);
        sendmsg(
            self.0.as_raw_fd(),
            parts,
            &Vec::from_iter(source.into_iter().chain(segment)),
            MsgFlags::MSG_DONTWAIT,
            Some(&SockaddrStorage::from(to.remote)),
        )?;
        Ok(())
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Binds a socket for both families, or for IPv4 on a kernel without IPv6.
fn bind(port: u16) -> io::Result<UdpSocket> {
    let (family, kind) = (AddressFamily::Inet6, SockType::Datagram);
    let both = match socket::socket(family, kind, SockFlag::SOCK_CLOEXEC, None) {
        Err(Errno::EAFNOSUPPORT) => return UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)),
        both => both?,
    };
    // The default depends on the host's setting `net.ipv6.bindv6only`.
    setsockopt(&both, Ipv6V6Only, &false)?;
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    socket::bind(both.as_raw_fd(), &SockaddrStorage::from(any))?;
    Ok(both.into())
}

/// The source of a datagram. A socket for both families reports IPv4 addresses in IPv6 form.
fn source(address: &SockaddrStorage) -> Option<SocketAddr> {
    let Some(v6) = address.as_sockaddr_in6() else {
        return address.as_sockaddr_in().map(|v4| (*v4).into());
    };
    Some(match v6.ip().to_ipv4_mapped() {
        Some(v4) => (v4, v6.port()).into(),
        None => (*v6).into(),
    })
}

/// How many of the first packets can be merged. They have one destination and one size, except that
/// the last may be smaller.
fn mergeable(mut packets: impl Iterator<Item = (usize, Endpoint)>) -> usize {
    let Some((size, destination)) = packets.next() else {
        return 0;
    };
    let most = MERGED_PACKETS.min(MERGED_BYTES / size.max(1));
    let mut count = 1;
    for (next_size, next_destination) in packets.take(most.saturating_sub(1)) {
        if next_destination != destination || next_size > size {
            break;
        }
        count += 1;
        if next_size < size {
            break;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_merged_up_to_a_smaller_one_another_peer_or_the_kernels_limits() {
        let count = |packets: &[(usize, u16)]| {
            let peer = |port| SocketAddr::from(([192, 0, 2, 1], port)).into();
            mergeable(packets.iter().map(|(size, port)| (*size, peer(*port))))
        };
        assert_eq!(count(&[(1400, 1), (1400, 1), (96, 1), (96, 1)]), 3);
        assert_eq!(count(&[(96, 1), (1400, 1)]), 1);
        assert_eq!(count(&[(1400, 1), (1400, 1), (1400, 2)]), 2);
        assert_eq!(count(&[(96, 1); 100]), 64);
        assert_eq!(count(&[(1472, 1); 100]), 44);
        assert_eq!(count(&[(65_535, 1); 2]), 1);
    }
}
