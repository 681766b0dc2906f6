//! The ports on which processes of this host listen, from the kernel.
//!
//! Read from procfs (`proc_net_tcp` in the kernel's documentation), because the answer must include
//! processes that orchd does not know. SCTP is not checked.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::IpAddr;
use std::path::Path;

use orch_core::networking::network::Protocol;
use orch_core::objects::node::TakenPort;
use orch_dataplane::socket_address;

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
    let mut taken = BTreeSet::new();
    for (protocol, tables) in [
        (Protocol::Tcp, ["tcp", "tcp6"]),
        (Protocol::Udp, ["udp", "udp6"]),
    ] {
        if !wanted.iter().any(|(of, ..)| *of == protocol) {
            continue;
        }
        for table in tables {
            for listener in listeners(table)? {
                let meets = |(of, port, address): &&WantedPort| {
                    *of == protocol && *port == listener.port && overlap(*address, listener.address)
                };
                if wanted.iter().any(|w| meets(&w)) {
                    taken.insert(TakenPort {
                        protocol,
                        port: listener.port,
                        holder: holder(listener.inode),
                    });
                }
            }
        }
    }
    Ok(taken)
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
    let link = format!("socket:[{inode}]");
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    for process in processes {
        let name = process.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        // A process that has ended meanwhile has no files.
        let files = fs::read_dir(process.path().join("fd"));
        let mut files = files.into_iter().flatten().flatten();
        if files.any(|file| fs::read_link(file.path()).is_ok_and(|to| to.as_os_str() == &*link)) {
            let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return format!("{} (pid {pid})", name.trim_end());
        }
    }
    "a process of the host".to_owned()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, UdpSocket};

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
            };
            assert_eq!(taken, BTreeSet::from([mine]), "{protocol}");
        }
        let apart = BTreeSet::from([(Protocol::Tcp, ports[0].1, elsewhere)]);
        assert_eq!(taken(&apart).unwrap(), BTreeSet::new());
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
