//! `probe ask`: sends one request to each target.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{Linger, RcvBufForce};

use crate::echo;
use crate::target::{Protocol, Target};

/// Time limit of an answer. Longer than any answer in the lab takes, even if a TCP segment is lost
/// once and has to be sent again.
pub const LIMIT: Duration = Duration::from_secs(3);

/// Bytes of the receive buffer of UDP sockets. Large, so that no datagram is lost because its
/// reader has to wait for a processor: only the network may lose datagrams.
pub const WAITING: usize = 8 << 20;

/// Asks all targets at the same time and prints one line for each: `ok ANSWER` or `error REASON`.
pub fn all(targets: &[Target]) -> Result<()> {
    let answers: Vec<Result<String>> = thread::scope(|scope| {
        let running: Vec<_> = targets
            .iter()
            .map(|target| scope.spawn(|| ask(target)))
            .collect();
        let ended = running.into_iter().map(|thread| thread.join());
        ended
            .map(|answer| answer.unwrap_or_else(|_| Err(anyhow::anyhow!("the client panicked"))))
            .collect()
    });
    for answer in answers {
        match answer {
            Ok(line) => println!("ok {line}"),
            Err(error) => println!("error {}", format!("{error:#}").replace('\n', " ")),
        }
    }
    Ok(())
}

fn ask(target: &Target) -> Result<String> {
    let address = target.resolve()?;
    match target.protocol {
        Protocol::Tcp => Connection::open(address, LIMIT)?.exchange(),
        Protocol::Udp => datagram(address),
        Protocol::Icmp => echo::ask(address.ip(), LIMIT).map(|()| "echo".to_owned()),
    }
}

/// A TCP connection to a `probe serve`.
pub struct Connection {
    stream: TcpStream,
    answers: BufReader<TcpStream>,
}

impl Connection {
    /// Connects. Connecting and each answer may take up to `limit`.
    pub fn open(address: SocketAddr, limit: Duration) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, limit).context("cannot connect")?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        let answers = BufReader::new(stream.try_clone()?);
        Ok(Self { stream, answers })
    }

    /// Changes the time limit of all further answers.
    pub fn patience(&self, limit: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(limit))?)
    }

    /// Closes the connection with a reset, so that the kernel keeps no `TIME_WAIT` entry.
    pub fn reset(self) -> Result<()> {
        reset_when_dropped(&self.stream)
    }

    /// Sends one line and returns the line that the server answers.
    pub fn exchange(&mut self) -> Result<String> {
        self.stream.write_all(b"?\n").context("cannot send")?;
        let mut line = String::new();
        self.answers.read_line(&mut line).context("no answer")?;
        ensure!(line.ends_with('\n'), "the connection ended");
        Ok(line.trim_end().to_owned())
    }
}

/// Makes the connection end with a reset when it is dropped, so that the kernel keeps no
/// `TIME_WAIT` entry.
pub fn reset_when_dropped(stream: &TcpStream) -> Result<()> {
    let at_once = libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    setsockopt(stream, Linger, &at_once).context("cannot reset")
}

/// A UDP socket that sends to `address` and receives from it only.
pub fn connected(address: SocketAddr) -> Result<UdpSocket> {
    let any: IpAddr = if address.is_ipv6() {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    setsockopt(&socket, RcvBufForce, &WAITING)?;
    socket.connect(address).context("cannot connect")?;
    Ok(socket)
}

/// Sends one datagram and returns the answer. The socket is connected, so answers from other
/// addresses do not count.
pub fn datagram(address: SocketAddr) -> Result<String> {
    let socket = connected(address)?;
    socket.set_read_timeout(Some(LIMIT))?;
    socket.send(b"?\n").context("cannot send")?;
    let mut room = [0; 256];
    let length = socket.recv(&mut room).context("no answer")?;
    Ok(String::from_utf8_lossy(&room[..length])
        .trim_end()
        .to_owned())
}
