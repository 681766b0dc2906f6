//! Leads UDP sockets of the host's processes to a port that was published after they had connected.
//!
//! The programs for sockets translate an address when a socket connects to it. Log drivers, statsd
//! and collectd clients connect once, often before the service runs that they send to. So when a
//! port is published, the sockets that are connected to it on this host are connected again. The
//! same happens when it is not published any more: a process of the host may listen there now.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::thread;

use orch_core::networking::network::{DesiredNetwork, Protocol};
use orch_ebpf_common::Address;

use crate::sockets::socket_address;
use crate::system::kernel;

/// The UDP ports that are published on a host.
pub(crate) fn published(desired: &DesiredNetwork) -> BTreeSet<u16> {
    let udp = desired.published_ports();
    let udp = udp.filter(|(protocol, ..)| *protocol == Protocol::Udp);
    udp.map(|(_, port, _)| port).collect()
}

/// A change of the published UDP ports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Change {
    /// Those that were not published before.
    pub new: BTreeSet<u16>,
    /// All that are published now.
    pub published: BTreeSet<u16>,
    /// The host's own addresses, at which they answer.
    pub addresses: BTreeSet<IpAddr>,
}

impl Change {
    /// Whether a socket that is connected to this address must connect again.
    fn concerns(&self, peer: SocketAddr) -> bool {
        // The programs lead sockets there.
        if [Address::MESH, Address::MESH_V6].contains(&peer.ip().into()) {
            return !self.published.contains(&peer.port());
        }
        let is_here = peer.ip().is_loopback() || self.addresses.contains(&peer.ip());
        is_here && self.new.contains(&peer.port())
    }
}

/// Connects the sockets again that a change concerns. Takes a thread of its own, as it may have to
/// look through all processes.
pub(crate) fn lead(change: Change) {
    let work = move || match sockets(&change) {
        Ok(inodes) if inodes.is_empty() => {}
        Ok(inodes) => {
            let count = connect_again(&inodes);
            tracing::info!(
                count,
                "reconnected this host's UDP sockets because the published ports changed"
            );
        }
        Err(error) => tracing::warn!(%error, "cannot look for connected UDP sockets"),
    };
    let thread = thread::Builder::new().name("udp-sockets".to_owned());
    if let Err(error) = thread.spawn(work) {
        tracing::warn!(%error, "cannot start a thread for connected UDP sockets");
    }
}

/// The inodes of these sockets in the calling thread's network namespace.
fn sockets(change: &Change) -> io::Result<BTreeSet<u64>> {
    let mut found = BTreeSet::new();
    for table in ["udp", "udp6"] {
        let file = match File::open(Path::new("/proc/thread-self/net").join(table)) {
            // The kernel lacks IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines().skip(1) {
            found.extend(socket(&line?, change));
        }
    }
    Ok(found)
}

/// The inode of one line, if it is such a socket.
fn socket(line: &str, change: &Change) -> Option<u64> {
    /// `ESTABLISHED` of `include/net/tcp_states.h`.
    const CONNECTED: &str = "01";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let &[_, _, peer, CONNECTED, _, _, _, _, _, inode, ..] = fields.as_slice() else {
        return None;
    };
    let is_wanted = change.concerns(socket_address(peer)?);
    is_wanted.then(|| inode.parse().ok())?
}

/// Finds the processes that have the sockets, and returns how many could be connected again.
fn connect_again(inodes: &BTreeSet<u64>) -> usize {
    let mut left = inodes.clone();
    let mut count = 0;
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = process
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok());
        // A process that has ended meanwhile has no files.
        let files = pid.and_then(|_: u32| fs::read_dir(process.path().join("fd")).ok());
        for file in files.into_iter().flatten().flatten() {
            let inode = fs::read_link(file.path()).ok().as_deref().and_then(inode);
            let number = file.file_name().to_str().and_then(|name| name.parse().ok());
            let (Some(pid), Some(number), Some(inode)) = (pid, number, inode) else {
                continue;
            };
            // Several processes may share a socket.
            if !left.remove(&inode) {
                continue;
            }
            match kernel::connect_again(pid, number, inode) {
                Ok(()) => count += 1,
                Err(error) => tracing::warn!(
                    %error,
                    pid,
                    "cannot reconnect a UDP socket of this process; if it cannot send, restart it"
                ),
            }
        }
        if left.is_empty() {
            break;
        }
    }
    count
}

/// The inode that a link such as `socket:[4711]` names.
fn inode(link: &Path) -> Option<u64> {
    let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
    inode.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn udp_socket_connected_to_a_published_port_is_found_and_reconnected() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let client = UdpSocket::bind("0.0.0.0:0").unwrap();
        let change = Change {
            new: [port].into(),
            ..Change::default()
        };
        assert_eq!(sockets(&change).unwrap().len(), 0);
        client.connect(("127.0.0.1", port)).unwrap();
        let found = sockets(&change).unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(connect_again(&found), 1);
        assert_eq!(client.peer_addr().unwrap(), server.local_addr().unwrap());
        client.send(b"still here").unwrap();
        let mut buffer = [0; 16];
        assert_eq!(server.recv(&mut buffer).unwrap(), 10);
    }

    #[test]
    fn udp_sockets_connected_to_other_hosts_or_ports_are_left_alone() {
        let line =
            |peer| format!("1: 0100007F:1F90 {peer} 01 0:0 00:00000000 00000000 0 0 4711 2 0 0");
        let is_found = |peer, address: &str| {
            let change = Change {
                new: [8125].into(),
                published: [8125].into(),
                addresses: [address.parse().unwrap()].into(),
            };
            socket(&line(peer), &change) == Some(4711)
        };
        if cfg!(target_endian = "little") {
            assert!(is_found("0100007F:1FBD", "192.0.2.1"));
            assert!(is_found("010200C0:1FBD", "192.0.2.1"));
            assert!(!is_found("010200C0:1FBD", "192.0.2.2"));
            assert!(!is_found("010200C0:1FBE", "192.0.2.1"));
        }
    }

    #[test]
    fn udp_sockets_reconnect_when_their_port_is_no_longer_published() {
        let change = Change {
            published: [8125].into(),
            ..Change::default()
        };
        for mesh in ["169.254.42.2", "fd6f:7263:6864::2"] {
            let peer = |port| SocketAddr::new(mesh.parse().unwrap(), port);
            assert!(!change.concerns(peer(8125)), "{mesh}");
            assert!(change.concerns(peer(8126)), "{mesh}");
        }
    }
}
