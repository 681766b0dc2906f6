//! UDP and Redis traffic for `probe compare`.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::socket::{setsockopt, sockopt};

use crate::threads::{enter, on_last_processor, pin, within};

/// A client's network namespace, and the address that it sends to.
type Client<'a> = (&'a Path, SocketAddr);
/// A server's network namespace, and its port.
type Server<'a> = (&'a Path, u16);

/// Bytes of a small datagram.
const SMALL: usize = 64;
/// Bytes of a segment: the size that QUIC may use on every path (RFC 9000 section 14).
const SEGMENT: u16 = 1200;
/// Segments in one system call.
const SEGMENTS: usize = 32;

/// A UDP sender, with a receiver on another CPU.
pub struct Datagrams {
    socket: UdpSocket,
    received: Arc<AtomicUsize>,
    is_bulk: bool,
}

impl Datagrams {
    /// With `is_bulk`, both ends use segmentation offload, as QUIC libraries do.
    pub fn new((client, target): Client, (server, port): Server, is_bulk: bool) -> Result<Self> {
        let bind = |port| Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?);
        let (socket, server) = (within(client, || bind(0))?, within(server, || bind(port))?);
        setsockopt(&server, sockopt::RcvBufForce, &(1 << 20))?;
        if is_bulk {
            setsockopt(&socket, sockopt::UdpGsoSegment, &SEGMENT.into())?;
            setsockopt(&server, sockopt::UdpGroSegment, &true)?;
        }
        socket.connect(target)?;
        let received = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&received);
        on_last_processor(move || {
            let mut buffer = vec![0; 1 << 16];
            // Responds once, so that connection tracking sees both directions. If that fails, so
            // does the receiving below.
            _ = server
                .recv_from(&mut buffer)
                .and_then(|(_, from)| server.send_to(b"!", from));
            while let Ok(length) = server.recv(&mut buffer) {
                count.fetch_add(length, Ordering::Relaxed);
            }
        });
        Ok(Self {
            socket,
            received,
            is_bulk,
        })
    }

    /// Sends as fast as possible. Returns what arrived meanwhile: Gbit, or thousands of datagrams.
    pub fn send_for(&self, length: Duration) -> Result<f64> {
        let (bytes, unit) = match self.is_bulk {
            true => (usize::from(SEGMENT) * SEGMENTS, 1e9 / 8.0),
            false => (SMALL, 1e3 * SMALL as f64),
        };
        let (message, started) = (vec![0; bytes], Instant::now());
        self.received.store(0, Ordering::Relaxed);
        while started.elapsed() < length {
            self.socket.send(&message)?;
        }
        Ok(self.received.load(Ordering::Relaxed) as f64 / unit)
    }
}

/// A Redis server on the last CPU, which ends when this is dropped.
pub struct Redis {
    client: PathBuf,
    target: SocketAddr,
    server: Child,
}

impl Redis {
    pub fn new((client, target): Client, (server, port): Server) -> Result<Self> {
        let cpu = thread::available_parallelism()?.get() - 1;
        let words = format!("--port {port} --protected-mode no --save");
        // Redis is one binary that acts by its name. Debian's `redis-tools` has it under this one,
        // and
        // unlike the package `redis-server`, starts no service.
        let mut command = Command::new("redis-check-rdb");
        command.arg0("redis-server");
        command
            .args(words.split(' '))
            .arg("")
            .stdout(Stdio::piped());
        let mut server = within(server, || {
            pin(cpu)?;
            command.spawn().context("cannot start Redis")
        })?;
        let log = BufReader::new(server.stdout.as_mut().context("its output is piped")?);
        let is_ready = log
            .lines()
            .map_while(Result::ok)
            .any(|line| line.contains("Ready to accept"));
        ensure!(is_ready, "redis-server has not started");
        Ok(Self {
            client: client.to_owned(),
            target,
            server,
        })
    }

    /// Thousands of `GET` requests per second, from redis-benchmark's default of 50 clients.
    pub fn measure(&self) -> Result<f64> {
        enter(&self.client)?;
        let (host, port) = (self.target.ip(), self.target.port());
        let words = format!("-h {host} -p {port} -t get -n 5000 --csv");
        let output = Command::new("redis-benchmark")
            .args(words.split(' '))
            .output()?;
        let csv = String::from_utf8_lossy(&output.stdout);
        let fields: Vec<_> = csv.lines().last().unwrap_or_default().split(',').collect();
        ensure!(fields.len() > 1, "redis-benchmark failed: {output:?}");
        Ok(fields[1].trim_matches('"').parse::<f64>()? / 1e3)
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // Fails only if the server has ended already.
        _ = self.server.kill().and_then(|()| self.server.wait());
    }
}
