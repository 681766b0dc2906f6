//! The first packets of connections to sleeping services.
//!
//! The programs move such a packet into the ring `HELD_PACKETS`. To replay it, the loader sends the
//! frame into the host link, with [`REPLAY_MARK`] and a trailer: the address of its frontend, and
//! the big-endian index of its device.

use crate::{Address, FlowKey, FrontendKey};

/// The firewall mark of a replayed packet, which is not held again. The kernel clears the marks of
/// packets that come from containers.
pub const REPLAY_MARK: u32 = 0x6f00_0073;
/// The bytes that follow a replayed frame.
pub const TRAILER: usize = size_of::<Address>() + size_of::<u32>();

/// One record of the ring. If the ring is full, the client's retransmission is the next chance.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct HeldPacket {
    /// The key of the packet.
    pub key: FlowKey,
    /// The frontend that it addresses.
    pub frontend: FrontendKey,
    /// The device by which it arrived.
    pub ifindex: u32,
    /// The offset of the transport header in `frame`.
    pub l4: u16,
    /// The used bytes of `frame`; 0 if the packet does not fit.
    pub len: u16,
    /// The Ethernet frame. A SYN without data has at most 134 bytes, plus IPv6 extension headers.
    pub frame: [u8; 180],
}
