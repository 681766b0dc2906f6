//! Times new TCP connections and their queries, as a client in the lab sees them.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::sys::socket::{Shutdown, shutdown};

use super::place::Place;

/// The time limit for a connect, and for each query.
const LIMIT: Duration = Duration::from_secs(20);
/// New connections a second.
const RATE: u32 = 40;

/// Echoes each byte. It stops listening when it is dropped.
#[derive(Debug)]
pub struct Server(TcpListener);

impl Server {
    /// Listens in the network namespace of `place`.
    pub fn start(place: &Place, port: u16) -> Result<Self> {
        let listener = place.within(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?))?;
        let accepting = listener.try_clone()?;
        thread::spawn(move || {
            while let Ok((stream, _)) = accepting.accept() {
                // The client counts the errors.
                thread::spawn(move || io::copy(&mut &stream, &mut &stream));
            }
        });
        Ok(Self(listener))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = shutdown(self.0.as_raw_fd(), Shutdown::Both);
    }
}

/// The times of one connection.
#[derive(Debug, Clone, Copy)]
pub struct Timed {
    /// Until the first answer, because a proxy accepts before it has connected.
    pub first_answer: Duration,
    /// For the further queries, one after the other.
    pub queries: Duration,
}

/// Opens a connection from the calling thread's network namespace, and sends a first query and
/// this many more.
pub fn request(server: SocketAddr, queries: u32) -> io::Result<Timed> {
    let began = Instant::now();
    let mut stream = TcpStream::connect_timeout(&server, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let mut query = || {
        stream.write_all(b"?")?;
        stream.read_exact(&mut [0])
    };
    query()?;
    let first_answer = began.elapsed();
    (0..queries).try_for_each(|_| query())?;
    Ok(Timed {
        first_answer,
        queries: began.elapsed() - first_answer,
    })
}

/// What became of some connections.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// Those that got all answers.
    pub served: Vec<Timed>,
    /// The errors of the others.
    pub failed: Vec<io::Error>,
}

impl Outcomes {
    /// The time that `percent` of the served connections have not exceeded.
    pub fn percentile(&self, percent: usize, time: fn(&Timed) -> Duration) -> Duration {
        let mut times = Vec::from_iter(self.served.iter().map(time));
        times.sort();
        let rank = (times.len() * percent).div_ceil(100).saturating_sub(1);
        times.get(rank).copied().unwrap_or_default()
    }
}

/// Opens 40 connections a second for this many `seconds`, to the `servers` in turn. None waits for
/// another.
pub fn steady(
    client: &Place,
    servers: &[SocketAddr],
    seconds: u32,
    queries: u32,
) -> Result<Outcomes> {
    client.within(|| {
        let (began, mut connections) = (Instant::now(), Vec::new());
        for (number, &server) in (0..seconds * RATE).zip(servers.iter().cycle()) {
            let due = Duration::from_secs(1) * number / RATE;
            thread::sleep(due.saturating_sub(began.elapsed()));
            connections.push(thread::spawn(move || request(server, queries)));
        }
        let mut outcomes = Outcomes::default();
        for connection in connections {
            match connection.join().ok().context("a client has panicked")? {
                Ok(timed) => outcomes.served.push(timed),
                Err(error) => outcomes.failed.push(error),
            }
        }
        Ok(outcomes)
    })
}

/// How many segments the sockets of a network namespace have sent again.
pub fn retransmissions(place: &Place) -> Result<u64> {
    let counters = place.within(|| Ok(fs::read_to_string("/proc/thread-self/net/snmp")?))?;
    let mut lines = counters.lines().filter(|line| line.starts_with("Tcp:"));
    let (names, values) = lines.next().zip(lines.next()).context("no TCP counters")?;
    let mut pairs = names.split(' ').zip(values.split(' '));
    let found = pairs.find(|(name, _)| *name == "RetransSegs");
    Ok(found.context("no RetransSegs")?.1.parse()?)
}
