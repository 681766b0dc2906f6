//! Sorts the packets of `orchd-wireguard` into queues, so that a flood fills only its own.
//!
//! Each network has 32 of the 256 queues, from its number onwards. The last bits of the sender's
//! address choose among them. So one sender fills one queue, and a flood from many addresses leaves
//! most queues of other networks free.

use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};

use nix::errno::Errno;
use orch_ebpf_common::headers::{Ipv4Header, TunnelHeaders, UDP, UdpHeader};
use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::tc::{TcAttribute, TcHandle, TcMessage};
use rtnetlink::sys::protocols::NETLINK_ROUTE;
use rtnetlink::sys::{Socket, SocketAddr};

/// The number of queues, and the most that a TUN device can have (`MAX_TAP_QUEUES`).
pub const QUEUES: usize = 256;
/// The bits of a sender's address that choose its queue.
const SENDER_BITS: u8 = 31;

/// Offsets in a packet with tunnel headers: the outer protocol, the last byte of the network's
/// number, the inner IP version, and the last byte of the inner source address of each version.
const PROTOCOL: usize = 9;
const NETWORK: usize = Ipv4Header::LEN + UdpHeader::LEN + 6;
const VERSION: usize = TunnelHeaders::LEN;
const SENDER_V4: usize = TunnelHeaders::LEN + 15;
const SENDER_V6: usize = TunnelHeaders::LEN + 23;

/// The queue of a packet that begins with its tunnel headers. Any other packet takes the first one.
pub fn queue_of(packet: &[u8]) -> u8 {
    let byte = |offset: usize| packet.get(offset).copied();
    let queue = || {
        let sender = match (byte(PROTOCOL)?, byte(VERSION)? >> 4) {
            (UDP, 6) => byte(SENDER_V6)?,
            (UDP, _) => byte(SENDER_V4)?,
            _ => return None,
        };
        Some(byte(NETWORK)?.wrapping_add(sender & SENDER_BITS))
    };
    queue().unwrap_or_default()
}

/// Loads [`queue_of`] as a BPF program, by which the kernel chooses a TUN device's queue.
///
/// # Errors
///
/// When the kernel refuses the program.
pub fn load_program() -> io::Result<OwnedFd> {
    // The encoding is that of `Documentation/bpf/standardization/instruction-set.rst`.
    let instruction = |code: u8, to: u8, from: u8, jump: u8, value: usize| {
        u64::from_le_bytes([code, from << 4 | to, jump, 0, value as u8, 0, 0, 0])
    };
    // Reads into register 0. Beyond the end of the packet, the program ends with the result 0.
    let read = |offset| instruction(0x30, 0, 0, 0, offset);
    let copy = |to, from| instruction(0xbf, to, from, 0, 0);
    let set = |value| instruction(0xb7, 0, 0, 0, value);
    let shift_right = |bits| instruction(0x77, 0, 0, 0, bits);
    let keep_bits = |bits: u8| instruction(0x57, 0, 0, 0, bits.into());
    let add = |from| instruction(0x0f, 0, from, 0, 0);
    let skip_if = |value: u8, count| instruction(0x15, 0, 0, count, value.into());
    let skip = |count| instruction(0x05, 0, 0, count, 0);
    let exit = instruction(0x95, 0, 0, 0, 0);
    let program = [
        // `read` expects the packet in register 6.
        copy(6, 1),
        read(PROTOCOL),
        skip_if(UDP, 2),
        set(0),
        exit,
        read(NETWORK),
        copy(7, 0),
        read(VERSION),
        shift_right(4),
        skip_if(6, 2),
        read(SENDER_V4),
        skip(1),
        read(SENDER_V6),
        keep_bits(SENDER_BITS),
        // The kernel takes the sum modulo the number of queues.
        add(7),
        exit,
    ];
    load_socket_filter(&program)
}

#[expect(unsafe_code, reason = "libc has no wrapper for bpf(2)")]
fn load_socket_filter(program: &[u64]) -> io::Result<OwnedFd> {
    const BPF_PROG_LOAD: libc::c_long = 5;
    const BPF_PROG_TYPE_SOCKET_FILTER: u32 = 1;
    /// The first fields of `union bpf_attr`. The kernel takes the others as zero.
    #[repr(C)]
    struct Attribute {
        kind: u32,
        length: u32,
        program: u64,
        license: u64,
    }
    let attribute = Attribute {
        kind: BPF_PROG_TYPE_SOCKET_FILTER,
        length: program.len() as u32,
        program: program.as_ptr() as u64,
        license: c"GPL".as_ptr() as u64,
    };
    let size = size_of::<Attribute>();
    // SAFETY: the attribute and what it points to live until the call returns.
    let fd = unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_LOAD, &raw const attribute, size) };
    let fd = Errno::result(fd)? as RawFd;
    // SAFETY: the kernel has just opened this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Lets a device of this thread's network namespace work without a queueing discipline. Otherwise
/// the kernel makes one for each queue, and those of `fq_codel` take 17 MiB. They would hold no
/// packet, because a TUN device drops packets itself.
///
/// # Errors
///
/// When the kernel refuses the change.
pub fn omit_discipline(device: u32) -> io::Result<()> {
    let mut qdisc = TcMessage::with_index(device.cast_signed());
    qdisc.header.parent = TcHandle::ROOT;
    qdisc
        .attributes
        .push(TcAttribute::Kind("noqueue".to_owned()));
    let mut request = NetlinkMessage::from(RouteNetlinkMessage::NewQueueDiscipline(qdisc));
    request.header.flags = NLM_F_REQUEST | NLM_F_CREATE | NLM_F_REPLACE | NLM_F_ACK;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    let socket = Socket::new(NETLINK_ROUTE)?;
    socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
    let response = NetlinkMessage::<RouteNetlinkMessage>::deserialize(&socket.recv_from_full()?.0);
    if let NetlinkPayload::Error(error) = response.map_err(io::Error::other)?.payload
        && error.code.is_some()
    {
        return Err(error.to_io());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A packet with tunnel headers. Only the bytes that choose the queue are set.
    fn packet(network: u8, version: u8, sender: u8) -> Vec<u8> {
        let mut packet = vec![0; 90];
        (packet[9], packet[34], packet[50]) = (17, network, version << 4);
        packet[if version == 6 { 73 } else { 65 }] = sender;
        packet
    }

    #[test]
    fn senders_of_one_network_have_32_queues_in_both_families() {
        for version in [4, 6] {
            let queues = (0..=255).map(|sender| queue_of(&packet(250, version, sender)));
            let expected = BTreeSet::from_iter((250..=255).chain(0..26));
            assert_eq!(BTreeSet::from_iter(queues), expected);
        }
    }

    #[test]
    fn packet_that_is_short_or_not_udp_takes_the_first_queue() {
        let mut packet = packet(7, 6, 1);
        assert_eq!(queue_of(&packet), 8);
        for length in 0..=73 {
            assert_eq!(queue_of(&packet[..length]), 0);
        }
        packet[9] = 6;
        assert_eq!(queue_of(&packet), 0);
    }
}
