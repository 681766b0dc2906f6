//! The settings of a host that the programs need.

use crate::address::{Address, MacAddress};
use crate::retry::Timers;

/// The only entry of `CONFIG`. All zero until the loader has written it.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Config {
    /// `SO_NETNS_COOKIE` of the host's network namespace. The socket hooks run for every process of
    /// the kernel, but act only on sockets of this namespace.
    pub netns_cookie: u64,
    /// The Unix time at which `CLOCK_MONOTONIC` was zero, in seconds.
    pub boot_time: u64,
    /// The host's underlay address, of either family. Other hosts send their tunnel packets to it.
    /// Behind NAT, no interface has it: see [`Self::local`].
    pub node: Address,
    /// The host's IPv4 address with which tasks reach published ports and the outside; the route to
    /// the outside may have another one. Unspecified if the host has none. If [`Self::node`] is an
    /// IPv4 address, this is the same one, or the one to which NAT translates it.
    pub outside_v4: Address,
    /// The host's IPv6 address with which tasks reach published ports and the outside; the route to
    /// the outside may have another one. Unspecified if the host has none.
    pub outside_v6: Address,
    /// The VXLAN device. It takes network and host from the metadata of each packet.
    pub vxlan_ifindex: u32,
    /// The host's end of the host link (`orch0`). Packets for the host's stack enter there.
    /// Forwarding must be enabled on it for both families, because route look-ups are made as if
    /// packets had arrived there.
    pub host_ifindex: u32,
    /// The device for tasks' traffic to the outside if the kernel refuses a route look-up, because
    /// forwarding is disabled.
    pub uplink_ifindex: u32,
    /// Largest IP packet of a task, in bytes, that fits the tunnel without outer fragments.
    pub overlay_mtu: u32,
    /// Largest IP packet of a task, in bytes, that fits the encrypted tunnel without outer
    /// fragments.
    pub encrypted_mtu: u32,
    /// One end of the splitter; 0 if there is none. The splitter is a veth pair without offloads:
    /// the kernel splits merged packets before they arrive at the other end. Packets on their way
    /// into the encrypted tunnel are sent by this end.
    pub splitter_ifindex: u32,
    /// The other end of the splitter. Packets that came out of the encrypted tunnel are sent by it.
    pub splitter_peer_ifindex: u32,
    /// A combination of the constants below.
    pub flags: u32,
    /// Link-layer address of `orch0`.
    pub host_mac: MacAddress,
    /// UDP port of the tunnel.
    pub tunnel_port: u16,
    /// The first port of the host's ephemeral range: sockets that ask for no port get one of these.
    pub ephemeral_first: u16,
    /// The last port of the host's ephemeral range.
    pub ephemeral_last: u16,
    /// UDP port of the main WireGuard device; 0 if there is none.
    pub encryption_port: u16,
    /// The timers of TCP connections inside the cluster.
    pub timers: Timers,
    /// Zero.
    pub reserved: u16,
}

impl Config {
    /// A reader is attached to the ring of flow events.
    pub const EVENTS: u32 = 1;
    /// The kernel can remove IPv4 tunnel headers from IPv6 packets (since Linux 6.3).
    pub const CHANGES_FAMILY: u32 = 2;
    /// Flag: encrypted networks may exist. Without it, the programs treat every network as plain,
    /// and save the look-up.
    pub const ENCRYPTS: u32 = 4;
    /// Flag: a network policy exists. Without it, the programs check nothing.
    pub const POLICY: u32 = 8;
    /// Flag: one-to-one NAT translates [`Self::node`] to [`Self::outside_v4`].
    pub const BEHIND_NAT: u32 = 16;

    /// The first port that processes without privileges may use.
    const UNPRIVILEGED: u16 = 1024;
    /// If both parts of the port range beside the ephemeral ports are smaller than this, tasks use
    /// ephemeral ports too.
    const ENOUGH_PORTS: u16 = 4096;

    /// Whether a port is in the ephemeral range.
    #[inline(always)]
    pub const fn is_ephemeral(&self, port: u16) -> bool {
        self.ephemeral_first <= port && port <= self.ephemeral_last
    }

    /// Whether a port of the host is a usual source port for tasks' conversations with the outside:
    /// it is not ephemeral, or there are too few ports beside the ephemeral ones.
    #[inline(always)]
    pub const fn may_stand_for_task(&self, port: u16) -> bool {
        !self.is_ephemeral(port) || self.shares_ports()
    }

    #[inline(always)]
    const fn shares_ports(&self) -> bool {
        self.ports_below() < Self::ENOUGH_PORTS && self.ports_above() < Self::ENOUGH_PORTS
    }

    #[inline(always)]
    const fn ports_below(&self) -> u16 {
        self.ephemeral_first.saturating_sub(Self::UNPRIVILEGED)
    }

    #[inline(always)]
    const fn ports_above(&self) -> u16 {
        u16::MAX - self.ephemeral_last
    }

    /// Chooses the source port for a task's conversation with the outside, by a random number.
    ///
    /// The port is outside the ephemeral range, if there are enough others. Otherwise it is one
    /// that the host's sockets get last: Linux gives connecting TCP sockets every second port of
    /// the range, beginning with the first, as long as one of these is free towards the same remote
    /// port (`__inet_hash_connect`).
    #[inline(always)]
    pub const fn port_for_task(&self, random: u32) -> u16 {
        let (below, above) = (self.ports_below(), self.ports_above());
        let (first, count, step) = if self.shares_ports() {
            let count = (self.ephemeral_last - self.ephemeral_first) / 2;
            (self.ephemeral_first + 1, count, 2)
        } else if below > above {
            (Self::UNPRIVILEGED, below, 1)
        } else {
            (self.ephemeral_last + 1, above, 1)
        };
        let nth = (random as u64 * count as u64) >> u32::BITS;
        first + nth as u16 * step
    }

    /// Chooses any port that needs no privilege, by a random number. Used if the ports of
    /// [`Self::port_for_task`] are taken.
    #[inline(always)]
    pub const fn any_port(random: u32) -> u16 {
        const COUNT: u64 = u16::MAX as u64 + 1 - Config::UNPRIVILEGED as u64;
        Self::UNPRIVILEGED + ((random as u64 * COUNT) >> u32::BITS) as u16
    }

    /// [`Self::node`] as it appears in the packets on this host's uplink.
    #[inline(always)]
    pub fn local(&self) -> &Address {
        if self.is_behind_nat() {
            &self.outside_v4
        } else {
            &self.node
        }
    }

    /// Whether one-to-one NAT translates [`Self::node`] to another address.
    #[inline(always)]
    pub const fn is_behind_nat(&self) -> bool {
        self.flags & Self::BEHIND_NAT != 0
    }

    /// Translates a destination on this host as its NAT would. Not every NAT does that for packets
    /// from inside.
    #[inline(always)]
    pub fn translate<'a>(&'a self, destination: &'a Address) -> &'a Address {
        if self.is_behind_nat() && destination.is(&self.node) {
            &self.outside_v4
        } else {
            destination
        }
    }

    /// [`Self::outside_v4`] or [`Self::outside_v6`], for the given family.
    #[inline(always)]
    pub const fn outside(&self, is_v4: bool) -> Address {
        if is_v4 {
            self.outside_v4
        } else {
            self.outside_v6
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(ephemeral_first: u16, ephemeral_last: u16) -> Config {
        Config {
            ephemeral_first,
            ephemeral_last,
            ..Config::default()
        }
    }

    /// The lowest and the highest port that `port_for_task` returns, and the number of different
    /// ports that it returns.
    fn ports(config: &Config) -> (u16, u16, usize) {
        let mut seen = [false; 1 << 16];
        for random in 0..1 << 16 {
            let port = config.port_for_task(random << 16);
            assert!(config.may_stand_for_task(port), "{port}");
            seen[port as usize] = true;
        }
        let at = |port: Option<usize>| port.unwrap() as u16;
        (
            at(seen.iter().position(|seen| *seen)),
            at(seen.iter().rposition(|seen| *seen)),
            seen.iter().filter(|seen| **seen).count(),
        )
    }

    #[test]
    fn port_for_task_returns_no_ephemeral_port_if_there_are_enough_others() {
        for (range, expected) in [
            ((32768, 60999), (1024, 32767, 31744)),
            ((10000, 20000), (20001, 65535, 45535)),
            ((1024, 50000), (50001, 65535, 15535)),
            ((16384, 65535), (1024, 16383, 15360)),
        ] {
            let config = config(range.0, range.1);
            assert_eq!(ports(&config), expected, "{range:?}");
            assert!(!config.may_stand_for_task(range.0) && !config.may_stand_for_task(range.1));
        }
    }

    #[test]
    fn fallback_for_a_translated_source_port_is_between_1024_and_65535() {
        let ports = (0..1 << 16).map(|random| Config::any_port(random << 16 | 0xffff));
        let (mut least, mut most) = (u16::MAX, 0);
        for port in ports {
            (least, most) = (least.min(port), most.max(port));
        }
        assert_eq!((least, most), (1024, u16::MAX));
    }

    #[test]
    fn port_for_task_returns_odd_ports_if_the_ephemeral_range_is_1024_to_65535() {
        let config = config(1024, 65535);
        assert_eq!(ports(&config), (1025, 65533, 32255));
        assert!((0..1000).all(|random| config.port_for_task(random << 20) % 2 == 1));
    }
}
