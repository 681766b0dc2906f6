//! Sends packets away: to other hosts, to network devices, to the host's network stack, and into
//! containers. Also adds and removes tunnel headers, and looks up routes.

use aya_ebpf::bindings::bpf_adj_room_mode::BPF_ADJ_ROOM_MAC;
use aya_ebpf::bindings::{
    BPF_CSUM_LEVEL_DEC, BPF_F_ADJ_ROOM_DECAP_L3_IPV6, BPF_F_ADJ_ROOM_ENCAP_L2_ETH,
    BPF_F_ADJ_ROOM_ENCAP_L3_IPV4, BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO,
    BPF_F_ADJ_ROOM_NO_CSUM_RESET, BPF_F_DONT_FRAGMENT, BPF_F_INGRESS, BPF_F_TUNINFO_IPV6,
    BPF_F_ZERO_CSUM_TX, BPF_FIB_LKUP_RET_NO_NEIGH, BPF_FIB_LKUP_RET_SUCCESS,
    BPF_FIB_LOOKUP_SKIP_NEIGH, bpf_fib_lookup as FibLookup, bpf_redir_neigh, bpf_tunnel_key,
};
use aya_ebpf::helpers::generated::{
    bpf_check_mtu, bpf_clone_redirect, bpf_csum_level, bpf_fib_lookup, bpf_get_hash_recalc,
    bpf_redirect, bpf_redirect_neigh, bpf_redirect_peer, bpf_skb_adjust_room, bpf_skb_change_type,
    bpf_skb_get_tunnel_key, bpf_skb_get_tunnel_opt, bpf_skb_set_tunnel_key, bpf_skb_set_tunnel_opt,
};
use orch_ebpf_common::headers::EthernetHeader;
use orch_ebpf_common::{Address, Be16, Be32, DropReason, Vni};

use super::{Skb, rewritten};

/// Address family of IPv4.
pub const AF_INET: u8 = 2;
/// The hop limit that new tunnel packets begin with.
pub const TUNNEL_TTL: u8 = 64;
const PACKET_HOST: u32 = 0;

impl Skb {
    /// Makes room for `bytes` of tunnel headers after the frame's Ethernet header. The tunnel uses
    /// IPv4, and the last of its headers is the inner Ethernet header. `false` if the kernel
    /// refuses. The packet is then unchanged.
    #[inline(always)]
    pub fn make_room_for_tunnel(self, bytes: usize) -> bool {
        /// The flag that gives `bpf_skb_adjust_room` the length of the Ethernet header inside the
        /// tunnel packet. The length is in the highest byte (`BPF_F_ADJ_ROOM_ENCAP_L2`).
        const CARRIED: u64 = (EthernetHeader::LEN as u64) << 56;
        let flags = BPF_F_ADJ_ROOM_FIXED_GSO
            | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4
            | BPF_F_ADJ_ROOM_ENCAP_L4_UDP
            | BPF_F_ADJ_ROOM_ENCAP_L2_ETH;
        let flags = u64::from(flags) | CARRIED;
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { bpf_skb_adjust_room(self.0, bytes as i32, BPF_ADJ_ROOM_MAC, flags) == 0 }
    }

    /// Removes `bytes` of tunnel headers after the frame's Ethernet header. The tunnel uses IPv4.
    /// `is_v4` says whether the inner packet is IPv4 too. `false` if the kernel refuses. The packet
    /// is then unchanged.
    #[inline(always)]
    pub fn take_off_tunnel(self, bytes: usize, is_v4: bool) -> bool {
        let family = if is_v4 {
            0
        } else {
            BPF_F_ADJ_ROOM_DECAP_L3_IPV6
        };
        let flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET | family;
        let flags = u64::from(flags);
        let difference = -(bytes as i32);
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        if unsafe { bpf_skb_adjust_room(self.0, difference, BPF_ADJ_ROOM_MAC, flags) } != 0 {
            return false;
        }
        // A network device may have verified several nested checksums, and the kernel keeps their
        // number. The tunnel's checksum is gone now, so that number is lowered by one.
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { bpf_csum_level(self.0, BPF_CSUM_LEVEL_DEC.into()) };
        true
    }

    /// The kernel's hash of the packet's flow: a hash of the addresses and ports, or a random
    /// number that the sending socket on this machine has chosen. It is normally the same for all
    /// packets of a flow, but a TCP socket may choose a new number after a timeout.
    #[inline(always)]
    pub fn flow_hash(self) -> u32 {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        unsafe { bpf_get_hash_recalc(self.0) as u32 }
    }

    /// Returns the tc verdict that sends the packet through the VXLAN device `device`, from the
    /// address `local` to the host `remote`. Notes these addresses and `vni` on the packet for that
    /// device. The tunnel packet may be fragmented on its way only if `may_be_cut` is set.
    #[inline(always)]
    pub fn to_tunnel(
        self,
        device: u32,
        vni: Vni,
        (local, remote): (&Address, &Address),
        may_be_cut: bool,
    ) -> Result<i32, DropReason> {
        // SAFETY: `bpf_tunnel_key` consists of integers, so all zeros is a valid value.
        let mut key: bpf_tunnel_key = unsafe { core::mem::zeroed() };
        key.tunnel_id = vni.get();
        key.tunnel_ttl = TUNNEL_TTL;
        let flags = if remote.is_v4() {
            key.__bindgen_anon_1.remote_ipv4 = remote.v4().get();
            key.__bindgen_anon_3.local_ipv4 = local.v4().get();
            BPF_F_ZERO_CSUM_TX
        } else {
            key.__bindgen_anon_1.remote_ipv6 = remote.words().map(Be32::raw);
            key.__bindgen_anon_3.local_ipv6 = local.words().map(Be32::raw);
            // If the tunnel uses IPv6, the kernel fills in the UDP checksum, because receivers need
            // not accept a checksum of zero there (RFC 6935).
            BPF_F_TUNINFO_IPV6
        };
        let whole = if may_be_cut { 0 } else { BPF_F_DONT_FRAGMENT };
        let flags = u64::from(flags | whole);
        let size = size_of::<bpf_tunnel_key>() as u32;
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `key` has `size` bytes.
        rewritten(unsafe { bpf_skb_set_tunnel_key(self.0, &raw mut key, size, flags) })?;
        Ok(self.to_device(device))
    }

    /// For a packet that came out of the VXLAN device: the number of its network, and the address
    /// of the host that sent it. `over_v4` says whether the tunnel uses IPv4. `None` for other
    /// packets, and for packets of a tunnel of the other IP family.
    #[inline(always)]
    pub fn tunnel_source(self, over_v4: bool) -> Option<(Vni, Address)> {
        // SAFETY: `bpf_tunnel_key` consists of integers, so all zeros is a valid value.
        let mut key: bpf_tunnel_key = unsafe { core::mem::zeroed() };
        let size = size_of::<bpf_tunnel_key>() as u32;
        let flags = if over_v4 { 0 } else { BPF_F_TUNINFO_IPV6 };
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `key` has `size` bytes.
        // The helper fails unless the tunnel has the IP family that `flags` names. So the field of
        // the union that is read is the one that the helper has written.
        unsafe {
            if bpf_skb_get_tunnel_key(self.0, &raw mut key, size, flags.into()) != 0 {
                return None;
            }
            let remote = if over_v4 {
                Address::from_v4(Be32::new(key.__bindgen_anon_1.remote_ipv4))
            } else {
                Address::from_words(key.__bindgen_anon_1.remote_ipv6.map(Be32::from_raw))
            };
            Some((Vni::new(key.tunnel_id), remote))
        }
    }

    /// Puts a published port into the tunnel header of a packet, for the host that will receive it.
    /// The port takes the place of VXLAN's group policy (draft-smith-vxlan-group-policy), which the
    /// tunnel does not use otherwise. So the header does not get longer.
    ///
    /// This must be called after [`Self::to_tunnel`], even if there is no port to send. Otherwise,
    /// the kernel would send random bytes from its stack in this place (`vxlan_xmit_one` in Linux
    /// 6.18).
    #[inline(always)]
    pub fn name_published_port(self, port: Be16) -> Result<(), DropReason> {
        let mut policy = u32::from(port.get());
        let (from, size) = ((&raw mut policy).cast(), size_of::<u32>() as u32);
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `from` points to `size`
        // bytes. The kernel reads them as a `vxlan_metadata`, which consists of one `u32`.
        rewritten(unsafe { bpf_skb_set_tunnel_opt(self.0, from, size) })
    }

    /// The published port that the sending host put into the tunnel header of this packet, or 0 if
    /// there is none.
    #[inline(always)]
    pub fn published_port(self) -> Be16 {
        let mut policy = 0_u32;
        let (to, size) = ((&raw mut policy).cast(), size_of::<u32>() as u32);
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `to` has room for the
        // `size` bytes that the helper writes at most.
        if unsafe { bpf_skb_get_tunnel_opt(self.0, to, size) } <= 0 {
            return Be16::ZERO;
        }
        Be16::new(policy as u16)
    }

    /// Looks up a route in the host's routing table, and writes it to `lookup`. Returns one of the
    /// kernel's codes `BPF_FIB_LKUP_RET_*`, of which 0 means success, or a negative number if the
    /// kernel rejects the arguments.
    #[inline(always)]
    pub fn look_up_route(self, lookup: &mut FibLookup, flags: u32) -> i64 {
        const FOUND: i64 = BPF_FIB_LKUP_RET_SUCCESS as i64;
        const FOUND_WITHOUT_NEIGHBOUR: i64 = BPF_FIB_LKUP_RET_NO_NEIGH as i64;
        let found = self.ask_routes(lookup, BPF_FIB_LOOKUP_SKIP_NEIGH | flags);
        if found >= 0 || flags != 0 {
            return found;
        }
        // Linux 6.2, and 6.1 before 6.1.57, do not know the flag `BPF_FIB_LOOKUP_SKIP_NEIGH`. They
        // reject the look-up before they change anything. So it is repeated without the flag, if
        // the caller has passed no flags of its own. The kernel then also looks for the link-layer
        // address of the next hop. It does no harm if the kernel finds none, because it has written
        // the route to `lookup` by then.
        match self.ask_routes(lookup, 0) {
            FOUND_WITHOUT_NEIGHBOUR => FOUND,
            other => other,
        }
    }

    #[inline(always)]
    fn ask_routes(self, lookup: &mut FibLookup, flags: u32) -> i64 {
        let size = size_of::<FibLookup>() as i32;
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `lookup` has `size`
        // bytes.
        unsafe { bpf_fib_lookup(self.0.cast(), lookup, size, flags) }
    }

    /// The size of the largest IP packet that a device can send. `None` if there is no such device.
    #[inline(always)]
    pub fn mtu_of(self, ifindex: u32) -> Option<u32> {
        // The helper reads this variable and then overwrites it with the device's MTU. On input, 0
        // stands for the length of the packet.
        let mut mtu = 0;
        // SAFETY: `self.0` is the kernel's valid pointer to the packet, and `mtu` has room for the
        // one `u32` that the helper writes.
        unsafe { bpf_check_mtu(self.0.cast(), ifindex, &raw mut mtu, 0, 0) };
        (mtu != 0).then_some(mtu)
    }

    /// Returns the tc verdict that sends the frame out of the device `ifindex`, without any change
    /// to its link-layer addresses.
    #[inline(always)]
    pub fn to_device(self, ifindex: u32) -> i32 {
        // SAFETY: the helper takes no pointer, only integers.
        unsafe { bpf_redirect(ifindex, 0) as i32 }
    }

    /// Returns the tc verdict that sends the packet out of the device `ifindex`, to the next hop
    /// that the routing table names for its destination. The kernel fills in the link-layer
    /// addresses.
    #[inline(always)]
    pub fn to_next_hop(self, ifindex: u32) -> i32 {
        // SAFETY: the helper's only pointer argument may be null if its length is 0, as it is here.
        unsafe { bpf_redirect_neigh(ifindex, core::ptr::null_mut(), 0, 0) as i32 }
    }

    /// Returns the tc verdict that hands the packet to the host's network stack, as if the device
    /// `ifindex` had received it.
    #[inline(always)]
    pub fn to_stack(self, ifindex: u32) -> i32 {
        // SAFETY: the helper takes no pointer, only integers.
        unsafe { bpf_redirect(ifindex, u64::from(BPF_F_INGRESS)) as i32 }
    }

    /// Hands a copy of the packet to the host's network stack at once, as if the device `ifindex`
    /// had received it. If the program then sends the packet itself with [`Self::to_stack`], the
    /// copy arrives first.
    #[inline(always)]
    pub fn copy_to_stack(self, ifindex: u32) -> Result<(), DropReason> {
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        rewritten(unsafe { bpf_clone_redirect(self.0, ifindex, u64::from(BPF_F_INGRESS)) })
    }

    /// Returns the tc verdict that sends the packet into a container. `ifindex` is the host's end
    /// of the container's veth. The packet skips that end, which drops all packets until the kernel
    /// has noticed that the container's end is up.
    #[inline(always)]
    pub fn to_peer(self, ifindex: u32) -> Result<i32, DropReason> {
        // Before Linux 6.15, the packet keeps the type that it got on arrival. If it was not
        // addressed to the device by which it arrived, the container's stack would ignore it. So
        // the type is set to "for this host".
        // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
        if unsafe { (*self.0).pkt_type } != PACKET_HOST {
            // SAFETY: `self.0` is the kernel's pointer to the packet, valid until the program ends.
            rewritten(unsafe { bpf_skb_change_type(self.0, PACKET_HOST) })?;
        }
        // SAFETY: the helper takes no pointer, only integers.
        Ok(unsafe { bpf_redirect_peer(ifindex, 0) as i32 })
    }
}

/// Returns the tc verdict that sends the current packet out of the device `ifindex`, to the next
/// hop with the IPv4 address `next_hop`. The kernel fills in the link-layer addresses.
#[inline(always)]
pub fn to_neighbour(ifindex: u32, next_hop: Be32) -> i32 {
    // SAFETY: `bpf_redir_neigh` consists of integers, so all zeros is a valid value.
    let mut to: bpf_redir_neigh = unsafe { core::mem::zeroed() };
    to.nh_family = AF_INET.into();
    to.__bindgen_anon_1.ipv4_nh = next_hop.raw();
    let size = size_of::<bpf_redir_neigh>() as i32;
    // SAFETY: the pointer leads to the local variable `to`, which has `size` bytes.
    unsafe { bpf_redirect_neigh(ifindex, &raw mut to, size, 0) as i32 }
}
