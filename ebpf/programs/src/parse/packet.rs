//! An IP packet, whose headers are read once and then used by all decisions.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use core::ops::{Deref, DerefMut};
use core::ptr::NonNull;
use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, EthernetHeader, IcmpHeader, IcmpMessage, Part, SctpHeader, TcpHeader, UdpHeader,
};
use orch_ebpf_common::{Be16, Config, DropReason, FlowKey, Vni, dns, headers};

use crate::kernel::skb::{Skb, Wire};
use crate::parse::ip::Ip;

/// The offset of the IP header in a frame that has an Ethernet header and no tunnel headers, in
/// bytes.
pub const L3: usize = EthernetHeader::LEN;

/// The kinds of packets that are handled differently.
#[repr(u8)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A TCP segment.
    Tcp,
    /// A UDP datagram.
    Udp,
    /// An SCTP packet.
    Sctp,
    /// An ICMP echo request.
    EchoRequest,
    /// An ICMP echo reply.
    EchoReply,
    /// An ICMP error, which quotes the packet that it is about.
    IcmpError,
    /// An ICMPv6 message between neighbours on a link, such as a neighbour solicitation.
    Neighbour,
    /// Any other ICMP message.
    OtherIcmp,
    /// A later fragment of a datagram, whose ports are unknown. If [`crate::conntrack::fragment`]
    /// finds the ports, the fragment gets the kind of its datagram instead.
    Fragment,
    /// A packet of a protocol other than TCP, UDP, SCTP and ICMP, or one whose transport header has
    /// not been read successfully.
    Other,
}

/// The values from a packet's headers that the programs need.
pub struct Headers {
    /// The fields of the IP header, and of the IPv6 extension headers after it.
    pub ip: Ip,
    /// The packet's protocol, or its type of ICMP message, or that it is a later fragment.
    pub kind: Kind,
    /// Facts about the packet, one in each bit, such as [`Packet::OPENS`] and [`Packet::OF_TASK`].
    signs: u8,
    /// The source port, or the identifier of an ICMP echo request. Zero if the packet has neither.
    pub source_port: Be16,
    /// The destination port, or the identifier of an ICMP echo reply. Zero if the packet has
    /// neither.
    pub destination_port: Be16,
    /// The network in which the packet was seen. [`Packet::note_key`] sets this field.
    pub vni: Vni,
}

/// The headers are in a map, because the stack is too small for them. This also saves the verifier
/// work: it forgets the range of a number in a map's memory, and so checks one path for all packets
/// instead of one for each kind of header.
#[map]
static HEADERS: PerCpuArray<Headers> = PerCpuArray::with_max_entries(1, 0);

impl Headers {
    /// This CPU's memory for the headers of a packet. It still contains the headers of an earlier
    /// packet until new ones are written. A program may call this function only once.
    #[inline(always)]
    pub fn room() -> Result<&'static mut Self, DropReason> {
        let headers = HEADERS.get_ptr_mut(0).ok_or(DropReason::NotConfigured)?;
        // SAFETY: the memory belongs to this CPU, each program asks for it once, and programs on
        // one CPU do not interrupt each other. Booleans and enumerations are only written as such,
        // and zero is a value of them. The rest are integers, for which any content is valid.
        Ok(unsafe { &mut *headers })
    }
}

/// The IP packet that a program is handling: the kernel's buffer, the host's settings, and the
/// parsed [`Headers`], to which it dereferences.
pub struct Packet {
    /// The kernel's buffer that holds the bytes of the packet.
    pub skb: Skb,
    /// The settings of this host.
    pub config: &'static Config,
    /// The memory that [`Headers::room`] returned. It is a pointer and not a reference, so that
    /// [`Self::raw`] can pass it on.
    headers: NonNull<Headers>,
}

impl Deref for Packet {
    type Target = Headers;

    #[inline(always)]
    fn deref(&self) -> &Headers {
        // SAFETY: the memory belongs to this packet until the program ends. Exported functions use
        // it only while this packet is borrowed, see `from_raw`.
        unsafe { self.headers.as_ref() }
    }
}

impl DerefMut for Packet {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Headers {
        // SAFETY: the memory belongs to this packet until the program ends, and `&mut self`
        // excludes other references to it. A packet from `from_raw` may be changed only if the
        // original packet is not used any more.
        unsafe { self.headers.as_mut() }
    }
}

impl Packet {
    const OPENS: u8 = 1;
    const CLOSES: u8 = 2;
    const SYNCHRONIZES: u8 = 4;
    const ABORTS: u8 = 8;
    const OF_TASK: u8 = 16;
    const MARKED: u8 = 32;
    const OTHER_KEY: u8 = 64;
    const OF_OUTSIDE: u8 = 128;

    /// A packet whose headers have not been read yet. [`Self::read`] reads them. That step is
    /// separate, so that `new` need not return a `Result`: when the compiler moves a `Result` that
    /// contains the pointer to the packet's buffer, it splits that pointer, and the verifier
    /// rejects this.
    #[inline(always)]
    pub fn new(skb: Skb, config: &'static Config, headers: &'static mut Headers) -> Self {
        let mut packet = Self {
            skb,
            config,
            headers: headers.into(),
        };
        packet.forget_headers();
        packet
    }

    /// Resets the values that [`Self::read`] does not set for every kind of packet.
    #[inline(always)]
    pub fn forget_headers(&mut self) {
        self.kind = Kind::Other;
        self.signs = 0;
        self.source_port = Be16::ZERO;
        self.destination_port = Be16::ZERO;
        self.vni = Vni::HOST;
    }

    /// The parts of a packet as plain pointers, to be passed to an exported function. There,
    /// [`Self::from_raw`] puts the packet together again.
    #[inline(always)]
    pub fn raw(&self) -> (*mut __sk_buff, *const Config, *mut Headers) {
        (self.skb.as_raw(), self.config, self.headers.as_ptr())
    }

    /// Puts a packet together again from the arguments of an exported function. The result is never
    /// `None`, but the verifier requires a null check of each pointer.
    ///
    /// # Safety
    ///
    /// The arguments must come from [`Self::raw`] of a packet that stays borrowed for as long as
    /// the new packet is used. The new packet must not be changed, unless the old one is not used
    /// any more.
    #[inline(always)]
    pub unsafe fn from_raw(
        skb: *mut __sk_buff,
        config: *const Config,
        headers: *mut Headers,
    ) -> Option<Self> {
        Some(Self {
            // SAFETY: the caller guarantees that `skb` comes from `Self::raw`, which gets it from
            // `Skb::as_raw`.
            skb: unsafe { Skb::from_raw(skb) },
            // SAFETY: the caller guarantees that `config` comes from `Self::raw`, which makes it
            // from a `&'static Config`.
            config: unsafe { config.as_ref() }?,
            headers: NonNull::new(headers)?,
        })
    }

    /// Parses the IP and transport headers that follow the Ethernet header, and stores their values
    /// in this packet. The EtherType says whether it is IPv4 or IPv6. An error if a header is
    /// malformed.
    #[inline(always)]
    pub fn read(&mut self) -> Result<(), DropReason> {
        self.read_at(L3, self.skb.ether_type() == ETHERTYPE_IPV4)
    }

    /// Reads the headers of an IP packet that begins at the offset `l3` of the frame. The offset
    /// depends on what comes before the IP header: nothing, an Ethernet header, or tunnel headers.
    #[inline(always)]
    pub fn read_at(&mut self, l3: usize, is_v4: bool) -> Result<(), DropReason> {
        let skb = self.skb;
        let available = skb.len().wrapping_sub(l3 as u32);
        self.ip.read(skb, l3, is_v4, available)?;
        if self.ip.part == Part::Later {
            self.kind = Kind::Fragment;
            return Ok(());
        }
        match self.ip.protocol {
            headers::TCP => self.read_tcp()?,
            headers::UDP => self.read_udp()?,
            headers::SCTP => self.read_sctp()?,
            protocol if protocol == headers::icmp(is_v4) => self.read_icmp()?,
            _ => {}
        }
        Ok(())
    }

    /// Corrects the offsets of the headers after `bytes` of tunnel headers were removed before
    /// them.
    #[inline(always)]
    pub fn moves_forward(&mut self, bytes: usize) {
        self.ip.l3 -= bytes;
        self.ip.l4 -= bytes;
        self.ip.end -= bytes;
    }

    /// Length of the frame in bytes, without the tunnel headers that it may still have.
    #[inline(always)]
    pub fn frame_len(&self) -> u32 {
        self.skb.len().wrapping_sub((self.ip.l3 - L3) as u32)
    }

    /// Records that the tunnel headers of this packet had a congestion mark, which a router has
    /// set.
    #[inline(always)]
    pub fn was_marked(&mut self) {
        self.note(Self::MARKED, true);
    }

    /// Whether the tunnel headers of this packet had a congestion mark, which a router has set.
    #[inline(always)]
    pub fn is_marked(&self) -> bool {
        self.signs & Self::MARKED != 0
    }

    /// Records that the packet arrived by a task's device, which shows that this task has sent it.
    #[inline(always)]
    pub fn comes_from_task(&mut self) {
        self.note(Self::OF_TASK, true);
    }

    /// Whether the packet arrived by a task's device, which shows that a task of this host has sent
    /// it.
    #[inline(always)]
    pub fn is_of_task(&self) -> bool {
        self.signs & Self::OF_TASK != 0
    }

    /// Records that the packet arrived by an uplink or a bridge, and not inside a tunnel packet.
    #[inline(always)]
    pub fn comes_from_outside(&mut self) {
        self.note(Self::OF_OUTSIDE, true);
    }

    /// Whether the packet enters the cluster at this host.
    #[inline(always)]
    pub fn is_of_outside(&self) -> bool {
        self.signs & Self::OF_OUTSIDE != 0
    }

    /// Records that the key of the packet's flow may not have the packet's addresses.
    #[inline(always)]
    pub fn gets_other_key(&mut self) {
        self.note(Self::OTHER_KEY, true);
    }

    /// Whether [`Self::gets_other_key`] was called.
    #[inline(always)]
    pub fn has_other_key(&self) -> bool {
        self.signs & Self::OTHER_KEY != 0
    }

    #[inline(always)]
    fn note(&mut self, sign: u8, is_set: bool) {
        if is_set {
            self.signs |= sign;
        }
    }

    /// Whether the packet is the first one of a TCP connection or an SCTP association.
    #[inline(always)]
    pub fn opens(&self) -> bool {
        self.signs & Self::OPENS != 0
    }

    /// Whether the packet ends one direction of a connection, or both: a TCP FIN or RST, or an SCTP
    /// ABORT or SHUTDOWN COMPLETE.
    #[inline(always)]
    pub fn closes(&self) -> bool {
        self.signs & Self::CLOSES != 0
    }

    /// Whether the packet ends both directions of a connection at once: a TCP RST, or an SCTP ABORT
    /// or SHUTDOWN COMPLETE.
    #[inline(always)]
    pub fn aborts(&self) -> bool {
        self.signs & Self::ABORTS != 0
    }

    /// Whether the packet is a TCP segment with the SYN bit: the first segment of a connection, or
    /// the answer to it.
    #[inline(always)]
    pub fn synchronizes(&self) -> bool {
        self.signs & Self::SYNCHRONIZES != 0
    }

    /// Reads the transport header, or only its beginning if the type `T` is shorter than the
    /// header.
    #[inline(always)]
    pub fn transport<T: Wire>(&self) -> Result<T, DropReason> {
        if self.ip.l4 + size_of::<T>() > self.ip.end {
            return Err(DropReason::Malformed);
        }
        self.skb.load(self.ip.l4)
    }

    #[inline(always)]
    fn read_tcp(&mut self) -> Result<(), DropReason> {
        let tcp: TcpHeader = self.transport()?;
        tcp.header_len(self.ip.end - self.ip.l4)
            .ok_or(DropReason::Malformed)?;
        self.kind = Kind::Tcp;
        self.note(Self::OPENS, tcp.opens());
        self.note(Self::CLOSES, tcp.closes());
        self.note(Self::ABORTS, tcp.aborts());
        self.note(Self::SYNCHRONIZES, tcp.synchronizes());
        self.source_port = tcp.source;
        self.destination_port = tcp.destination;
        Ok(())
    }

    #[inline(always)]
    fn read_udp(&mut self) -> Result<(), DropReason> {
        let udp: UdpHeader = self.transport()?;
        let len = udp.len.get() as usize;
        let is_cut_off = self.ip.part == Part::Whole && len > self.ip.end - self.ip.l4;
        if len < UdpHeader::LEN || is_cut_off {
            return Err(DropReason::Malformed);
        }
        self.kind = Kind::Udp;
        self.source_port = udp.source;
        self.destination_port = udp.destination;
        Ok(())
    }

    #[inline(always)]
    fn read_sctp(&mut self) -> Result<(), DropReason> {
        let sctp: SctpHeader = self.transport()?;
        self.kind = Kind::Sctp;
        self.note(Self::OPENS, sctp.opens());
        self.note(Self::CLOSES | Self::ABORTS, sctp.closes());
        self.source_port = sctp.source;
        self.destination_port = sctp.destination;
        Ok(())
    }

    #[inline(always)]
    fn read_icmp(&mut self) -> Result<(), DropReason> {
        let icmp: IcmpHeader = self.transport()?;
        self.kind = match icmp.message(self.ip.is_v4) {
            IcmpMessage::EchoRequest => {
                self.source_port = icmp.id;
                Kind::EchoRequest
            }
            IcmpMessage::EchoReply => {
                self.destination_port = icmp.id;
                Kind::EchoReply
            }
            IcmpMessage::Error => Kind::IcmpError,
            IcmpMessage::Neighbour => Kind::Neighbour,
            IcmpMessage::Other => Kind::OtherIcmp,
        };
        Ok(())
    }

    /// Whether packets of this kind can have a flow: TCP, UDP, SCTP, and ICMP echo requests and
    /// replies. No table is searched.
    #[inline(always)]
    pub fn has_flow(&self) -> bool {
        matches!(
            self.kind,
            Kind::Tcp | Kind::Udp | Kind::Sctp | Kind::EchoRequest | Kind::EchoReply
        )
    }

    /// Whether the packet belongs to a TCP connection or an SCTP association. Both ends of these
    /// keep state, so the conversation cannot move to another backend or another source address.
    #[inline(always)]
    pub fn is_stateful(&self) -> bool {
        matches!(self.kind, Kind::Tcp | Kind::Sctp)
    }

    /// Whether the packet came out of the VXLAN device or of the splitter. `false` for packets from
    /// the tunnel that bypass these, because [`crate::tunnel::unwrap`] has removed their tunnel
    /// headers.
    #[inline(always)]
    pub fn came_by_tunnel(&self) -> bool {
        self.skb.ifindex() == self.config.vxlan_ifindex || self.came_by_splitter()
    }

    /// Whether the packet came through the encrypted tunnel and then through the splitter.
    #[inline(always)]
    pub fn came_by_splitter(&self) -> bool {
        self.skb.ifindex() == self.config.splitter_ifindex
    }

    /// Whether the packet is TCP, UDP or SCTP. `false` for a later fragment whose ports are
    /// unknown.
    #[inline(always)]
    pub fn has_ports(&self) -> bool {
        matches!(self.kind, Kind::Tcp | Kind::Udp | Kind::Sctp)
    }

    /// Whether the packet may be the first one of a conversation between two ports: any UDP
    /// datagram, a TCP SYN without ACK, or an SCTP INIT.
    #[inline(always)]
    pub fn may_open(&self) -> bool {
        self.kind == Kind::Udp || self.opens()
    }

    /// Whether the packet is an unfragmented UDP datagram to the DNS port, or to [`dns::LED_PORT`],
    /// to which the socket hooks redirect queries. The payload is not checked.
    #[inline(always)]
    pub fn asks_dns(&self) -> bool {
        let port = self.destination_port;
        let is_port = port == dns::PORT || port == dns::LED_PORT;
        is_port && self.kind == Kind::Udp && self.ip.part == Part::Whole
    }

    /// Writes the key of the packet's flow in the network `vni` to `key`. The fields are written
    /// one by one, because this takes half as many instructions as writing the whole key at once.
    #[inline(always)]
    pub fn note_key(&mut self, key: &mut FlowKey, vni: Vni) {
        self.vni = vni;
        key.vni = vni;
        key.source = self.ip.source;
        key.destination = self.ip.destination;
        key.source_port = self.source_port;
        key.destination_port = self.destination_port;
        key.protocol = self.ip.protocol;
        key.reserved = 0;
        key.branch = Be16::ZERO;
    }

    /// Swaps the link-layer addresses, and returns the tc verdict that sends the packet back by the
    /// device by which it arrived.
    #[inline(always)]
    pub fn reflect(&self) -> Result<i32, DropReason> {
        if self.is_of_task() {
            return reflect_to_task(self.skb);
        }
        reflect_to_device(self.skb)
    }
}

/// Like [`reflect_to_task`] for any other device.
#[inline(always)]
pub fn reflect_to_device(skb: Skb) -> Result<i32, DropReason> {
    swap_addresses(skb)?;
    Ok(skb.to_device(skb.ifindex()))
}

/// Swaps the link-layer addresses, and returns the tc verdict that sends the frame back to the task
/// that has sent it.
#[inline(always)]
pub fn reflect_to_task(skb: Skb) -> Result<i32, DropReason> {
    swap_addresses(skb)?;
    skb.to_peer(skb.ifindex())
}

#[inline(always)]
fn swap_addresses(skb: Skb) -> Result<(), DropReason> {
    let frame: EthernetHeader = skb.load(0)?;
    let swapped = EthernetHeader {
        destination: frame.source,
        source: frame.destination,
        ..frame
    };
    skb.store(0, &swapped)
}
