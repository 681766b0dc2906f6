//! `probe compare`: compares two routes by using them in turns, so that other load on the machine
//! affects both alike. A turn lasts 5 ms for round trips, and 50 ms for a stream or for
//! connections.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use crate::ask::{LIMIT, reset_when_dropped};
use crate::threads::{enter, on_last_processor, pin, within};
use crate::workloads::{Datagrams, Redis};

/// Bytes of a request, and of its answer.
const MESSAGE: usize = 64;
/// Bytes of one read or write of a stream.
const BLOCK: usize = 1 << 17;

/// The figure to measure on both routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum What {
    /// Round trips of 64 bytes between two threads, in µs
    RoundTrips,
    /// Round trips with the same thread at both ends, so that no thread has to be woken, in µs
    Path,
    /// Throughput of one stream in Gbit/s, as received
    Stream,
    /// Connections per second, each made, used once and reset
    Connections,
    /// Thousands of UDP datagrams of 64 bytes per second, as received
    Datagrams,
    /// Gbit/s of UDP with segmentation offload, as received
    Segments,
    /// Thousands of requests per second of redis-benchmark
    Redis,
}

impl What {
    /// Duration of one turn of a route.
    fn turn(self) -> Duration {
        match self {
            Self::RoundTrips | Self::Path => Duration::from_millis(5),
            Self::Stream | Self::Connections | Self::Datagrams | Self::Segments | Self::Redis => {
                Duration::from_millis(50)
            }
        }
    }
}

/// A route from a client to a server: `CLIENT,SERVER,PORT,ADDRESS:PORT`. CLIENT and SERVER are
/// files of network namespaces. The server listens on PORT, and the client connects to
/// ADDRESS:PORT.
#[derive(Debug, Clone)]
pub struct Route {
    client: PathBuf,
    server: PathBuf,
    port: u16,
    target: SocketAddr,
}

impl FromStr for Route {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let fields: Vec<&str> = text.split(',').collect();
        let [client, server, port, target] = fields[..] else {
            bail!("a route is CLIENT,SERVER,PORT,ADDRESS:PORT, not {text:?}");
        };
        Ok(Self {
            client: client.into(),
            server: server.into(),
            port: port.parse().context("the server's port")?,
            target: target.parse().context("the address to connect to")?,
        })
    }
}

/// Measures both routes in turns for `seconds` in total. Prints `median RATIO BASELINE MEASURED`,
/// and for round trips also such a line for `p99`. RATIO is measured / baseline; in the first line
/// it is the median of the ratios of neighbouring turns.
pub fn compare(what: What, seconds: u32, baseline: &Route, measured: &Route) -> Result<()> {
    // The servers start before this thread is pinned: `available_parallelism` counts only the
    // processors that the calling thread may use.
    let mut clients = [Client::new(what, baseline)?, Client::new(what, measured)?];
    pin(0)?;
    for client in &mut clients {
        // The first turn only warms up and does not count.
        client.take_turn(what.turn())?;
    }
    let mut turns = [Vec::new(), Vec::new()];
    let mut order = [0, 1];
    let started = Instant::now();
    let limit = Duration::from_secs(seconds.into());
    while turns[0].is_empty() || started.elapsed() < limit {
        for route in order {
            turns[route].push(clients[route].take_turn(what.turn())?);
        }
        // Baseline and measured route take turns in going first, so that neither has an advantage.
        order.reverse();
    }
    let [baseline, measured] = &turns;
    let figure = |turn: &Turn| turn.figure;
    let ratios = baseline.iter().zip(measured);
    let ratio = percentile(ratios.map(|(a, b)| b.figure / a.figure), 50);
    let [a, b] = [baseline, measured].map(|turns| percentile(turns.iter().map(figure), 50));
    println!("median {ratio:.4} {a:.3} {b:.3}");
    if matches!(what, What::RoundTrips | What::Path) {
        let [a, b] = [baseline, measured].map(|turns| {
            let trips = turns.iter().flat_map(|turn| &turn.trips);
            percentile(trips.copied(), 99)
        });
        println!("p99 {:.4} {a:.3} {b:.3}", b / a);
    }
    Ok(())
}

/// Result of one turn.
struct Turn {
    figure: f64,
    /// Single round trips in µs. Empty if something else is measured.
    trips: Vec<f64>,
}

/// The client of a route. Its server is already running.
enum Client {
    /// A connection for measuring round trips: the client's socket, and also the server's socket if
    /// one thread both sends the requests and answers them.
    Trips(TcpStream, Option<TcpStream>),
    /// The client's end, the bytes that the client has sent, and the bytes that the server's thread
    /// has received.
    Stream(TcpStream, u64, Arc<AtomicU64>),
    Connections(Route),
    Datagrams(Datagrams),
    Redis(Redis),
}

impl Client {
    fn new(what: What, route: &Route) -> Result<Self> {
        let (client, server) = ((&*route.client, route.target), (&*route.server, route.port));
        match what {
            What::Datagrams | What::Segments => {
                Datagrams::new(client, server, what == What::Segments).map(Self::Datagrams)
            }
            What::Redis => Redis::new(client, server).map(Self::Redis),
            What::RoundTrips | What::Path | What::Stream | What::Connections => {
                Self::tcp(what, route)
            }
        }
    }

    fn tcp(what: What, route: &Route) -> Result<Self> {
        let port = route.port;
        let listener = within(&route.server, || {
            Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?)
        })?;
        if what == What::Connections {
            on_last_processor(move || while answer_one(&listener).is_ok() {});
            return Ok(Self::Connections(route.clone()));
        }
        let target = route.target;
        let client = within(&route.client, || connect(target))?;
        let (mut server, _) = listener.accept()?;
        server.set_nodelay(true)?;
        if what == What::Path {
            return Ok(Self::Trips(client, Some(server)));
        }
        if what == What::Stream {
            let received = Arc::new(AtomicU64::new(0));
            let count = Arc::clone(&received);
            on_last_processor(move || {
                let mut room = vec![0; BLOCK];
                while let Ok(length @ 1..) = server.read(&mut room) {
                    count.fetch_add(length as u64, Ordering::Release);
                }
            });
            return Ok(Self::Stream(client, 0, received));
        }
        on_last_processor(move || while echo(&mut server).is_ok() {});
        Ok(Self::Trips(client, None))
    }

    /// Sends traffic over the route for `length`. Returns the turn's figure: the median round trip
    /// in µs, the throughput in Gbit/s, or the connections per second.
    fn take_turn(&mut self, length: Duration) -> Result<Turn> {
        let started = Instant::now();
        let per_second = |count: f64| Turn {
            figure: count / started.elapsed().as_secs_f64(),
            trips: Vec::new(),
        };
        match self {
            Self::Datagrams(datagrams) => Ok(per_second(datagrams.send_for(length)?)),
            Self::Redis(redis) => Ok(Turn {
                figure: redis.measure()?,
                trips: Vec::new(),
            }),
            Self::Trips(client, server) => {
                let mut trips = Vec::new();
                while started.elapsed() < length {
                    let sent = Instant::now();
                    client.write_all(&[0; MESSAGE])?;
                    server.as_mut().map_or(Ok(()), echo)?;
                    client.read_exact(&mut [0; MESSAGE])?;
                    trips.push(sent.elapsed().as_secs_f64() * 1e6);
                }
                let figure = percentile(trips.iter().copied(), 50);
                Ok(Turn { figure, trips })
            }
            Self::Stream(client, sent, received) => {
                let before = *sent;
                let block = vec![0; BLOCK];
                while started.elapsed() < length {
                    client.write_all(&block)?;
                    *sent += BLOCK as u64;
                }
                while received.load(Ordering::Acquire) < *sent {
                    thread::yield_now();
                }
                Ok(per_second((*sent - before) as f64 * 8.0 / 1e9))
            }
            Self::Connections(route) => {
                enter(&route.client)?;
                let mut count = 0_u32;
                while started.elapsed() < length {
                    let mut client = connect(route.target)?;
                    client.write_all(&[0; MESSAGE])?;
                    client.read_exact(&mut [0; MESSAGE])?;
                    // Ends with a reset, because a normal close keeps the port in `TIME_WAIT` for a
                    // minute. The kernel's search for a free port would then dominate the figure.
                    reset_when_dropped(&client)?;
                    count += 1;
                }
                Ok(per_second(count.into()))
            }
        }
    }
}

fn connect(target: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&target, LIMIT);
    let stream = stream.with_context(|| format!("cannot connect to {target}"))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn answer_one(listener: &TcpListener) -> Result<()> {
    let (mut client, _) = listener.accept()?;
    client.set_nodelay(true)?;
    // Ignores an error of this one connection, so that the server goes on to accept the next.
    _ = echo(&mut client);
    Ok(())
}

fn echo(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut message = [0; MESSAGE];
    stream.read_exact(&mut message)?;
    stream.write_all(&message)
}

/// The percentile `share` (0 to 99) of the values: 50 gives the median. NaN without values.
pub fn percentile(values: impl Iterator<Item = f64>, share: usize) -> f64 {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    let at = sorted.len() * share / 100;
    sorted.get(at).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_of_unsorted_values_is_correct() {
        let values = || (1..=200).rev().map(f64::from);
        assert_eq!(percentile(values(), 50), 101.0);
        assert_eq!(percentile(values(), 99), 199.0);
        assert_eq!(percentile([7.0].into_iter(), 99), 7.0);
    }

    #[test]
    fn route_argument_of_the_probe_program_needs_two_namespaces_a_port_and_a_target_address() {
        let route: Route = "/run/netns/a,/proc/7/ns/net,80,10.0.0.1:8080"
            .parse()
            .unwrap();
        assert_eq!((route.port, route.target.port()), (80, 8080));
        for text in ["", "a,b,80", "a,b,x,10.0.0.1:80", "a,b,80,10.0.0.1"] {
            assert!(text.parse::<Route>().is_err(), "{text}");
        }
    }
}
