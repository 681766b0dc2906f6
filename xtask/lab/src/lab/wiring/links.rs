//! The network of the lab: namespaces that are connected to one bridge by veths.
//!
//! This module must not depend on the programs that run in the namespaces.

use anyhow::Result;
use xtask_base::cmd::Cmd;

use crate::lab::layout::{
    CLIENT, CLIENT_NUMBER, INTERNET, INTERNET_SERVER, PREFIX_LEN, PREFIX6_LEN, SWITCH,
    SWITCH_NUMBER, address, address6, internet_address, netns,
};

/// Name of a host's interface to the hosts' network.
pub const UPLINK: &str = "eth0";
/// Name of a host's interface towards the Internet, if the lab has a second uplink.
pub const SECOND_UPLINK: &str = "eth1";
pub(crate) const BRIDGE: &str = "br0";

/// Makes the switch and the machine `client`, for packets of up to `mtu` bytes.
pub fn create(mtu: u16) -> Result<()> {
    create_bridge(SWITCH, mtu)?;
    let switch = netns(SWITCH);
    add_addresses(&switch, BRIDGE, SWITCH_NUMBER)?;
    refuse_every_time(&switch)?;
    plug(CLIENT, CLIENT_NUMBER, mtu)
}

/// Makes a network namespace with a bridge that has no address yet.
fn create_bridge(name: &str, mtu: u16) -> Result<()> {
    create_namespace(name)?;
    let name = netns(name);
    ip(&format!(
        "-n {name} link add {BRIDGE} mtu {mtu} type bridge forward_delay 0 mcast_snooping 0"
    ))?;
    ip(&format!("-n {name} link set {BRIDGE} up"))
}

/// Makes a namespace that stands for the Internet: a switch for second uplinks, and one server. The
/// server can reach only the addresses that hosts have on their second uplinks.
pub fn create_internet(mtu: u16) -> Result<()> {
    create_bridge(INTERNET, mtu)?;
    let internet = netns(INTERNET);
    let gateway = internet_address(SWITCH_NUMBER);
    ip(&format!(
        "-n {internet} addr add {gateway}/{PREFIX_LEN} dev {BRIDGE}"
    ))?;
    ip(&format!(
        "-n {internet} addr add {INTERNET_SERVER}/32 dev lo"
    ))
}

/// Turns off the switch's limit for ICMP errors to one machine. With this limit, the kernel sends
/// "port unreachable" to a machine only once a second, after a burst of six. A DNS resolver that
/// asks for several names at once would then wait 5 s for each error that was not sent.
fn refuse_every_time(switch: &str) -> Result<()> {
    let limit = "echo 0 >/proc/sys/net/ipv4/icmp_ratelimit";
    let net = format!("--net=/run/netns/{switch}");
    Cmd::new("nsenter")
        .args([&net, "--", "sh", "-c", limit])
        .ok()
        .map(drop)
}

/// Turns off the port of the switch that leads to a host. The host's interface then has no carrier,
/// as if its cable had been pulled.
pub fn cut(name: &str) -> Result<()> {
    ip(&format!(
        "-n {} link set {} down",
        netns(SWITCH),
        port(name)
    ))
}

/// Turns on the port of the switch that leads to a host. The host's interface then has a carrier
/// again.
pub fn heal(name: &str) -> Result<()> {
    ip(&format!("-n {} link set {} up", netns(SWITCH), port(name)))
}

/// Makes a network namespace and connects it to the switch. The interface in the namespace is down
/// and has no address yet.
pub fn wire(name: &str, mtu: u16) -> Result<()> {
    create_namespace(name)?;
    connect(name, UPLINK, SWITCH, mtu)
}

/// Makes the interface `device` in the namespace `name`, and connects it to the bridge in the
/// namespace `switch`.
pub fn connect(name: &str, device: &str, switch: &str, mtu: u16) -> Result<()> {
    let (host, switch, port) = (netns(name), netns(switch), port(name));
    ip(&format!(
        "link add {device} mtu {mtu} netns {host} type veth peer name {port} mtu {mtu} \
         netns {switch}"
    ))?;
    ip(&format!("-n {switch} link set {port} master {BRIDGE} up"))
}

/// Gives a namespace its address on the second uplink, and a default route through this uplink.
pub fn use_second_uplink(name: &str, number: u8) -> Result<()> {
    let host = netns(name);
    let (own, gateway) = (internet_address(number), internet_address(SWITCH_NUMBER));
    ip(&format!(
        "-n {host} addr add {own}/{PREFIX_LEN} dev {SECOND_UPLINK}"
    ))?;
    ip(&format!("-n {host} link set {SECOND_UPLINK} up"))?;
    ip(&format!("-n {host} route replace default via {gateway}"))
}

/// Removes the namespace `name`, and its connections to the bridges in the namespaces `switches`.
pub fn unplug(name: &str, switches: &[&str]) -> Result<()> {
    for switch in switches {
        ip(&format!("-n {} link del {}", netns(switch), port(name)))?;
    }
    ip(&format!("netns delete {}", netns(name)))
}

/// Makes a network namespace and connects it to the switch. The namespace gets the IPv4 and IPv6
/// addresses of the machine `number`, and default routes to the switch.
pub fn plug(name: &str, number: u8, mtu: u16) -> Result<()> {
    wire(name, mtu)?;
    let host = netns(name);
    add_addresses(&host, UPLINK, number)?;
    ip(&format!("-n {host} link set {UPLINK} up"))?;
    for gateway in [address(SWITCH_NUMBER), address6(SWITCH_NUMBER)] {
        ip(&format!("-n {host} route add default via {gateway}"))?;
    }
    Ok(())
}

/// Changes the IPv4 address that the namespace `name` has on the hosts' network, as DHCP may do.
/// `from` and `to` are the last bytes of the old and the new address.
pub fn renumber(name: &str, from: u8, to: u8) -> Result<()> {
    let (host, old, new) = (netns(name), address(from), address(to));
    ip(&format!(
        "-n {host} addr del {old}/{PREFIX_LEN} dev {UPLINK}"
    ))?;
    ip(&format!(
        "-n {host} addr add {new}/{PREFIX_LEN} dev {UPLINK}"
    ))?;
    // The default route is added again, because the kernel has removed it together with the old
    // IPv4 address.
    let gateway = address(SWITCH_NUMBER);
    ip(&format!("-n {host} route add default via {gateway}"))
}

/// Gives an interface the IPv4 and IPv6 addresses of the hosts' network that end in `number`. The
/// IPv6 address is usable without delay, because `nodad` turns off the check whether another
/// machine has it.
fn add_addresses(namespace: &str, device: &str, number: u8) -> Result<()> {
    let (v4, v6) = (address(number), address6(number));
    let add = format!("-n {namespace} addr add");
    ip(&format!("{add} {v4}/{PREFIX_LEN} dev {device}"))?;
    ip(&format!("{add} {v6}/{PREFIX6_LEN} dev {device} nodad"))
}

/// Makes a network namespace that has only a loopback interface. It is removed together with the
/// lab.
pub fn create_namespace(name: &str) -> Result<()> {
    let name = netns(name);
    ip(&format!("netns add {name}"))?;
    ip(&format!("-n {name} link set lo up"))
}

/// Connects two network namespaces directly by a veth. Each end gets the address that is given with
/// its namespace.
pub fn join(ends: [(&str, &str); 2]) -> Result<()> {
    let [one, other] = ends.map(|(name, _)| netns(name));
    let [at_one, at_other] = [0, 1].map(|end: usize| format!("to-{}", ends[1 - end].0));
    ip(&format!(
        "link add {at_one} netns {one} type veth peer name {at_other} netns {other}"
    ))?;
    for ((name, address), device) in ends.into_iter().zip([at_one, at_other]) {
        let name = netns(name);
        ip(&format!(
            "-n {name} addr add {address}/{PREFIX_LEN} dev {device}"
        ))?;
        ip(&format!("-n {name} link set {device} up"))?;
    }
    Ok(())
}

pub(crate) fn port(name: &str) -> String {
    format!("to-{name}")
}

pub(crate) fn ip(words: &str) -> Result<()> {
    Cmd::new("ip").words(words).ok().map(drop)
}
