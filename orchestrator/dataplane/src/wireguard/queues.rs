//! Sorts the packets of `orchd-wireguard` into queues, so that a flood fills only its own.
//!
//! Each network has 32 of the 256 queues, from its number onwards. The last bits of the sender's
//! address choose among them. So one sender fills one queue, and a flood from many addresses leaves
//! most queues of other networks free.

use std::io;
use std::os::fd::OwnedFd;

use orch_ebpf_common::headers::{Ipv4Header, TunnelHeaders, UDP, UdpHeader};
use rtnetlink::sys::protocols::NETLINK_ROUTE;

use crate::netlink::question::{ask, message};
use crate::system::kernel::{self, ProgramKind};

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
    kernel::load_program(ProgramKind::SocketFilter, &program).map_err(|(error, _)| error)
}

/// Lets a device of this thread's network namespace work without a queueing discipline. Otherwise
/// the kernel makes one for each queue, and those of `fq_codel` take 17 MiB. They would hold no
/// packet, because a TUN device drops packets itself.
///
/// # Errors
///
/// When the kernel refuses the change.
pub fn omit_discipline(device: u32) -> io::Result<()> {
    // `struct tcmsg` for the device's root, and the attribute `TCA_KIND`.
    let request = [
        &[0; 4][..],
        &device.to_ne_bytes(),
        &[0; 4],
        &u32::MAX.to_ne_bytes(),
        &[0; 4],
        &12_u16.to_ne_bytes(),
        &libc::TCA_KIND.to_ne_bytes(),
        b"noqueue\0",
    ];
    let flags = libc::NLM_F_CREATE | libc::NLM_F_REPLACE | libc::NLM_F_ACK;
    let request = message(libc::RTM_NEWQDISC.into(), flags, &request.concat());
    ask(NETLINK_ROUTE, &request)?.payload().map(drop)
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
