//! A VPN between the hosts and `client`. Its packets have no Ethernet headers and travel inside UDP
//! packets. The program socat carries them, as OpenVPN would. One socat runs on each host, and one
//! for each host on the switch. `client` reaches the VPN by a plain route through the switch.

use anyhow::Result;
use xtask_base::cmd::Cmd;

use crate::lab::environment::in_debian;
use crate::lab::host::{Host, cmd_in};
use crate::lab::layout::{
    CLIENT, CLIENT_NUMBER, SWITCH, SWITCH_NUMBER, address, client_address, netns, switch_address,
    vpn_address,
};

/// Name of the VPN's network interface on a host.
pub const DEVICE: &str = "tun0";
/// Largest packet in the VPN in bytes. The value is WireGuard's default MTU.
const MTU: u16 = 1420;
/// UDP port that the VPN uses on a host. On the switch, the port for each host is this number plus
/// the host's number.
const PORT: u16 = 7000;

/// Sets up the VPN on the switch, with one interface and one carrying process for each of the hosts
/// 1 to `nodes`. Gives `client` an address in the VPN and a route through the switch. The hosts'
/// own ends come from [`files`].
pub fn create(nodes: u8) -> Result<()> {
    let (switch, client) = (netns(SWITCH), netns(CLIENT));
    for number in 1..=nodes {
        let (device, host) = (format!("vpn-n{number}"), vpn_address(number));
        ip(&format!("-n {switch} tuntap add dev {device} mode tun"))?;
        ip(&format!("-n {switch} link set {device} mtu {MTU} up"))?;
        ip(&format!("-n {switch} route add {host}/32 dev {device}"))?;
        let (own, remote) = (PORT + u16::from(number), PORT);
        let carry = carry(own, &address(number), remote, &device);
        let script = format!("exec setsid {carry} </dev/null >/dev/null 2>&1 &");
        in_debian(SWITCH, "sh").args(["-c", &script]).ok()?;
    }
    let (own, gateway) = (vpn_address(CLIENT_NUMBER), switch_address());
    ip(&format!("-n {client} addr add {own}/32 dev lo"))?;
    let network = vpn_address(0);
    ip(&format!(
        "-n {client} route add {network}/24 via {gateway} src {own}"
    ))?;
    let through = client_address();
    ip(&format!("-n {switch} route add {own}/32 via {through}"))?;
    let forward = "echo 1 >/proc/sys/net/ipv4/ip_forward";
    cmd_in(SWITCH, "sh").args(["-c", forward]).ok().map(drop)
}

/// The files that connect a host to the VPN. They define the VPN's network interface for
/// systemd-networkd, and a service that carries the packets.
pub fn files(host: Host) -> [(&'static str, String); 3] {
    let number = host.number();
    let carry = carry(
        PORT,
        &address(SWITCH_NUMBER),
        PORT + u16::from(number),
        DEVICE,
    );
    [
        (
            "etc/systemd/network/20-vpn.netdev",
            format!("[NetDev]\nName={DEVICE}\nKind=tun\n"),
        ),
        (
            "etc/systemd/network/20-vpn.network",
            format!(
                "[Match]\nName={DEVICE}\n\n[Network]\nAddress={}/24\n\n\
                 [Link]\nMTUBytes={MTU}\nRequiredForOnline=no\n",
                vpn_address(number)
            ),
        ),
        (
            "etc/systemd/system/lab-vpn.service",
            format!(
                "[Unit]\nAfter=network-online.target\n\n[Service]\nExecStart={carry}\nRestart=always\n"
            ),
        ),
    ]
}

/// The command that carries packets between a tun interface and the other end of the VPN. `own` and
/// `remote` are the UDP ports of the two ends.
fn carry(own: u16, peer: &str, remote: u16, device: &str) -> String {
    format!("/usr/bin/socat UDP4-DATAGRAM:{peer}:{remote},bind=:{own} TUN,tun-name={device},iff-up")
}

fn ip(words: &str) -> Result<()> {
    Cmd::new("ip").words(words).ok().map(drop)
}
