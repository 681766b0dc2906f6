//! Devices of the kernel's WireGuard module (`include/uapi/linux/wireguard.h`).

use std::collections::BTreeSet;
use std::io;

use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use rtnetlink::LinkWireguard;

use super::protocol::{Identity, KEEPALIVE, Peer, Peers};
use crate::error::Error;
use crate::netlink::{self, Netlink};

/// Peers in one message. A list in a message has at most 64 KiB, and a peer takes about 120 bytes.
const PEERS_AT_ONCE: usize = 200;

/// Makes a device, which is down. Returns `false` if the kernel has no WireGuard.
pub(super) async fn add(netlink: &Netlink, name: &str, identity: &Identity) -> Result<bool, Error> {
    match netlink.add(name, LinkWireguard::new(name).build()).await {
        Err(Error::Netlink {
            source: rtnetlink::Error::NetlinkError(refusal),
            ..
        }) if refusal.raw_code() == -libc::EOPNOTSUPP => return Ok(false),
        added => added?,
    }
    let settings = vec![
        WireguardAttribute::PrivateKey(identity.key.expose()),
        WireguardAttribute::ListenPort(identity.port),
    ];
    let set = ask(WireguardCmd::SetDevice, name, settings);
    set.map_err(Error::io(format!("give device {name} its key")))?;
    Ok(true)
}

/// Gives a device exactly the peers `wanted`. Those that it has, and that are in `given` too, are
/// not touched: the module may have learned a better endpoint from their packets.
pub(super) fn set_peers(name: &str, given: &Peers, wanted: &Peers) -> Result<(), Error> {
    let failed = || Error::io(format!("change the peers of device {name}"));
    let present = peers_of(name).map_err(failed())?;
    let kept: BTreeSet<_> = wanted.iter().map(|peer| peer.key.0).collect();
    let removed = present.difference(&kept).map(|key| {
        WireguardPeer(vec![
            WireguardPeerAttribute::PublicKey(*key),
            WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe),
        ])
    });
    let is_due = |peer: &&Peer| !(given.contains(peer) && present.contains(&peer.key.0));
    let changes: Vec<_> = removed
        .chain(wanted.iter().filter(is_due).map(encode))
        .collect();
    for peers in changes.chunks(PEERS_AT_ONCE) {
        let peers = vec![WireguardAttribute::Peers(peers.to_vec())];
        ask(WireguardCmd::SetDevice, name, peers).map_err(failed())?;
    }
    Ok(())
}

/// The address is added and replaces no other, because replacing loses packets for a moment.
fn encode(peer: &Peer) -> WireguardPeer {
    let address = peer.address.map(|address| {
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(WireguardAddressFamily::Ipv4),
            WireguardAllowedIpAttr::IpAddr(address.into()),
            WireguardAllowedIpAttr::Cidr(32),
        ])
    });
    let keepalive = if peer.is_greeted { KEEPALIVE } else { 0 };
    let mut attributes = vec![
        WireguardPeerAttribute::PublicKey(peer.key.0),
        WireguardPeerAttribute::PersistentKeepalive(keepalive),
    ];
    attributes.extend(address.map(|address| WireguardPeerAttribute::AllowedIps(vec![address])));
    attributes.extend(peer.endpoint.map(WireguardPeerAttribute::Endpoint));
    WireguardPeer(attributes)
}

/// The keys of the peers that a device has.
fn peers_of(name: &str) -> io::Result<BTreeSet<[u8; 32]>> {
    let mut keys = BTreeSet::new();
    let answers = ask(WireguardCmd::GetDevice, name, Vec::new())?;
    for attribute in answers.into_iter().flat_map(|answer| answer.attributes) {
        let WireguardAttribute::Peers(peers) = attribute else {
            continue;
        };
        for attribute in peers.into_iter().flat_map(|peer| peer.0) {
            if let WireguardPeerAttribute::PublicKey(key) = attribute {
                keys.insert(key);
            }
        }
    }
    Ok(keys)
}

fn ask(
    cmd: WireguardCmd,
    name: &str,
    mut attributes: Vec<WireguardAttribute>,
) -> io::Result<Vec<WireguardMessage>> {
    attributes.insert(0, WireguardAttribute::IfName(name.to_owned()));
    let is_list = cmd == WireguardCmd::GetDevice;
    netlink::ask_family(WireguardMessage { cmd, attributes }, is_list)
}
