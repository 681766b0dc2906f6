//! Reads the IP header of a packet, of IPv4 or IPv6.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use orch_ebpf_common::headers::{ExtensionHeader, FragmentHeader, Ipv4Header, Ipv6Header, Part};
use orch_ebpf_common::{Address, Be16, Be32, DropReason};

use crate::kernel::skb::Skb;

#[map]
static QUOTED: PerCpuArray<Ip> = PerCpuArray::with_max_entries(1, 0);

/// The fields of a packet's IP header, and of the IPv6 extension headers after it.
pub struct Ip {
    /// Source address.
    pub source: Address,
    /// Destination address.
    pub destination: Address,
    /// Offset of the IP header from the beginning of the frame.
    pub l3: usize,
    /// Offset of the transport header from the beginning of the frame.
    pub l4: usize,
    /// Offset of the IP packet's end from the beginning of the frame.
    pub end: usize,
    /// Number of the transport protocol.
    pub protocol: u8,
    /// IPv4's TTL, or IPv6's hop limit. Each router lowers it by one, and drops the packet at 0.
    pub hops: u8,
    /// The type of service in IPv4, or the traffic class in IPv6.
    pub class: u8,
    /// `true` for an IPv4 packet, `false` for an IPv6 packet.
    pub is_v4: bool,
    /// Whether routers may fragment the packet: only in IPv4, and without the bit "don't fragment".
    pub may_be_cut: bool,
    /// Whether the packet is a whole datagram, the first fragment of a datagram, or a later
    /// fragment.
    pub part: Part,
    /// The identification number that all fragments of a datagram have in common. Only valid for
    /// fragments.
    pub id: Be32,
    /// The checksum field of an IPv4 header. Not valid for an IPv6 packet.
    pub checksum: Be16,
}

impl Ip {
    /// This CPU's memory for the IP header that an ICMP error quotes. A program calls this function
    /// once, and [`crate::rewrite::family_error`] calls it once more to use the same header.
    #[inline(always)]
    pub fn quoted() -> Result<&'static mut Self, DropReason> {
        let ip = QUOTED.get_ptr_mut(0).ok_or(DropReason::NotConfigured)?;
        // SAFETY: the memory belongs to this CPU, and programs on one CPU do not interrupt each
        // other. A program that calls this function again no longer uses the reference from the
        // earlier call. The booleans and the enumeration in `Ip` start as zero, which is valid for
        // them, and only valid values are written to them.
        Ok(unsafe { &mut *ip })
    }

    /// Reads the IP header at the offset `l3` into `self`. A header that announces a packet of more
    /// than `available` bytes is an error. `available` is the number of bytes from the header to
    /// the end of the frame. For a header that an ICMP error quotes, `available` is unlimited,
    /// because the error contains only the beginning of the quoted packet.
    #[inline(always)]
    pub fn read(
        &mut self,
        skb: Skb,
        l3: usize,
        is_v4: bool,
        available: u32,
    ) -> Result<(), DropReason> {
        self.l3 = l3;
        if is_v4 {
            return self.read_v4(skb, l3, available);
        }
        if read_v6(self, skb.as_raw(), l3, available) {
            Ok(())
        } else {
            Err(DropReason::Malformed)
        }
    }

    #[inline(always)]
    fn read_v4(&mut self, skb: Skb, l3: usize, available: u32) -> Result<(), DropReason> {
        let header: Ipv4Header = skb.load(l3)?;
        self.is_v4 = true;
        let header_len = header.header_len(available).ok_or(DropReason::Malformed)?;
        self.source = Address::from_v4(header.source);
        self.destination = Address::from_v4(header.destination);
        self.l4 = l3 + header_len;
        self.end = l3 + header.total_len.get() as usize;
        self.protocol = header.protocol;
        self.hops = header.ttl;
        self.class = header.tos;
        self.may_be_cut = header.may_be_cut();
        self.part = header.part();
        self.id = Be32::new(header.id.get().into());
        self.checksum = header.checksum;
        Ok(())
    }

    #[inline(always)]
    fn try_read_v6(&mut self, skb: Skb, l3: usize, available: u32) -> Result<(), DropReason> {
        let header: Ipv6Header = skb.load(l3)?;
        let total = header.total_len(available).ok_or(DropReason::Malformed)?;
        self.is_v4 = false;
        self.may_be_cut = false;
        self.part = Part::Whole;
        self.source = header.source;
        self.destination = header.destination;
        self.hops = header.hop_limit;
        self.class = header.traffic_class();
        self.end = l3 + total;
        self.protocol = header.next;
        self.l4 = l3 + Ipv6Header::LEN;
        for _ in 0..ExtensionHeader::MAX {
            if !self.has_extension() {
                break;
            }
            if !pass_extension(self, skb.as_raw()) {
                return Err(DropReason::Malformed);
            }
        }
        if self.l4 > self.end {
            return Err(DropReason::Malformed);
        }
        Ok(())
    }

    /// Whether the header at the offset `l4` is an IPv6 extension header, which has to be skipped
    /// to find the transport header.
    #[inline(always)]
    fn has_extension(&self) -> bool {
        match self.part {
            Part::Whole if self.protocol == FragmentHeader::NUMBER => true,
            Part::Later => false,
            _ => ExtensionHeader::is_known(self.protocol),
        }
    }

    #[inline(always)]
    fn try_pass_extension(&mut self, skb: Skb) -> Result<(), DropReason> {
        if self.protocol == FragmentHeader::NUMBER {
            let fragment: FragmentHeader = skb.load_anywhere(self.l4)?;
            self.protocol = fragment.next;
            self.l4 += FragmentHeader::LEN;
            self.part = fragment.part();
            self.id = fragment.id;
        } else {
            let extension: ExtensionHeader = skb.load_anywhere(self.l4)?;
            self.protocol = extension.next;
            self.l4 += extension.header_len();
        }
        Ok(())
    }
}

/// Skips the IPv6 extension header at the offset `ip.l4`: moves `ip.l4` past it, and sets
/// `ip.protocol` to the next header. A fragment header also sets `ip.part` and `ip.id`. `false` if
/// the frame ends before the header can be read.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn pass_extension(ip: *mut Ip, skb: *mut __sk_buff) -> bool {
    // SAFETY: `try_read_v6` makes `ip` from a mutable reference that outlives this call, and gets
    // `skb` from `Skb::as_raw`.
    let (ip, skb) = unsafe { (ip.as_mut(), Skb::from_raw(skb)) };
    ip.is_some_and(|ip| ip.try_pass_extension(skb).is_ok())
}

/// Reads an IPv6 header with its extension headers into `ip`. `false` if they are malformed or cut
/// off. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn read_v6(ip: *mut Ip, skb: *mut __sk_buff, l3: usize, available: u32) -> bool {
    // SAFETY: `Ip::read` makes `ip` from a mutable reference, and gets `skb` from `Skb::as_raw`.
    let (ip, skb) = unsafe { (ip.as_mut(), Skb::from_raw(skb)) };
    ip.is_some_and(|ip| ip.try_read_v6(skb, l3, available).is_ok())
}
