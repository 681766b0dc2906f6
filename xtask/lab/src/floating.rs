//! Clients that keep connections to Redis while its address moves, and the real keepalived.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use nix::sys::socket::{
    self, AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrStorage, sockopt,
};
use nix::sys::time::TimeVal;
use xtask_base::wait::{self, secs};

use crate::lab::place::Place;
use crate::lab::{self, CLIENT, Daemon, Host};
use crate::story::cluster::Cluster;

/// The port that Redis listens on, and that is published.
pub const PORT: u16 = 6379;
/// The interval of the senders, and that of new connections, which is also their timeout.
const SENDING: Duration = Duration::from_millis(250);
const CONNECTING: Duration = Duration::from_millis(20);
/// The last message of each connection.
const END: &str = "the-end";

/// What a client does during a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    /// It sends four times a second.
    Sends,
    /// It waits for a message.
    Listens,
    /// It sends only afterwards.
    Idles,
}

impl Habit {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Sends, Self::Listens, Self::Idles];
}

struct Connection {
    stream: BufReader<TcpStream>,
    habit: Habit,
    /// The address of its task.
    task: IpAddr,
    /// The client's port as the task sees it. A connection cannot move if that was translated.
    port_at_task: u16,
}

/// Connections from the machine `client`.
pub struct Clients {
    server: SocketAddr,
    connections: Vec<Connection>,
}

/// What new connections and packets have seen of a move.
#[derive(Debug, Clone, Copy)]
pub struct Disruption {
    /// The longest time in which no new connection got a response.
    pub pause: Duration,
    /// The segments that the clients have sent again.
    pub retransmissions: u64,
}

/// What has become of the connections.
#[derive(Debug, Default)]
pub struct Census {
    /// Those to living tasks.
    pub living: usize,
    /// Those among them that do not work, each with the error.
    pub broken: Vec<String>,
    /// Those to lost tasks that have sent and got no reset.
    pub hanging: usize,
}

/// Runs `work` in the network namespace of the machine `client`.
fn as_client<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    Place::Namespace(CLIENT.to_owned()).within(work)
}

/// Connects to an IPv4 address from a port that an earlier connection may have had.
fn connect_from(port: u16, server: SocketAddr) -> io::Result<TcpStream> {
    let (family, flags) = (AddressFamily::Inet, SockFlag::SOCK_CLOEXEC);
    let client = socket::socket(family, SockType::Stream, flags, None)?;
    socket::setsockopt(&client, sockopt::ReuseAddr, &true)?;
    socket::setsockopt(&client, sockopt::SendTimeout, &TimeVal::new(5, 0))?;
    socket::bind(client.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, port))?;
    socket::connect(client.as_raw_fd(), &SockaddrStorage::from(server))?;
    Ok(client.into())
}

impl Connection {
    fn open(stream: TcpStream, habit: Habit) -> Result<Self> {
        let server = stream.peer_addr()?;
        stream.set_nodelay(true)?;
        let (stream, task) = (BufReader::new(stream), server.ip());
        let (mut connection, deadline) = (
            Self {
                stream,
                habit,
                task,
                port_at_task: 0,
            },
            Instant::now() + secs(5),
        );
        connection.send("CLIENT INFO")?;
        let info = connection.read_until("laddr=", deadline)?;
        let address = |key: &str| -> Result<SocketAddr> {
            let value = info.split(' ').find_map(|word| word.strip_prefix(key));
            Ok(value.with_context(|| format!("no {key}"))?.parse()?)
        };
        connection.task = address("laddr=")?.ip();
        connection.port_at_task = address("addr=")?.port();
        if habit == Habit::Listens {
            connection.send("SUBSCRIBE news")?;
            connection.read_until(":1", deadline)?;
        }
        Ok(connection)
    }

    fn send(&self, command: &str) -> io::Result<()> {
        self.stream
            .get_ref()
            .write_all(format!("{command}\r\n").as_bytes())
    }

    fn read_until(&mut self, text: &str, deadline: Instant) -> io::Result<String> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.stream
            .get_ref()
            .set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        loop {
            let mut line = String::new();
            if self.stream.read_line(&mut line)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if line.contains(text) {
                return Ok(line);
            }
        }
    }
}

impl Clients {
    /// Opens `count` connections, which take these habits in turns.
    pub fn connect(address: &str, count: usize, habits: &[Habit]) -> Result<Self> {
        Self::open(address, count, habits, |_, server| {
            TcpStream::connect_timeout(&server, secs(5))
        })
    }

    /// Opens a connection from each of these ports, right after one to the address `earlier`. Redis
    /// closes that one, so its socket stays in `TIME_WAIT`.
    pub fn reuse_ports(address: &str, earlier: &str, ports: Range<u16>) -> Result<Self> {
        let (earlier, ports) = (
            SocketAddr::new(earlier.parse()?, PORT),
            Vec::from_iter(ports),
        );
        Self::open(address, ports.len(), &Habit::ALL, |index, server| {
            let mut first = connect_from(ports[index], earlier)?;
            first.set_read_timeout(Some(secs(5)))?;
            first.write_all(b"QUIT\r\n")?;
            io::copy(&mut first, &mut io::sink())?;
            drop(first);
            connect_from(ports[index], server)
        })
    }

    fn open(
        address: &str,
        count: usize,
        habits: &[Habit],
        connect: impl Fn(usize, SocketAddr) -> io::Result<TcpStream> + Sync,
    ) -> Result<Self> {
        let server = SocketAddr::new(address.parse()?, PORT);
        // In blocks, so that round robin does not give each habit to one task.
        let habit = |index: usize| habits[index * habits.len() / count];
        let open = || {
            (0..count)
                .map(|index| Connection::open(connect(index, server)?, habit(index)))
                .collect()
        };
        let connections = as_client(open).with_context(|| format!("cannot connect to {server}"))?;
        Ok(Self {
            server,
            connections,
        })
    }

    /// Runs `action` while the senders send, and tries new connections until one works after it.
    pub fn during(&self, action: impl FnOnce() -> Result<()>) -> Result<Disruption> {
        let (is_over, before) = (AtomicBool::new(false), retransmissions()?);
        let senders = Vec::from_iter(
            self.connections
                .iter()
                .filter(|it| it.habit == Habit::Sends),
        );
        let gap = SENDING / u32::try_from(senders.len().max(1))?;
        let pause = thread::scope(|scope| {
            scope.spawn(|| {
                for sender in senders
                    .iter()
                    .cycle()
                    .take_while(|_| !is_over.load(Ordering::Relaxed))
                {
                    // The census counts the connections that have failed.
                    _ = sender.send("PING");
                    thread::sleep(gap);
                }
            });
            let trying = scope.spawn(|| as_client(|| self.longest_pause(&is_over)));
            let acted = action();
            is_over.store(true, Ordering::Relaxed);
            acted.and(
                trying
                    .join()
                    .map_err(|_| anyhow!("a client has panicked"))?,
            )
        })?;
        let retransmissions = retransmissions()? - before;
        Ok(Disruption {
            pause,
            retransmissions,
        })
    }

    fn longest_pause(&self, is_over: &AtomicBool) -> Result<Duration> {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        loop {
            let (is_last, began) = (is_over.load(Ordering::Relaxed), Instant::now());
            if TcpStream::connect_timeout(&self.server, CONNECTING).is_ok() {
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
                if is_last {
                    return Ok(longest);
                }
            }
            ensure!(last.elapsed() < secs(30), "{} does not return", self.server);
            thread::sleep(CONNECTING.saturating_sub(began.elapsed()));
        }
    }

    /// Uses each connection once more. The tasks of `service` on the host `lost` are not alive.
    /// Connections that have not answered after `limit` count as broken.
    pub fn census(
        mut self,
        cluster: &Cluster,
        service: &str,
        lost: Option<Host>,
        limit: Duration,
    ) -> Result<Census> {
        let mut living = BTreeSet::new();
        for task in cluster.running(service)? {
            let host = cluster.host_of(&task)?;
            if Some(host) != lost {
                let publish = ["exec", &task.container, "redis-cli", "publish", "news", END];
                lab::docker(host, Daemon::Engine).args(publish).ok()?;
                living.extend(
                    task.addresses
                        .into_values()
                        .chain(task.addresses6.into_values()),
                );
            }
        }
        let mut census = Census::default();
        let (alive, dead): (Vec<_>, Vec<_>) = self
            .connections
            .iter_mut()
            .partition(|it| living.contains(&it.task.to_string()));
        let speaks = |it: &&mut Connection| it.habit != Habit::Listens;
        let ask = |it: &Connection| match it.habit {
            Habit::Listens => Ok(()),
            Habit::Sends | Habit::Idles => it.send(&format!("ECHO {END}")),
        };
        let dead = Vec::from_iter(dead.into_iter().filter(speaks).filter(|it| ask(it).is_ok()));
        census.living = alive.len();
        let asked = Vec::from_iter(alive.iter().map(|it| ask(it)));
        let deadline = Instant::now() + limit;
        for (it, asked) in alive.into_iter().zip(asked) {
            if let Err(error) = asked.and_then(|()| it.read_until(END, deadline)) {
                let port = it.stream.get_ref().local_addr()?.port();
                census.broken.push(format!(
                    "{:?} from port {port} to {}, which sees port {}: {error}",
                    it.habit, it.task, it.port_at_task
                ));
            }
        }
        for connection in dead {
            let ended = connection
                .read_until(END, deadline)
                .map_err(|error| error.kind());
            census.hanging += usize::from(matches!(ended, Err(ErrorKind::WouldBlock)));
        }
        Ok(census)
    }
}

/// `RetransSegs` of the machine `client`.
fn retransmissions() -> Result<u64> {
    let table = as_client(|| Ok(fs::read_to_string("/proc/thread-self/net/snmp")?))?;
    let mut lines = table.lines().filter(|line| line.starts_with("Tcp:"));
    let (names, values) = lines
        .next()
        .zip(lines.next())
        .context("no counters of TCP")?;
    let mut counters = names.split(' ').zip(values.split(' '));
    Ok(counters
        .find(|(name, _)| *name == "RetransSegs")
        .context("no RetransSegs")?
        .1
        .parse()?)
}

/// Starts keepalived with its default timers. The highest priority gets the address.
pub fn start_keepalived(host: Host, address: &str, priority: u8) -> Result<()> {
    let config = format!(
        "vrrp_instance lab {{\n interface eth0\n virtual_router_id 50\n priority {priority}\n \
         virtual_ipaddress {{\n {address}\n }}\n}}\n"
    );
    fs::write(host.path("/run/keepalived.conf")?, config)?;
    let start = "keepalived --vrrp -f /run/keepalived.conf </dev/null >/dev/null 2>&1";
    host.cmd("sh")?.args(["-c", start]).ok().map(drop)
}

/// Ends keepalived, which hands its address over.
pub fn stop_keepalived(host: Host) -> Result<()> {
    host.cmd("sh")?
        .args(["-c", "kill $(cat /run/keepalived.pid)"])
        .ok()?;
    wait::until("keepalived to end", secs(10), || {
        ensure!(!host.path("/run/keepalived.pid")?.exists(), "it runs");
        Ok(())
    })
}

/// Waits until keepalived has added an address to a host.
pub fn await_address(host: Host, address: &str) -> Result<()> {
    wait::until(&format!("{address} on {}", host.name()), secs(20), || {
        let shown = host.cmd("ip")?.words("-br addr show dev eth0").ok()?;
        ensure!(shown.contains(&format!(" {address}/")), "{shown}");
        Ok(())
    })
}
