//! Reads the kernel's tables of TCP sockets: `proc_net_tcp` in its documentation.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

/// States of sockets that are no end of a connection (`include/net/tcp_states.h`): `SYN_SENT`,
/// `TIME_WAIT`, `CLOSE`, `LISTEN` and `NEW_SYN_RECV`.
const NOT_CONNECTED: [&str; 5] = ["02", "06", "07", LISTEN, "0C"];
const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

/// One end of a TCP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Connection {
    /// This end.
    pub local: SocketAddr,
    /// The other end, as this one knows it.
    pub peer: SocketAddr,
}

/// The connections of the calling thread's network namespace.
pub(crate) fn connections() -> io::Result<Vec<Connection>> {
    sockets(|state| !NOT_CONNECTED.contains(&state))
}

/// Those that neither side has begun to close.
pub(crate) fn established() -> io::Result<Vec<Connection>> {
    sockets(|state| state == ESTABLISHED)
}

/// The ports on which its sockets listen.
pub(crate) fn listening_ports() -> io::Result<BTreeSet<u16>> {
    let listeners = sockets(|state| state == LISTEN)?;
    Ok(listeners.iter().map(|it| it.local.port()).collect())
}

fn sockets(is_wanted: fn(&str) -> bool) -> io::Result<Vec<Connection>> {
    let mut found = Vec::new();
    for table in ["tcp", "tcp6"] {
        let file = match File::open(Path::new("/proc/thread-self/net").join(table)) {
            // The kernel lacks IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines().skip(1) {
            found.extend(connection(&line?, is_wanted));
        }
    }
    Ok(found)
}

fn connection(line: &str, is_wanted: fn(&str) -> bool) -> Option<Connection> {
    let mut fields = line.split_whitespace().skip(1);
    let (local, peer, state) = (fields.next()?, fields.next()?, fields.next()?);
    if !is_wanted(state) {
        return None;
    }
    Some(Connection {
        local: socket_address(local)?,
        peer: socket_address(peer)?,
    })
}

/// Reads an address and a port in procfs's form: the address in 32-bit words, each in this
/// machine's byte order. An IPv4 address of an IPv6 socket becomes IPv4.
pub fn socket_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |at: usize| {
        let digits = address.get(at..at + 8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes())
    };
    let address: IpAddr = match address.len() {
        8 => Ipv4Addr::from(word(0)?).into(),
        32 => {
            let mut bytes = [0; 16];
            for (chunk, at) in bytes
                .as_chunks_mut::<4>()
                .0
                .iter_mut()
                .zip((0..).step_by(8))
            {
                chunk.copy_from_slice(&word(at)?);
            }
            Ipv6Addr::from(bytes).to_canonical()
        }
        _ => return None,
    };
    Some(SocketAddr::new(
        address,
        u16::from_str_radix(port, 16).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn both_ends_of_a_tcp_connection_are_found_but_no_listeners() {
        for any in ["127.0.0.1:0", "[::]:0"] {
            let listener = TcpListener::bind(any).unwrap();
            let port = listener.local_addr().unwrap().port();
            let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let client = Connection {
                local: stream.local_addr().unwrap(),
                peer: stream.peer_addr().unwrap(),
            };
            let server = Connection {
                local: client.peer,
                peer: client.local,
            };
            let found = connections().unwrap();
            assert!(found.contains(&client) && found.contains(&server), "{any}");
            assert!(found.iter().all(|c| c.peer.port() != 0));
        }
    }

    #[test]
    fn malformed_socket_addresses_are_not_parsed() {
        for text in ["", "0100007F", "0100007F:", "01:0050", "0100007X:0050"] {
            assert_eq!(socket_address(text), None, "{text}");
        }
    }
}
