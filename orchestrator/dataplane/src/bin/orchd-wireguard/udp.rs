//! The UDP socket for all peers. A peer that cannot be reached must not hold up the others.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::{Duration, Instant};

use gotatun::packet::Packet;
use gotatun::udp::socket::{UdpSocket, UdpSocketFactory};
use gotatun::udp::{UdpSend, UdpTransportFactory, UdpTransportFactoryParams};
use nix::sys::socket::sockopt::{RcvBufForce, SndBufForce};
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg, setsockopt};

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

/// Gives the library the one socket of this program.
pub struct Sockets(UdpSocket);

impl Sockets {
    /// Opens a port for both families; 0 stands for any free one.
    pub async fn open(port: u16) -> io::Result<Self> {
        let at = UdpTransportFactoryParams {
            addr: None,
            port,
            fwmark: None,
        };
        let began = Instant::now();
        let (socket, _) = loop {
            match UdpSocketFactory::default().bind(&at).await {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && began.elapsed() < RELEASE =>
                {
                    tokio::time::sleep(RELEASE / 50).await;
                }
                bound => break bound?,
            }
        };
        setsockopt(&socket, SndBufForce, &SEND_BUFFER)?;
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)?;
        Ok(Self(socket))
    }
}

impl UdpTransportFactory for Sockets {
    type Send = Sender;
    type Recv = UdpSocket;

    async fn bind(&mut self, _: &UdpTransportFactoryParams) -> io::Result<(Sender, UdpSocket)> {
        Ok((Sender(self.0.clone()), self.0.clone()))
    }
}

/// The sending side of the socket.
#[derive(Clone)]
pub struct Sender(UdpSocket);

impl Sender {
    /// Sends packets as one that the kernel or the network card splits (`UDP_SEGMENT` in udp(7)).
    /// It passes the host's routes and firewall only once.
    fn send_merged(&self, packets: &[(Packet, SocketAddr)]) -> io::Result<()> {
        let [(first, destination), _, ..] = packets else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let size = u16::try_from(first.len()).map_err(io::Error::other)?;
        let parts = Vec::from_iter(packets.iter().map(|(packet, _)| IoSlice::new(packet)));
        sendmsg(
            self.0.as_fd().as_raw_fd(),
            &parts,
            &[ControlMessage::UdpGsoSegments(&size)],
            MsgFlags::MSG_DONTWAIT,
            Some(&SockaddrStorage::from(*destination)),
        )?;
        Ok(())
    }
}

/// How many of the first packets can be merged. They have one destination and one size, except that
/// the last may be smaller.
fn mergeable(mut packets: impl Iterator<Item = (usize, SocketAddr)>) -> usize {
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

impl UdpSend for Sender {
    type SendManyBuf = ();

    async fn send_to(&self, packet: Packet, destination: SocketAddr) -> io::Result<()> {
        self.0.send_to(packet, destination).await
    }

    fn max_number_of_packets_to_send(&self) -> usize {
        self.0.max_number_of_packets_to_send()
    }

    /// The kernel refuses a merged packet if its parts need fragments, or if the device cannot fill
    /// in checksums. Then each packet is sent by itself, and one that is refused is lost.
    async fn send_many_to(
        &self,
        (): &mut (),
        packets: &mut Vec<(Packet, SocketAddr)>,
    ) -> io::Result<()> {
        while !packets.is_empty() {
            let count = mergeable(packets.iter().map(|(packet, to)| (packet.len(), *to)));
            let is_sent = self.send_merged(&packets[..count]).is_ok();
            for (packet, destination) in packets.drain(..count) {
                if !is_sent {
                    _ = self.0.send_to(packet, destination).await;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_merged_up_to_a_smaller_one_another_peer_or_the_kernels_limits() {
        let count = |packets: &[(usize, u16)]| {
            let peer = |port| SocketAddr::from(([192, 0, 2, 1], port));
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
