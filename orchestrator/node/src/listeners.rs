//! The ports on which processes of this host listen, from the kernel.
//!
//! Read from procfs (`proc_net_tcp` in the kernel's documentation), because the answer must include
//! processes that orchd does not know. SCTP is not checked.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use orch_core::networking::network::Protocol;
use orch_core::objects::node::TakenPort;
use orch_core::objects::{HostRules, VitalPort};
use orch_dataplane::socket_address;

/// The kernel's tables of TCP sockets.
const TCP: [&str; 2] = ["tcp", "tcp6"];
const SSH_PORT: u16 = 22;

/// A port that the cluster needs: at one address, or at every address if that is unspecified.
pub type WantedPort = (Protocol, u16, IpAddr);

/// A listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Listener {
    address: IpAddr,
    port: u16,
    inode: u64,
}

/// Returns the wanted ports on which processes listen, and these processes. Blocks.
///
/// # Errors
///
/// When procfs cannot be read.
pub fn taken(wanted: &BTreeSet<WantedPort>) -> io::Result<BTreeSet<TakenPort>> {
    let held = held(wanted)?.into_iter();
    let sockets = held.map(|((protocol, port, _), inode)| (protocol, port, inode));
    let sockets = BTreeSet::from_iter(sockets).into_iter();
    let taken = sockets.map(|(protocol, port, inode)| TakenPort {
        protocol,
        port,
        holder: holder(inode),
        is_kept: false,
    });
    Ok(taken.collect())
}

/// The wanted ports on which processes listen, each with the inode of a socket. Blocks.
pub(crate) fn held(wanted: &BTreeSet<WantedPort>) -> io::Result<Vec<(WantedPort, u64)>> {
    let mut held = Vec::new();
    for (protocol, tables) in [(Protocol::Tcp, TCP), (Protocol::Udp, ["udp", "udp6"])] {
        if !wanted.iter().any(|(of, ..)| *of == protocol) {
            continue;
        }
        for table in tables {
            for listener in listeners(table)? {
                let meets = |(of, port, address): &&WantedPort| {
                    (*of, *port) == (protocol, listener.port)
                        && overlap(*address, listener.address)
                        && is_of_host(*address)
                };
                let met = wanted.iter().filter(meets);
                held.extend(met.map(|port| (*port, listener.inode)));
            }
        }
    }
    Ok(held)
}

/// The firewall rules and the listeners that new published ports must respect. Blocks.
///
/// # Errors
///
/// When procfs cannot be read.
pub fn host_rules() -> io::Result<HostRules> {
    Ok(HostRules {
        filters: orch_dataplane::forward_filters(),
        vital_ports: vital_ports()?,
    })
}

/// Leaves out the loopback, where sshd has the forwarded ports of its sessions.
fn vital_ports() -> io::Result<BTreeSet<VitalPort>> {
    let own = sockets(Path::new("/proc/self"));
    let (mut of_sshd, mut of_systemd) = (BTreeSet::new(), BTreeSet::new());
    for (_, process) in processes() {
        match program(&process).as_str() {
            "sshd" | "dropbear" => of_sshd.extend(sockets(&process)),
            "systemd" => of_systemd.extend(sockets(&process)),
            _ => {}
        }
    }
    let mut found = BTreeSet::new();
    for table in TCP {
        for Listener {
            address,
            port,
            inode,
        } in listeners(table)?
        {
            let address = address.to_canonical();
            // With socket activation, sshd does not run before the first login.
            let is_of_sshd =
                of_sshd.contains(&inode) || (port == SSH_PORT && of_systemd.contains(&inode));
            if !address.is_loopback() && (is_of_sshd || own.contains(&inode)) {
                let program = if is_of_sshd { "sshd" } else { "orchd" }.to_owned();
                found.insert(VitalPort {
                    port,
                    address,
                    program,
                });
            }
        }
    }
    Ok(found)
}

/// A port at another node's address, or at a floating IP, takes no client of this host's processes.
fn is_of_host(address: IpAddr) -> bool {
    let is_foreign = |error: io::Error| error.kind() == io::ErrorKind::AddrNotAvailable;
    address.is_unspecified() || !UdpSocket::bind((address, 0)).is_err_and(is_foreign)
}

fn overlap(a: IpAddr, b: IpAddr) -> bool {
    a.is_unspecified() || b.is_unspecified() || a == b
}

/// The port of this thread's network namespace at which a socket listens on just this address.
///
/// # Errors
///
/// When procfs cannot be read.
pub fn port_at(protocol: Protocol, address: IpAddr) -> io::Result<Option<u16>> {
    let found = listeners(&protocol.to_string())?.into_iter();
    let mut at = found.filter(|listener| listener.address == address);
    Ok(at.next().map(|listener| listener.port))
}

/// The listening sockets of one of the kernel's tables; none when the kernel lacks the protocol.
fn listeners(table: &str) -> io::Result<Vec<Listener>> {
    let file = match File::open(Path::new("/proc/thread-self/net").join(table)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?,
    };
    // The state of a socket that waits for clients (include/net/tcp_states.h): LISTEN for TCP, and
    // CLOSE for UDP.
    let listens = if table.starts_with("tcp") { "0A" } else { "07" };
    let mut found = Vec::new();
    for line in BufReader::new(file).lines().skip(1) {
        match parse(&line?, listens) {
            Some(listener) => found.push(listener),
            // TCP's listening sockets come first. The rest is skipped, as a busy host has many
            // others.
            None if listens == "0A" => break,
            None => {}
        }
    }
    Ok(found)
}

/// Reads one line; `None` if its socket is not in this state.
fn parse(line: &str, state: &str) -> Option<Listener> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let &[_, local, _, found, _, _, _, _, _, inode, ..] = fields.as_slice() else {
        return None;
    };
    let local = socket_address(local)?;
    (found == state).then_some(Listener {
        address: local.ip(),
        port: local.port(),
        inode: inode.parse().ok()?,
    })
}

/// The process that has the socket, such as `nginx (pid 123)`.
fn holder(inode: u64) -> String {
    match processes().find(|(_, process)| sockets(process).contains(&inode)) {
        Some((pid, process)) => format!("{} (pid {pid})", program(&process)),
        None => "a process of the host".to_owned(),
    }
}

/// The ID and the directory of each process.
fn processes() -> impl Iterator<Item = (u32, PathBuf)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path())))
}

fn program(process: &Path) -> String {
    let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
    name.trim_end().to_owned()
}

/// The inodes of a process's sockets. One that has ended meanwhile has none.
fn sockets(process: &Path) -> BTreeSet<u64> {
    let files = fs::read_dir(process.join("fd"));
    let inodes = files.into_iter().flatten().flatten().filter_map(|file| {
        let link = fs::read_link(file.path()).ok()?;
        let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
        inode.parse::<u64>().ok()
    });
    inodes.collect()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn port_held_by_this_process_is_reported_with_its_name_and_pid() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("[::]:0").unwrap();
        let all = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let elsewhere: IpAddr = "192.0.2.1".parse().unwrap();
        let ports = [
            (Protocol::Tcp, tcp.local_addr().unwrap().port()),
            (Protocol::Udp, udp.local_addr().unwrap().port()),
        ];
        let name = fs::read_to_string("/proc/self/comm").unwrap();
        for (protocol, port) in ports {
            let taken = taken(&BTreeSet::from([(protocol, port, all)])).unwrap();
            let holder = format!("{} (pid {})", name.trim_end(), std::process::id());
            let mine = TakenPort {
                protocol,
                port,
                holder,
                is_kept: false,
            };
            assert_eq!(taken, BTreeSet::from([mine]), "{protocol}");
        }
        let apart = BTreeSet::from([(Protocol::Tcp, ports[0].1, elsewhere)]);
        assert_eq!(taken(&apart).unwrap(), BTreeSet::new());
    }

    #[test]
    fn own_listeners_are_vital_unless_they_are_on_the_loopback() {
        let [open, local] = ["0.0.0.0:0", "127.0.0.1:0"].map(|at| TcpListener::bind(at).unwrap());
        let vital = vital_ports().unwrap();
        let program = |listener: &TcpListener| {
            let port = listener.local_addr().unwrap().port();
            let found = vital.iter().find(|vital| vital.port == port);
            found.map(|vital| vital.program.clone())
        };
        assert_eq!(program(&open).as_deref(), Some("orchd"));
        assert_eq!(program(&local), None);
    }

    #[test]
    fn port_at_which_a_process_listens_on_a_given_address_is_found() {
        let address: IpAddr = "127.0.0.99".parse().unwrap();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            assert_eq!(port_at(protocol, address).unwrap(), None);
        }
        let tcp = TcpListener::bind((address, 0)).unwrap();
        let udp = UdpSocket::bind((address, 0)).unwrap();
        for (protocol, held) in [
            (Protocol::Tcp, tcp.local_addr()),
            (Protocol::Udp, udp.local_addr()),
        ] {
            let port = held.unwrap().port();
            assert_eq!(port_at(protocol, address).unwrap(), Some(port));
        }
    }

    #[test]
    fn socket_lines_of_procfs_are_parsed() {
        let v4 = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
                  1000        0 4711 1 0000000000000000 100 0 0 10 0";
        let listener = Listener {
            address: "127.0.0.1".parse().unwrap(),
            port: 8080,
            inode: 4711,
        };
        if cfg!(target_endian = "little") {
            assert_eq!(parse(v4, "0A"), Some(listener));
        }
        assert_eq!(parse(v4, "07"), None);
        for nonsense in ["", "0: 1 2 0A 4 5 6 7 8 9", "0: 0100007F:1F90 x 0A"] {
            assert_eq!(parse(nonsense, "0A"), None, "{nonsense}");
        }
    }
}
