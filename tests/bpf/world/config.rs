//! Settings that describe the host to the BPF programs: its addresses and devices, its ports, and
//! its limits on packet sizes.

use std::fs;
use std::net::IpAddr;
use std::process::Command;

use nix::net::if_::if_nametoindex;
use orch_ebpf_common::{Config, MacAddress, Timers};

use super::*;

impl World {
    pub(super) fn configure(&mut self) {
        self.set_config(Config {
            netns_cookie: 1,
            boot_time: 0,
            node: NODE.into(),
            outside_v4: NODE.into(),
            outside_v6: NODE_V6.into(),
            vxlan_ifindex: 1001,
            // The loopback device stands in for `orch0`. Test runs do not carry out redirects, so
            // no packet is sent there. But route lookups need a device that exists.
            host_ifindex: LOOPBACK,
            uplink_ifindex: LOOPBACK,
            overlay_mtu: 1450,
            encrypted_mtu: 1390,
            splitter_ifindex: 0,
            splitter_peer_ifindex: 0,
            encryption_port: 0,
            timers: Timers::default(),
            reserved: 0,
            host_mac: MacAddress(HOST_MAC),
            tunnel_port: 4789,
            ephemeral_first: *TASK_PORTS.end() + 1,
            ephemeral_last: 60999,
            flags: Config::CHANGES_FAMILY,
        });
    }

    /// Writes the programs' configuration into the BPF map `CONFIG`.
    fn set_config(&mut self, value: Config) {
        self.let_forget();
        let mut config = Array::try_from(self.ebpf.map_mut("CONFIG").unwrap()).unwrap();
        config.set(0, &value, 0).unwrap();
    }

    /// Gives this host a device and an address in the network of [`OTHER_NODE`], and enters the
    /// device in the map `TUNNELS`. The programs then add the tunnel's headers to packets for that
    /// host themselves, without the VXLAN device.
    pub fn reach_other_node(&mut self) {
        for words in [
            "link add out type veth peer name neighbour",
            "link set neighbour up",
            "address add 192.0.2.1/24 dev out",
            "link set out up",
        ] {
            let done = Command::new("ip").args(words.split(' ')).status();
            assert!(done.unwrap().success(), "ip {words}");
        }
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        let ifindex: u32 = if_nametoindex("out").unwrap();
        self.set("TUNNELS", Address::from(OTHER_NODE), ifindex);
    }

    /// Sets the flag in the map `LENT_PORTS`, as the programs do once they have given a task a port
    /// of the host's ephemeral range. They then also look up flows for packets to such ports.
    pub fn lend_ports(&mut self) {
        self.let_forget();
        let mut lent = Array::try_from(self.ebpf.map_mut("LENT_PORTS").unwrap()).unwrap();
        lent.set(0, &1u32, 0).unwrap();
    }

    /// Limits packets to the addresses in `range`/`prefix` to `size` bytes, like an MTU on one of
    /// the host's routes. With a `size` of 0, only the device limits the size.
    pub fn limit(&mut self, range: impl Into<IpAddr>, prefix: u8, size: u32) {
        let range = range.into();
        self.let_forget();
        let mut sizes = LpmTrie::try_from(self.ebpf.map_mut("PATH_SIZES").unwrap()).unwrap();
        let key = Key::new(
            Address::prefix_len(range.is_ipv4(), prefix),
            Address::from(range),
        );
        sizes.insert(&key, &size, 0).unwrap();
    }

    /// Resets the counts of refusals (ICMP errors and TCP resets) that each sender has got. The
    /// programs limit their rate, so a test that causes many would otherwise get no more.
    pub fn forget_refusals(&mut self) {
        let map = self.ebpf.map_mut("SENDERS").unwrap();
        let mut senders: HashMap<_, [u8; 20], [u8; 16]> = map.try_into().unwrap();
        let known: Vec<_> = senders.keys().map(Result::unwrap).collect();
        for sender in &known {
            senders.remove(sender).unwrap();
        }
    }

    /// Changes the programs' configuration.
    pub fn change_config(&mut self, change: impl FnOnce(&mut Config)) {
        let config = Array::try_from(self.ebpf.map_mut("CONFIG").unwrap()).unwrap();
        let mut value: Config = config.get(&0, 0).unwrap();
        change(&mut value);
        self.set_config(value);
    }
}

/// The key of the map entry that lets tunnel packets of another host arrive on the device of test
/// runs.
pub fn entrance(node: impl Into<Address>) -> EntranceKey {
    EntranceKey {
        node: node.into(),
        ifindex: LOOPBACK,
    }
}
