//! Per-CPU memory for data that does not fit on a program's stack of 512 bytes.

use core::mem::MaybeUninit;

use aya_ebpf::bindings::{bpf_fib_lookup as FibLookup, bpf_sock_tuple as SocketTuple};
use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use orch_ebpf_common::headers::{IcmpHeader, TunnelHeaders};
use orch_ebpf_common::policy::{Identity, ObservedKey};
use orch_ebpf_common::{
    Address, Affinity, AffinityKey, Backend, BackendKey, Be16, DropReason, EncryptedPath, Flow,
    FlowKey, Frontend, FrontendKey, MaglevKey, MemberKey, NameKey, Sharing, Tag, Vni,
};

use crate::parse::quoted::{ErrorV4, ErrorV6, QUOTED_MAX};
use crate::route::exit::{ReplyPath, Way};
use crate::state::maps::SourcePrefix;
use crate::tunnel::order::Queue;

/// Working memory for a program. Each CPU has one, and only one program uses it at a time, from the
/// program's start to its end.
#[repr(C)]
pub struct Scratch {
    /// The packet's flow, which says how to rewrite and deliver the packet. This must be the first
    /// field, so that it has the same address as the whole structure. Otherwise, some functions
    /// would need stack for a second pointer.
    pub forward: Flow,
    /// The key of the packet's flow.
    pub key: FlowKey,
    /// The key of the flow for the packets that go in the opposite direction.
    pub reply_key: FlowKey,
    /// The flow for the packets that go in the opposite direction.
    pub reply: Flow,
    /// A copy of the existing flow whose key a new conversation needs for its replies.
    pub held: Flow,
    /// The key of the frontend to which the packet is addressed: a virtual address or a published
    /// port.
    pub frontend: FrontendKey,
    /// The client's address for choosing a backend and for the frontend's rules about sources. It
    /// is the packet's source, or an address of this host if a container of this host uses a
    /// published port. The backend of a published port sees it as the source, unless their IP
    /// versions differ.
    pub client: Address,
    /// For a packet from an uplink: the number of the floating IP to which it goes, or 0.
    pub floating: u32,
    /// Whether the packet that opens a conversation is from the middle of a connection.
    pub is_mid_stream: bool,
    /// Whether the packet has proven its conversation, but `FLOWS` had no room for it.
    pub lacks_room: bool,
    /// For a packet to the mesh address: the address that its process gave, if that is known.
    pub asked: Address,
    /// The index of the client's address in the maps `OPENED` and `HELD`, which count the
    /// conversations of each client, see [`crate::conntrack::share`].
    pub owner: u32,
    /// The result of the daemon's last count: how much room the connection table has for new
    /// conversations, see [`crate::conntrack::share`].
    pub sharing: Sharing,
    /// The keys of a conversation that may be removed, see [`crate::conntrack::table`].
    pub expired: FlowKey,
    pub expired_reply: FlowKey,
    /// The chosen backend.
    pub backend: Backend,
    /// How the replies of a new conversation are delivered.
    pub reply_path: ReplyPath,
    /// By which device, and with which source address, the packet leaves for an address outside of
    /// the cluster.
    pub way: Way,
    /// The addresses and ports of a socket, for looking up whether there is such a socket.
    pub socket: SocketTuple,
    /// Keys and values of the maps that are used to choose a backend.
    pub choice: Choice,
    /// The key for the allowlist and denylist of a published port.
    pub source: SourcePrefix,
    /// The connection that network policy is asked about.
    pub attempt: Attempt,
    /// The DNS name that a task asks for.
    pub name: NameKey,
    /// Length of the name in the DNS query, in bytes. This field and `answers` are in a map and not
    /// on the stack, because the verifier forgets the range of a number that was in a map's memory.
    /// So it checks one path for all lengths, and not one path for each length.
    pub name_len: u32,
    /// Number of address records that the DNS response has so far.
    pub answers: u32,
    /// Records which flows have packets in the queue of the VXLAN device. Unlike the fields above,
    /// it stays valid from one packet to the next.
    pub vxlan_queue: Queue,
    /// Like `vxlan_queue`, for the queue of the splitter.
    pub splitter_queue: Queue,
    /// Buffer for a part of a packet that is read or written.
    pub packet: [u8; Self::PACKET],
}

/// A connection as network policy sees it.
#[repr(C)]
pub struct Attempt {
    /// The key of the client's packets.
    pub key: FlowKey,
    pub client: Identity,
    /// All zero for an outside address.
    pub server: Identity,
    /// The protocol, the port and the outside address.
    pub seen: ObservedKey,
}

/// Keys and values of the maps that are used to choose a backend.
#[repr(C)]
pub struct Choice {
    /// Key of `AFFINITY`, the map that remembers the last backend of each client of a frontend.
    pub affinity_key: AffinityKey,
    /// Value of the map `AFFINITY`: a client's last backend, and when the client last began a
    /// conversation.
    pub affinity: Affinity,
    /// Key of `MEMBERS`, the map that shows whether a backend is still in a frontend's set.
    pub member: MemberKey,
    /// Key of `MAGLEV`, the map of the tables that choose a frontend's backend by the hash of a
    /// conversation.
    pub maglev: MaglevKey,
    /// Key of `BACKENDS`, the map that lists the backends of each frontend.
    pub backend: BackendKey,
    /// A copy of the frontend's value.
    pub frontend: Frontend,
    /// The state of the search for a backend.
    pub search: Search,
    pub retry: Retry,
    /// Whether the search has found no healthy backend.
    pub are_all_ejected: bool,
}

/// What is known about the earlier attempts of a repeated SYN, see [`crate::lb::retry`].
#[repr(C)]
pub struct Retry {
    /// Whether the search avoids the tasks below.
    pub avoids: bool,
    /// The task that has not accepted it.
    pub failed: Address,
    /// The last word of the address of the one before, or 0.
    pub failed_before: u32,
    /// How many tasks may still refuse it; 0 if its client has Linux's timer.
    pub attempts: u32,
}

/// The state of a search among backends. In a map, so that the verifier follows one path for it.
#[repr(C)]
pub struct Search {
    pub now: u32,
    /// The first slot of the group, and the number of its backends.
    pub first: u32,
    pub count: u32,
    /// The backend to look at next, from 0 to `count` − 1.
    pub position: u32,
    /// How many more backends may be looked at, and how many more of them may be healthy.
    pub steps: u32,
    pub candidates: u32,
    /// How many were ejected.
    pub avoided: u32,
    /// Whether [`crate::lb::quota`] applies, and the group's clock for it.
    pub has_quota: bool,
    pub clock: u32,
    /// Whether a backend has had more than its share lately. Its quota depends on the number of
    /// healthy ones, so the search must not end early.
    pub counts_healthy: bool,
    /// The first backend with the fewest open connections.
    pub by_total: Best,
    /// The same without long-lived connections.
    pub by_recent: Best,
}

/// The best backend so far.
#[repr(C)]
pub struct Best {
    pub position: u32,
    /// `u32::MAX` if none was found.
    pub connections: u32,
}

impl Scratch {
    /// Whether the field `key` was set for the current packet. If not, it still belongs to an
    /// earlier packet.
    #[inline(always)]
    pub const fn has_key(&self) -> bool {
        self.key.protocol != 0
    }

    /// Call this before an exported function that looks the working memory up again. It has to if
    /// it uses a field as a map's key: before Linux 6.2, the verifier accepts no argument for that.
    /// The pointer escapes here, so the compiler assumes that later calls read and write the
    /// memory.
    #[inline(always)]
    pub fn lend(&mut self) {
        // SAFETY: the instruction changes nothing. Without one, the line information is invalid.
        unsafe {
            core::arch::asm!("{0} += 0", in(reg) core::ptr::from_mut(self), options(nostack))
        };
    }

    /// Size of [`Self::packet`] in bytes.
    pub const PACKET: usize = 512;
}

/// A number that the compiler must keep in memory, and not in a register. If the number is in a
/// map's memory, the verifier forgets its range. So the verifier checks a loop over positions once,
/// and not once for each way to reach a position.
#[repr(transparent)]
pub struct Place(u32);

impl Place {
    /// Reads the number from memory. The read is volatile, so the compiler cannot use a copy in a
    /// register.
    #[inline(always)]
    pub fn get(&self) -> usize {
        // SAFETY: the pointer to the number comes from `&self`, so it is aligned and valid for the
        // volatile read.
        unsafe { core::ptr::read_volatile(&raw const self.0) as usize }
    }

    /// Writes the number to memory. The write is volatile, so the compiler cannot keep the number
    /// only in a register.
    #[inline(always)]
    pub fn set(&mut self, number: usize) {
        // SAFETY: the pointer to the number comes from `&mut self`, so it is aligned and valid for
        // the volatile write.
        unsafe { core::ptr::write_volatile(&raw mut self.0, number as u32) }
    }
}

/// Copies a value with a volatile read, which the compiler cannot leave out. This puts a map's key
/// on the stack. It also reads a number again after a call of a function that is not exported.
///
/// The new read is needed before Linux 6.5, where the verifier loses track of the numbers that the
/// caller keeps during such a call. It may then mistake several paths for one, and remove the code
/// of the paths that it did not check.
#[inline(always)]
pub fn reread<T: Copy>(value: &T) -> T {
    // SAFETY: `value` is a reference, so it is aligned and valid for the volatile read. `T` is
    // `Copy`, so the value may be duplicated.
    unsafe { core::ptr::read_volatile(value) }
}

/// Copies a key or value of a map word by word. An assignment would load all words first, and keep
/// them on the stack.
#[inline(always)]
pub fn copy<T: Copy>(to: &mut T, from: &T) {
    const { assert!(align_of::<T>() == align_of::<u32>()) };
    let to = core::ptr::from_mut(to).cast::<MaybeUninit<u32>>();
    let from = core::ptr::from_ref(from).cast::<MaybeUninit<u32>>();
    for word in 0..size_of::<T>() / size_of::<u32>() {
        // SAFETY: both point to a `T`, which is aligned to words and has this many of them.
        unsafe { to.add(word).write_volatile(from.add(word).read_volatile()) };
    }
}

/// More working memory, mainly for the functions that [`crate::route::deliver`] calls. These cannot
/// use [`Scratch`], because it is already borrowed when they are called.
#[repr(C)]
pub struct Room {
    /// The offset in `bytes` of the TCP option that [`crate::rewrite::mss`] looks at next, while it
    /// searches for the maximum segment size.
    pub at: Place,
    /// For a packet that is refused as too big: the largest size with which the packet would have
    /// been delivered. For a packet that is cut into fragments: the largest size of a fragment.
    pub mtu: u32,
    /// Arguments of a look-up in the routing table.
    pub lookup: FibLookup,
    /// The tunnel headers that are about to be added to a packet.
    pub tunnel: TunnelHeaders,
    /// The tag of a packet that is about to enter a tunnel.
    pub tag: Tag,
    /// The path by which a packet is about to enter the encrypted tunnel.
    pub path: EncryptedPath,
    /// For a packet that came out of the VXLAN device or the splitter: the content of its removed
    /// tunnel headers.
    pub arrival: Arrival,
    /// Buffer for a part of a packet that is read or written.
    pub bytes: [u8; QUOTED_MAX],
    /// The ICMP header of an error that is being built.
    pub icmp: IcmpHeader,
    /// Buffer in which the IPv4 packet with an ICMP error is built, when an error is translated
    /// from IPv6.
    pub error_v4: ErrorV4,
    /// Buffer in which the IPv6 packet with an ICMPv6 error is built, when an error is translated
    /// from IPv4.
    pub error_v6: ErrorV6,
}

/// The content of tunnel headers that were removed.
#[repr(C)]
pub struct Arrival {
    /// The packet's network.
    pub vni: Vni,
    /// The underlay address of the host that sent the packet through the tunnel.
    pub node: Address,
    /// The published port that the client addressed, for direct return; otherwise zero.
    pub published: Be16,
    /// The floating IP and port that the client addressed.
    pub tag: Tag,
}

#[map]
static ROOM: PerCpuArray<Room> = PerCpuArray::with_max_entries(1, 0);

/// This CPU's [`Room`]. A program may call this function again only when it no longer uses the
/// reference from the last call.
#[inline(always)]
pub fn room() -> Result<&'static mut Room, DropReason> {
    let room = ROOM.get_ptr_mut(0).ok_or(DropReason::NotConfigured)?;
    // SAFETY: the memory belongs to this CPU, a program never uses two references to it at a time,
    // and programs on one CPU do not interrupt each other. It holds only integers, for which any
    // content is valid.
    Ok(unsafe { &mut *room })
}

#[map]
static SCRATCH: PerCpuArray<Scratch> = PerCpuArray::with_max_entries(1, 0);

/// Marks the flow key and the tag in this CPU's memory as not set: they belong to the previous
/// packet. Every program that handles packets calls this at its start.
#[inline(always)]
pub fn clear() {
    if let Ok(scratch) = scratch() {
        scratch.key.protocol = 0;
        (scratch.choice.retry.avoids, scratch.choice.retry.attempts) = (false, 0);
    }
    if let Ok(room) = room() {
        room.tag = Tag::NONE;
    }
}

/// This CPU's [`Scratch`], with the content that its last user has left. A program may call this
/// function again only when it no longer uses the reference from the last call. For example,
/// [`crate::route::settle`] calls it again after the code that made the decision has returned.
#[inline(always)]
pub fn scratch() -> Result<&'static mut Scratch, DropReason> {
    let scratch = SCRATCH.get_ptr_mut(0).ok_or(DropReason::NotConfigured)?;
    // SAFETY: the memory belongs to this CPU, a program never uses two references to it at a time,
    // and programs on one CPU do not interrupt each other. It holds integers, for which any content
    // is valid, and booleans that are only written as such.
    Ok(unsafe { &mut *scratch })
}
