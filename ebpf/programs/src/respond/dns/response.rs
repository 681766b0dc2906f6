//! Turns a DNS query into its response.

use orch_ebpf_common::dns::{AddressRecord, DnsHeader, MESSAGE_MAX, NameRecord, QuestionTail};
use orch_ebpf_common::headers::{UDP, UdpHeader};
use orch_ebpf_common::names::{NAME_ADDRESSES, NAME_BYTES};
use orch_ebpf_common::{Be16, DropReason, NameAddresses, WireName, checksum};

use crate::kernel::numbers;
use crate::parse::packet::{Packet, reflect_to_task};
use crate::respond::reply;
use crate::route::decision::{Outcome, verdict};
use crate::state::scratch::Scratch;

/// The largest size of a response without its header, in bytes: the question and the answer
/// records. The buffer `scratch.packet` is at least [`WORD`] bytes larger, because [`body_sum`]
/// writes that many zeros after the records.
const BODY_MAX: usize = MESSAGE_MAX - DnsHeader::LEN;
/// A bit mask that leaves the length of every question unchanged. It shows the verifier an upper
/// bound of the length.
const QUESTION_MASK: usize = 0xff;
const _: () = assert!(NAME_BYTES + QuestionTail::LEN <= QUESTION_MASK);
/// Size in bytes of one word of the sum from which a checksum is computed.
const WORD: usize = 4;

/// Turns the packet, a reverse DNS query, into the response with `name`, and returns the verdict
/// that sends it back. The response has no record if the name is empty.
#[inline(never)]
pub fn respond_name(packet: &Packet, scratch: &mut Scratch, name: &WireName) -> i32 {
    verdict(try_respond_name(packet, scratch, name))
}

#[inline(always)]
fn try_respond_name(packet: &Packet, scratch: &mut Scratch, name: &WireName) -> Outcome {
    let (query, _) = read_question(packet, scratch)?;
    let question_len = question_len(scratch)?;
    let len = name.len as usize;
    let has_name = len != 0 && len <= NAME_BYTES;
    let mut body = question_len;
    if has_name {
        write_name(scratch, question_len, name)?;
        body += NameRecord::HEAD + len;
    }
    // The compiler knows the largest possible length, and would remove bounds checks that the
    // verifier requires. `black_box` hides the length from the compiler.
    let body = core::hint::black_box(body);
    send(packet, scratch, &query.answer(has_name as u16, false), body)
}

/// Writes the PTR record with `name` to the buffer `scratch.packet`, after the question of the DNS
/// response that is being built there.
#[inline(always)]
fn write_name(
    scratch: &mut Scratch,
    question_len: usize,
    name: &WireName,
) -> Result<(), DropReason> {
    // The mask does not change the length, but shows the verifier an upper bound. `black_box` keeps
    // the compiler from removing the mask as useless.
    let at = core::hint::black_box(question_len) & QUESTION_MASK;
    let record = at..at + NameRecord::HEAD + NAME_BYTES;
    let record = scratch.packet.get_mut(record);
    let record = record.ok_or(DropReason::Malformed)?;
    let (head, room) = record.split_at_mut(NameRecord::HEAD);
    head.copy_from_slice(&NameRecord::head(name.len as u8));
    room.copy_from_slice(&name.bytes);
    Ok(())
}

/// Turns the packet, a DNS query, into the response, and returns the verdict that sends it back.
/// The response has the addresses of the queried family, or no record for types other than A and
/// AAAA.
#[inline(never)]
pub fn respond(packet: &Packet, scratch: &mut Scratch, addresses: &NameAddresses) -> i32 {
    verdict(try_respond(packet, scratch, addresses))
}

#[inline(always)]
fn try_respond(packet: &Packet, scratch: &mut Scratch, addresses: &NameAddresses) -> Outcome {
    let (query, tail) = read_question(packet, scratch)?;
    let question_len = question_len(scratch)?;
    scratch.answers = 0;
    let mut truncated = false;
    if let Some(is_v4) = tail.asks_v4() {
        truncated = write_records(scratch, addresses, is_v4);
    }
    let record_len = match tail.kind {
        QuestionTail::A => AddressRecord::LEN_V4,
        _ => AddressRecord::LEN_V6,
    };
    let body = question_len + scratch.answers as usize * record_len;
    if body > BODY_MAX {
        return Err(DropReason::Malformed);
    }
    send(
        packet,
        scratch,
        &query.answer(scratch.answers as u16, truncated),
        body,
    )
}

/// Returns the header of a DNS query, and the type and class of its question. Also copies the whole
/// question to the start of `scratch.packet`, with its upper-case letters, because the response has
/// to repeat it.
#[inline(always)]
fn read_question(
    packet: &Packet,
    scratch: &mut Scratch,
) -> Result<(DnsHeader, QuestionTail), DropReason> {
    let message = packet.ip.l4 + UdpHeader::LEN;
    let query: DnsHeader = packet.skb.load(message)?;
    let question_len = question_len(scratch)?;
    packet
        .skb
        .load_bytes(message + DnsHeader::LEN, &mut scratch.packet, question_len)?;
    let tail_at = message + DnsHeader::LEN + question_len - QuestionTail::LEN;
    Ok((query, packet.skb.load(tail_at)?))
}

/// Sends a DNS response to the task that sent the query. It consists of `header` and of the first
/// `body` bytes of `scratch.packet`.
#[inline(always)]
fn send(packet: &Packet, scratch: &mut Scratch, header: &DnsHeader, body: usize) -> Outcome {
    let len = UdpHeader::LEN + DnsHeader::LEN + body;
    let mut udp = UdpHeader {
        source: packet.destination_port,
        destination: packet.source_port,
        len: Be16::new(len as u16),
        checksum: Be16::ZERO,
    };
    if !packet.ip.is_v4 {
        // Only IPv6 requires a UDP checksum. In IPv4 it stays 0, which means "none".
        let seed = reply::pseudo_header(packet, UDP, len) + udp.sum() + header.sum();
        udp.checksum = match checksum::finish(body_sum(scratch, body, seed)) {
            Be16::ZERO => UdpHeader::ZERO_SUM,
            checksum => checksum,
        };
    }
    let l4 = reply::begin(packet, UDP, len)?;
    packet.skb.store(l4, &udp)?;
    let message = l4 + UdpHeader::LEN;
    packet.skb.store(message, header)?;
    packet
        .skb
        .store_bytes(message + DnsHeader::LEN, &scratch.packet, body)?;
    reflect_to_task(packet.skb)
}

/// Returns the one's complement sum of `seed` and the first `body` bytes of `scratch.packet`. The
/// sum is made of whole words, so zeros are written after these bytes to fill up the last word.
#[inline(always)]
fn body_sum(scratch: &mut Scratch, body: usize, seed: u32) -> u32 {
    if body > BODY_MAX {
        return seed;
    }
    if let Some(behind) = scratch.packet.get_mut(body..body + WORD) {
        behind.copy_from_slice(&[0; WORD]);
    }
    numbers::sum(&mut scratch.packet, body.next_multiple_of(WORD), seed)
}

/// Length in bytes of the question in a DNS query: the name, the record type and the class. An
/// error if `scratch.name_len` is 0 or too large.
#[inline(always)]
fn question_len(scratch: &Scratch) -> Result<usize, DropReason> {
    let name_len = scratch.name_len as usize;
    if name_len == 0 || name_len > NAME_BYTES {
        return Err(DropReason::Malformed);
    }
    Ok(name_len + QuestionTail::LEN)
}

/// Writes the address records of one family to `scratch.packet`, after the question of the DNS
/// response, and counts them in `scratch.answers`. The first record has a randomly chosen address,
/// and the others follow in order. `true` if not all records fit into the response.
#[inline(never)]
fn write_records(scratch: &mut Scratch, addresses: &NameAddresses, is_v4: bool) -> bool {
    let count = if is_v4 {
        addresses.count_v4
    } else {
        addresses.count_v6
    };
    let Ok(question_len) = question_len(scratch) else {
        return false;
    };
    if count == 0 || count as usize > NAME_ADDRESSES {
        return false;
    }
    let fit = AddressRecord::fit(is_v4, question_len) as u32;
    let start = numbers::random() % count;
    for step in 0..NAME_ADDRESSES as u32 {
        if step >= count || step >= fit {
            break;
        }
        let index = ((start + step) % count) as usize;
        if !write_record(scratch, addresses, is_v4, index) {
            break;
        }
    }
    count > fit
}

/// Appends the record for the address at `index` to the response in `scratch.packet`, and counts it
/// in `scratch.answers`. `false` if there is no room or no such address. Exported, so that the
/// verifier does not check it again for each record.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn write_record(
    scratch: *mut Scratch,
    addresses: *const NameAddresses,
    is_v4: bool,
    index: usize,
) -> bool {
    // SAFETY: `write_records` makes both pointers from references, and `scratch` from a mutable
    // one.
    let (Some(scratch), Some(addresses)) = (unsafe { (scratch.as_mut(), addresses.as_ref()) })
    else {
        return false;
    };
    let (Ok(question_len), answers) = (question_len(scratch), scratch.answers as usize) else {
        return false;
    };
    if answers >= NAME_ADDRESSES {
        return false;
    }
    let written = if is_v4 {
        let at = question_len + answers * AddressRecord::LEN_V4;
        let room = scratch.packet.get_mut(at..at + AddressRecord::LEN_V4);
        let address = addresses.v4.get(index);
        write_at(room, is_v4, address.map(|address| address.bytes()))
    } else {
        let at = question_len + answers * AddressRecord::LEN_V6;
        let room = scratch.packet.get_mut(at..at + AddressRecord::LEN_V6);
        let address = addresses.v6.get(index);
        write_at(room, is_v4, address.map(|address| address.bytes()))
    };
    if written {
        scratch.answers += 1;
    }
    written
}

#[inline(always)]
fn write_at<const LEN: usize>(
    room: Option<&mut [u8]>,
    is_v4: bool,
    address: Option<[u8; LEN]>,
) -> bool {
    let (Some(room), Some(address)) = (room, address) else {
        return false;
    };
    let (head, tail) = room.split_at_mut(AddressRecord::HEAD);
    head.copy_from_slice(&AddressRecord::head(is_v4));
    tail.copy_from_slice(&address);
    true
}
