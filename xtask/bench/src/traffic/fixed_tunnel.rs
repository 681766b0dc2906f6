//! Turns an end of a WireGuard tunnel into the least that a host with one container needs.
//!
//! The end gets a Docker Engine's `nat` chains, and a veth pair to another namespace, which stands
//! for the container. The programs of ebpf/programs/examples/fixed_tunnel.rs add and remove the
//! tunnel headers. So the baseline has the costs of an encrypted network that do not depend on
//! orchd's programs.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use orch_lab::lab::host::cmd_in;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self};
use xtask_base::ebpf;

/// The host's end of the veth pair.
const VETH: &str = "container";
/// The programs expect that the numbers of [`VETH`] and of the WireGuard device differ in this bit.
const OTHER_DEVICE: u32 = 1 << 14;
/// Bytes of the tunnel headers.
const HEADERS: u16 = 50;

/// Chains like those that a Docker Engine makes for its own bridge. No rule matches the tunnel's
/// packets, but the kernel tracks every connection because of them.
const ENGINES_NAT: &str = "table ip nat {
    chain DOCKER { }
    chain PREROUTING { type nat hook prerouting priority dstnat; fib daddr type local jump DOCKER; }
    chain OUTPUT { type nat hook output priority -100; fib daddr type local jump DOCKER; }
    chain POSTROUTING { type nat hook postrouting priority 100; ip saddr 172.17.0.0/16 masquerade; }
}";

/// A namespace with a WireGuard device, and the container that sends through this device.
#[derive(Debug)]
pub struct Host<'a> {
    /// Name of the namespace with the WireGuard device.
    pub namespace: &'a str,
    /// Name of the WireGuard device.
    pub device: &'a str,
    /// Size in bytes of the largest packet that the device takes.
    pub mtu: u16,
    /// Name of the container's namespace, which does not exist yet.
    pub container: &'a str,
    /// The container's IP address, which the other end must allow for this end's key.
    pub address: &'a str,
}

/// Builds the programs, and returns the path of their object file.
pub fn build() -> Result<PathBuf> {
    ebpf::example("fixed_tunnel")
}

impl Host<'_> {
    /// Makes the container and the chains, and attaches the programs of the file `object`.
    pub fn set_up(&self, object: &Path) -> Result<()> {
        self.add_container()?;
        for (device, section) in [(VETH, "tc/wrap"), (self.device, "tc/unwrap")] {
            let tc = |words: String| cmd_in(self.namespace, "tc").words(&words);
            tc(format!("qdisc add dev {device} clsact")).ok()?;
            let filter = tc(format!("filter add dev {device} ingress bpf da obj"));
            filter.arg(object).args(["sec", section]).ok()?;
        }
        let chains = cmd_in(self.namespace, "nft").arg(ENGINES_NAT);
        chains.ok().map(drop)
    }

    fn add_container(&self) -> Result<()> {
        let ip = |namespace, words: String| cmd_in(namespace, "ip").words(&words).ok();
        let shown = ip(self.namespace, format!("link show {}", self.device))?;
        let number = shown.split(':').next().and_then(|text| text.parse().ok());
        let number: u32 = number.with_context(|| format!("`ip link show` printed {shown:?}"))?;
        links::create_namespace(self.container)?;
        let (index, inside) = (number ^ OTHER_DEVICE, lab::netns(self.container));
        let pair = format!("link add {VETH} index {index} up type veth peer eth0 netns {inside}");
        ip(self.namespace, pair)?;
        let address = format!("address add {}/24 dev eth0", self.address);
        ip(self.container, address)?;
        // The programs do not answer ARP.
        let mtu = self.mtu - HEADERS;
        ip(
            self.container,
            format!("link set eth0 mtu {mtu} arp off up"),
        )
        .map(drop)
    }
}
