//! The buffer of a packet, with safe functions that call the kernel's helpers.

mod exits;

use aya_ebpf::bindings::bpf_adj_room_mode::BPF_ADJ_ROOM_MAC;
use aya_ebpf::bindings::{__sk_buff, BPF_F_MARK_MANGLED_0, BPF_F_PSEUDO_HDR, BPF_F_RECOMPUTE_CSUM};
use aya_ebpf::helpers::generated::{
    bpf_get_socket_cookie, bpf_l4_csum_replace, bpf_set_hash_invalid, bpf_skb_adjust_room,
    bpf_skb_change_head, bpf_skb_change_proto, bpf_skb_change_tail, bpf_skb_load_bytes,
    bpf_skb_store_bytes,
};
use aya_ebpf::programs::TcContext;
use core::mem::MaybeUninit;
use orch_ebpf_common::dns::{DnsHeader, QuestionTail};
use orch_ebpf_common::headers::{
    ArpMessage, ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader, ExtensionHeader, FragmentHeader,
    IcmpHeader, Ipv4Header, Ipv6Header, NeighbourMessage, SctpHeader, TcpHeader, TunnelHeaders,
    UdpHeader, VxlanHeader,
};
use orch_ebpf_common::{Address, Be16, Be32, DropReason, MacAddress, Tag};

use crate::kernel::numbers::opaque;
use crate::kernel::unaligned;

pub use exits::{AF_INET, TUNNEL_TTL, to_neighbour};

/// Types that can be read from packets and written to them.
///
/// # Safety
///
/// Every pattern of bytes must be a valid value of the type, and the type must have no padding.
pub unsafe trait Wire: Copy {}

macro_rules! wire {
    ($($type:ty),* $(,)?) => {
        $(
            // SAFETY: each listed type consists only of integers and has no padding, so all bytes
            // are valid. `orch-ebpf-common` tests the sizes of the structures.
            unsafe impl Wire for $type {}
        )*
    };
}

wire!(
    u8,
    Be16,
    Be32,
    Address,
    MacAddress,
    [MacAddress; 2],
    EthernetHeader,
    ArpMessage,
    NeighbourMessage,
    Ipv4Header,
    Ipv6Header,
    ExtensionHeader,
    FragmentHeader,
    TcpHeader,
    UdpHeader,
    TunnelHeaders,
    VxlanHeader,
    SctpHeader,
    [u8; 4],
    [Address; 2],
    [Be32; 2],
    [Be16; 2],
    [Be16; 4],
    IcmpHeader,
    DnsHeader,
    QuestionTail,
);

/// Flag that says that the checksum belongs to an IPv6 packet. Linux knows it since version 6.16
/// (`include/uapi/linux/bpf.h`).
const BPF_F_IPV6: u64 = 1 << 7;

/// A packet's buffer.
#[derive(Clone, Copy)]
pub struct Skb(*mut __sk_buff);

impl Skb {
    /// The buffer of the packet for which the kernel runs the program.
    #[inline(always)]
    pub fn new(ctx: &TcContext) -> Self {
        Self(ctx.skb.skb)
    }

    /// Makes a buffer from the pointer that an exported function got as an argument.
    ///
    /// # Safety
    ///
    /// The pointer must come from [`Self::as_raw`].
    #[inline(always)]
    pub unsafe fn from_raw(skb: *mut __sk_buff) -> Self {
        Self(skb)
    }

    /// The kernel's pointer to the packet's buffer. It is passed to exported functions, which
    /// cannot take an `Skb`.
    #[inline(always)]
    pub fn as_raw(self) -> *mut __sk_buff {
        self.0
    }

    /// Length of the frame in bytes. It includes the Ethernet header, if the frame has one.
    #[inline(always)]
    pub fn len(self) -> u32 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).len }
    }

    /// The kernel may have merged several packets into this one, and will split it again later.
    /// This is the number of payload bytes in each of those packets, or `0xffff` if they have
    /// different sizes; 0 if the packet is not merged.
    #[inline(always)]
    pub fn gso_size(self) -> u32 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).gso_size }
    }

    /// The packet's EtherType, such as [`ETHERTYPE_IPV4`], in the host's byte order.
    #[inline(always)]
    pub fn ether_type(self) -> u16 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        u16::from_be(unsafe { (*self.0).protocol } as u16)
    }

    /// Whether the packet is an IPv4 or IPv6 packet and does not belong to a VLAN.
    #[inline(always)]
    pub fn is_ip(self) -> bool {
        matches!(self.ether_type(), ETHERTYPE_IPV4 | ETHERTYPE_IPV6) && !self.is_of_vlan()
    }

    /// Whether the packet belongs to a VLAN. Such a packet is for the VLAN's own device, and not
    /// for the device by which it arrived. The kernel takes the VLAN tag out of the frame before
    /// the programs run, and finds the VLAN's device after them (`__netif_receive_skb_core`). The
    /// VLAN number 0 stands for no VLAN: such a tag only contains a priority.
    #[inline(always)]
    pub fn is_of_vlan(self) -> bool {
        const VLAN: u32 = 0xfff;
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).vlan_present != 0 && (*self.0).vlan_tci & VLAN != 0 }
    }

    /// Whether the frame was sent to the link-layer address of another device.
    #[inline(always)]
    pub fn is_to_other(self) -> bool {
        const OTHERHOST: u32 = 3;
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).pkt_type == OTHERHOST }
    }

    /// Whether the frame was sent to a broadcast or multicast link-layer address.
    #[inline(always)]
    pub fn is_to_many(self) -> bool {
        const BROADCAST: u32 = 1;
        const MULTICAST: u32 = 2;
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        matches!(unsafe { (*self.0).pkt_type }, BROADCAST | MULTICAST)
    }

    /// The number of the device by which the packet arrived.
    #[inline(always)]
    pub fn ifindex(self) -> u32 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).ifindex }
    }

    /// The packet's firewall mark, as [`Self::set_mark`] or other software of the host has set it.
    /// 0 if the packet has none.
    #[inline(always)]
    pub fn mark(self) -> u32 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).mark }
    }

    /// Whether the daemon has held this packet, and sends it again.
    #[inline(always)]
    pub fn is_replayed(self) -> bool {
        self.mark() == orch_ebpf_common::hold::REPLAY_MARK
    }

    /// Sets the packet's firewall mark. The packet keeps the mark when it is redirected to another
    /// device in the host's network namespace.
    #[inline(always)]
    pub fn set_mark(self, mark: u32) {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { (*self.0).mark = mark };
    }

    /// Whether a socket of this host has sent the packet. `false` if the host only forwards it,
    /// because the kernel removes the reference to a socket from such packets (`ip_rcv_core`,
    /// `ip6_rcv_core`). The result is valid only if the packet arrived by a virtual device whose
    /// other end is on this host.
    #[inline(always)]
    pub fn has_socket(self) -> bool {
        self.socket_cookie() != 0
    }

    /// The tag in the Ethernet header that begins at `offset`.
    #[inline(always)]
    pub fn tag(self, offset: usize) -> Tag {
        let source = self.load(offset + size_of::<MacAddress>());
        source.map_or(Tag::NONE, Tag::of_mac)
    }

    /// The cookie of the packet's socket; 0 if it has none.
    #[inline(always)]
    pub fn socket_cookie(self) -> u64 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { bpf_get_socket_cookie(self.0.cast()) }
    }

    /// Reads a value that begins `offset` bytes after the start of the frame. Fails with
    /// `Malformed` if the packet is too short.
    #[inline(always)]
    pub fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        if let Some(value) = self.peek(offset) {
            return Ok(value);
        }
        self.load_anywhere(offset)
    }

    /// Like [`Self::load`], but always calls the kernel's helper. For rare packets: it is slower,
    /// but leaves far less code to verify.
    #[inline(always)]
    pub fn load_anywhere<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        let mut value = MaybeUninit::<T>::uninit();
        let to = value.as_mut_ptr().cast();
        // SAFETY: `self.0` is the kernel's valid pointer to the packet. The helper fills all of
        // `value` if it returns 0, and all bytes are valid for a `Wire` type.
        unsafe {
            match bpf_skb_load_bytes(self.0.cast(), offset as u32, to, size_of::<T>() as u32) {
                0 => Ok(value.assume_init()),
                _ => Err(DropReason::Malformed),
            }
        }
    }

    /// Reads a value from the packet's memory directly, without calling a helper. `None` if
    /// `offset` is above 255, or if the value is not wholly in the first piece of the packet's
    /// memory (its linear part). Most headers can be read in this way.
    #[inline(always)]
    fn peek<T: Wire>(self, offset: usize) -> Option<T> {
        let at = self.near::<T>(offset)?;
        let mut value = MaybeUninit::<T>::uninit();
        let to = value.as_mut_ptr().cast();
        // SAFETY: `near` has checked that the packet has enough bytes at `at`. `value` has room for
        // them, and all bytes are valid for a `Wire` type.
        unsafe {
            unaligned::load(at, to, size_of::<T>());
            Some(value.assume_init())
        }
    }

    /// The memory address of the value at `offset` in the packet. `None` if `offset` is above 255,
    /// or if the value is not wholly in the first piece of the packet's memory (its linear part).
    #[inline(always)]
    fn near<T: Wire>(self, offset: usize) -> Option<usize> {
        /// The largest offset at which a value is accessed directly. The verifier requires such a
        /// limit. Larger offsets are rare: they occur after long IPv6 extension headers or long DNS
        /// names, for example.
        const FAR: usize = 0xff;
        // `opaque` makes the compiler use the same number for the comparison and for the
        // addition below. The verifier knows the range only of the number that was compared.
        let offset = opaque(offset);
        if offset > FAR {
            return None;
        }
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        let (start, end) = unsafe { ((*self.0).data as usize, (*self.0).data_end as usize) };
        let at = start + offset;
        (at + size_of::<T>() <= end).then_some(at)
    }

    /// Copies `len` bytes, from `offset` in the packet on, into `to`. Fails with `Malformed` if the
    /// packet is too short, or if `len` is not between 1 and `to.len()`.
    #[inline(always)]
    pub fn load_bytes(self, offset: usize, to: &mut [u8], len: usize) -> Result<(), DropReason> {
        let len = within(len, to.len()).ok_or(DropReason::Malformed)?;
        let to = to.as_mut_ptr().cast();
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `within` has checked
        // that `to` has room for `len` bytes.
        match unsafe { bpf_skb_load_bytes(self.0.cast(), offset as u32, to, len as u32) } {
            0 => Ok(()),
            _ => Err(DropReason::Malformed),
        }
    }

    /// Writes `value` into the packet, `offset` bytes after the start of the frame. No checksum is
    /// corrected.
    #[inline(always)]
    pub fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), DropReason> {
        if let Some(at) = self.near::<T>(offset) {
            // SAFETY: `near` has checked that the value fits into the packet at `at`. The packet is
            // writable: if a program writes to packets, the kernel unshares them before it runs.
            unsafe { unaligned::store(core::ptr::from_ref(value).cast(), at, size_of::<T>()) };
            return Ok(());
        }
        self.store_anywhere(offset, value)
    }

    /// Overwrites a part of the packet, always by calling the kernel's helper. This is slower than
    /// [`Self::store`], which can also write to the packet's memory directly. But it leaves the
    /// verifier only one path to check instead of two.
    #[inline(always)]
    pub fn store_anywhere<T: Wire>(self, offset: usize, value: &T) -> Result<(), DropReason> {
        let (from, len) = (core::ptr::from_ref(value).cast(), size_of::<T>() as u32);
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `from` points to `len`
        // bytes.
        rewritten(unsafe { bpf_skb_store_bytes(self.0, offset as u32, from, len, 0) })
    }

    /// Overwrites a part of the packet, and also corrects the sum over the whole packet, which a
    /// network device may have computed. This is needed if no checksum inside the packet changes in
    /// the opposite direction at the same time.
    #[inline(always)]
    pub fn store_summed<T: Wire>(self, offset: usize, value: &T) -> Result<(), DropReason> {
        let from = core::ptr::from_ref(value).cast();
        let (len, flags) = (size_of::<T>() as u32, u64::from(BPF_F_RECOMPUTE_CSUM));
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `from` points to `len`
        // bytes.
        rewritten(unsafe { bpf_skb_store_bytes(self.0, offset as u32, from, len, flags) })
    }

    /// Writes the first `len` bytes of `from` into the packet at `offset`. Fails with
    /// `RewriteFailed` if the packet is too short, or if `len` is not between 1 and `from.len()`.
    #[inline(always)]
    pub fn store_bytes(self, offset: usize, from: &[u8], len: usize) -> Result<(), DropReason> {
        let len = within(len, from.len()).ok_or(DropReason::RewriteFailed)?;
        let from = from.as_ptr().cast();
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `within` has checked
        // that `from` has at least `len` bytes.
        rewritten(unsafe { bpf_skb_store_bytes(self.0, offset as u32, from, len as u32, 0) })
    }

    /// Writes both link-layer addresses of the frame: `destination`, and the gateway's address as
    /// the source.
    #[inline(always)]
    pub fn store_macs(self, destination: MacAddress) -> Result<(), DropReason> {
        self.store(0, &[destination, MacAddress::GATEWAY])
    }

    /// Puts an Ethernet header before the IP header of a packet that has none. The host's network
    /// stack can still receive the packet, because it knows where the IP header begins.
    #[inline(always)]
    pub fn add_ethernet_header(self) -> Result<(), DropReason> {
        let header = EthernetHeader {
            destination: MacAddress::GATEWAY,
            source: MacAddress::GATEWAY,
            ether_type: Be16::new(self.ether_type()),
        };
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_skb_change_head(self.0, EthernetHeader::LEN as u32, 0) })?;
        self.store(0, &header)
    }

    /// Removes `bytes` bytes that follow directly after the Ethernet header.
    #[inline(always)]
    pub fn cut_front(self, bytes: usize) -> Result<(), DropReason> {
        let difference = -(bytes as i32);
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_skb_adjust_room(self.0, difference, BPF_ADJ_ROOM_MAC, 0) })
    }

    /// Inserts `bytes` bytes directly after the Ethernet header. The caller then writes these
    /// bytes. Tunnel headers need [`Self::make_room_for_tunnel`] instead.
    #[inline(always)]
    pub fn extend_front(self, bytes: usize) -> Result<(), DropReason> {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_skb_adjust_room(self.0, bytes as i32, BPF_ADJ_ROOM_MAC, 0) })
    }

    /// Shortens or extends the frame at its end, so that its whole length is `len` bytes. New bytes
    /// are zero.
    #[inline(always)]
    pub fn resize(self, len: usize) -> Result<(), DropReason> {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_skb_change_tail(self.0, len as u32, 0) })
    }

    /// Begins the translation of a packet between IPv4 and IPv6: makes the space before the
    /// transport header as large as the other family's IP header. The caller still has to write
    /// that IP header, and the new type in the Ethernet header.
    #[inline(always)]
    pub fn change_family(self, ether_type: u16) -> Result<(), DropReason> {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_skb_change_proto(self.0, ether_type.to_be(), 0) })
    }

    /// Adapts the TCP, UDP or ICMPv6 checksum at `offset` after a change of the IP addresses, which
    /// the checksum covers as a part of the pseudo header. `difference` is the one's complement sum
    /// of the new addresses minus that of the old ones. A UDP checksum of zero means "no checksum"
    /// and is kept.
    #[inline(always)]
    pub fn replace_l4_pseudo_header(
        self,
        offset: usize,
        difference: u32,
        is_udp: bool,
        is_v4: bool,
    ) -> Result<(), DropReason> {
        let mut flags = u64::from(BPF_F_PSEUDO_HDR) | mangled(is_udp);
        let (offset, difference) = (offset as u32, difference.into());
        if !is_v4 {
            // A network device may have computed a sum over the whole packet, which the kernel
            // keeps. Without `BPF_F_IPV6`, the kernel corrects that sum after the change of the
            // checksum field.
            //
            // That correction is right for IPv4: there, the IP header's own checksum balances the
            // change of the addresses. In IPv6, the checksum field itself balances it, so the sum
            // must stay as it is.
            //
            // A kernel that does not know the flag rejects the call and changes nothing. The call
            // is then repeated without the flag.
            flags |= BPF_F_IPV6;
            // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
            if unsafe { bpf_l4_csum_replace(self.0, offset, 0, difference, flags) } == 0 {
                return Ok(());
            }
            flags &= !BPF_F_IPV6;
        }
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_l4_csum_replace(self.0, offset, 0, difference, flags) })
    }

    /// Adapts the TCP, UDP or ICMP checksum at `offset` after a change in the transport header or
    /// the payload. `difference` is the one's complement sum of the new bytes minus that of the old
    /// ones. A UDP checksum of zero means "no checksum" and is kept.
    #[inline(always)]
    pub fn replace_l4(
        self,
        offset: usize,
        difference: u32,
        is_udp: bool,
    ) -> Result<(), DropReason> {
        let (offset, difference) = (offset as u32, difference.into());
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_l4_csum_replace(self.0, offset, 0, difference, mangled(is_udp)) })
    }

    /// Discards the kernel's stored hash of the packet's addresses and ports, because these have
    /// changed. The kernel computes a new hash when it next needs one.
    #[inline(always)]
    pub fn forget_hash(self) {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { bpf_set_hash_invalid(self.0) };
    }
}

/// Returns `len` if it is between 1 and `max`, and otherwise `None`.
///
/// The verifier knows the range only of the number that was compared. `opaque` keeps the
/// compiler from comparing one number and returning another one. The comparison is made with
/// `len - 1`, because the verifier learns nothing from `len != 0` before Linux 6.8.
#[inline(always)]
fn within(len: usize, max: usize) -> Option<usize> {
    let below = opaque(len.wrapping_sub(1));
    (below < max).then(|| below + 1)
}

#[inline(always)]
const fn mangled(is_udp: bool) -> u64 {
    if is_udp {
        BPF_F_MARK_MANGLED_0 as u64
    } else {
        0
    }
}

#[inline(always)]
const fn rewritten(status: i64) -> Result<(), DropReason> {
    if status == 0 {
        Ok(())
    } else {
        Err(DropReason::RewriteFailed)
    }
}
