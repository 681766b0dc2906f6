//! Measures how long a container waits for answers while another one on the same host sends very
//! many requests. Both are on an overlay network of orchd. For comparison, the same load comes from
//! a container outside of orchd, on a bridge network made with `docker network create`.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use orch_lab::lab::place::{Place, inspect};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::story::cluster::Cluster;
use serde::Serialize;

use super::machine::Machine;
use super::results::{self, Results};
use super::statistics::{Comparison, Figures};

const SLEEP: &str = "busybox:1.35 sleep 1000000";
/// The address to which the benchmark's containers send DNS queries. On orchd's network, the data
/// plane redirects them to orchd. On the bridge network, the engine's resolver gets them.
const RESOLVER: &str = "127.0.0.11:53";
const PORT: u16 = 7000;
/// Number of answers that are measured during each load. `PAUSE` is the time between them.
const ANSWERS: u32 = 300;
const PAUSE: Duration = Duration::from_millis(5);
/// The longest wait for an answer. An answer that has not come by then counts as lost.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a load runs before the measurement begins.
const BEFORE: Duration = Duration::from_secs(5);
/// Pause between two DNS queries of the load. With it, the load is almost 1,000 queries per second.
const QUESTION_PAUSE: Duration = Duration::from_millis(1);

/// The requests that a container sends as load: the container `heavy`, or for comparison `outside`.
/// The answers that the container `light` gets to the same kind of requests are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum What {
    /// DNS queries for names outside of the cluster. The name server of `heavy` and `outside` does
    /// not answer.
    Names,
    /// Requests to a service over UDP, each from another port.
    Conversations,
}

/// Waiting times of the container `light` during one kind of load.
#[derive(Debug, Clone, Serialize)]
struct Line {
    what: What,
    /// Two medians in milliseconds for each round: during the load from a container outside of
    /// orchd, and during the same load from a container in orchd's network.
    pairs: Vec<(f64, f64)>,
    /// Number of answers that did not come within [`PATIENCE`], during the load from a container in
    /// orchd's network. It is the sum of all rounds.
    lost: u32,
}

impl Line {
    /// Compares how long the container `light` waits for answers while another container sends many
    /// requests: from orchd's network (measured), or from a bridge network of the engine
    /// (baseline). The ratio shows how much more a busy container delays its neighbour when both
    /// use orchd.
    fn comparison(&self) -> Result<Comparison> {
        let pairs = self.pairs.iter().copied().map(Figures::from);
        Comparison::of(pairs).context("a sample")
    }
}

/// Measures both kinds of load, in `rounds` rounds.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lines = measure(rounds)?;
    Ok(Results {
        subject: "shares",
        machine: machine.short(),
        headline: headline(&lines),
        page: markdown(&machine, &lines)?,
        others: vec![("json", results::json(&lines)?)],
    })
}

fn measure(rounds: u32) -> Result<Vec<Line>> {
    let lab = Lab::up(Options::swarm(1))?;
    let host = *lab.hosts().first().context("a lab has hosts")?;
    let stop = &AtomicBool::new(false);
    let lines = thread::scope(|scope| {
        let measured = Scene::build(host).and_then(|scene| {
            for place in [&scene.server, &scene.outside_server] {
                let socket = open(place, ("0.0.0.0", PORT))?;
                scope.spawn(move || answer(&socket, stop));
            }
            let resolver = open(&Place::Host(host), ("127.0.0.1", 53))?;
            scope.spawn(move || answer(&resolver, stop));
            scene.measure(rounds)
        });
        stop.store(true, Ordering::Relaxed);
        measured
    });
    lab.down()?;
    lines
}

/// The containers and the servers that they use.
struct Scene {
    light: Place,
    heavy: Place,
    outside: Place,
    server: Place,
    outside_server: Place,
    /// The virtual address and port of the service to which the containers `light` (measured) and
    /// `heavy` (the load) send UDP requests.
    service: SocketAddr,
    outside_service: SocketAddr,
    /// A name server that never answers.
    _silent: UdpSocket,
}

impl Scene {
    fn build(host: Host) -> Result<Self> {
        fs::write(host.path("/etc/resolv.conf")?, "nameserver 127.0.0.1\n")?;
        let silent = open(&Place::Host(host), (host.address().as_str(), 53))?;
        for words in [
            "network create --driver overlay --attachable bench",
            &format!("service create --name server --network bench {SLEEP}"),
        ] {
            lab::orchctl(host).words(words).ok()?;
        }
        let dns = format!("--dns {}", host.address());
        let run = |name: &str, options: &str| {
            let words = format!("run --detach --name {name} {options} {SLEEP}");
            lab::docker(host, Daemon::Engine).words(&words).ok()?;
            Place::container(host, name)
        };
        lab::docker(host, Daemon::Engine)
            .words("network create plain")
            .ok()?;
        let cluster = Cluster::new(&[host]);
        let service = cluster.api()?.want("/services/server")?;
        let address = service["Endpoint"]["VirtualIPs"][0]["Addr"].as_str();
        let address = address.and_then(|address| address.split('/').next());
        let address = address.context("a virtual address")?.parse()?;
        let outside_server = run("outside-server", "--network plain")?;
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let outside_address = inspect(host, "outside-server", format)?.parse()?;
        Ok(Self {
            light: run("light", "--network bench")?,
            heavy: run("heavy", &format!("--network bench {dns}"))?,
            outside: run("outside", &format!("--network plain {dns}"))?,
            server: Place::container(host, &cluster.only("server")?.container)?,
            outside_server,
            service: SocketAddr::new(address, PORT),
            outside_service: SocketAddr::new(outside_address, PORT),
            _silent: silent,
        })
    }

    fn measure(&self, rounds: u32) -> Result<Vec<Line>> {
        let mut lines = [What::Names, What::Conversations].map(|what| Line {
            what,
            pairs: Vec::new(),
            lost: 0,
        });
        for round in 1..=rounds {
            println!("bench: round {round} of {rounds}");
            for line in &mut lines {
                let (outside, _) = self.beside(line.what, &self.outside, self.outside_service)?;
                let (within, lost) = self.beside(line.what, &self.heavy, self.service)?;
                println!(
                    "  {:?}: {within:.2} ms, outside of orchd {outside:.2} ms, {lost} lost",
                    line.what
                );
                line.pairs.push((outside, within));
                line.lost += lost;
            }
        }
        Ok(lines.into())
    }

    /// Runs the load `what` in the given container (`self.heavy` or `self.outside`), and meanwhile
    /// times the requests of the container `light`. The argument `service` is the target of the
    /// load [`What::Conversations`], and is unused otherwise. Returns the median milliseconds that
    /// `light` waited, and the number of answers that did not come within [`PATIENCE`].
    fn beside(&self, what: What, heavy: &Place, service: SocketAddr) -> Result<(f64, u32)> {
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            let load = scope.spawn(|| {
                heavy.within(|| match what {
                    What::Names => ask_names(&stop),
                    What::Conversations => converse(service, &stop),
                })
            });
            thread::sleep(BEFORE);
            let to = match what {
                What::Names => RESOLVER.parse()?,
                What::Conversations => self.service,
            };
            let answers = self.light.within(|| time_answers(to));
            stop.store(true, Ordering::Relaxed);
            load.join().map_err(|_| anyhow!("the load panicked"))??;
            answers
        })
    }
}

fn open(place: &Place, address: (&str, u16)) -> Result<UdpSocket> {
    place.within(|| Ok(UdpSocket::bind(address)?))
}

/// Answers every datagram like a name server that does not know the name (NXDOMAIN), until `stop`
/// is set.
fn answer(socket: &UdpSocket, stop: &AtomicBool) -> io::Result<()> {
    socket.set_read_timeout(Some(Duration::from_millis(200)))?;
    let mut message = [0; 512];
    while !stop.load(Ordering::Relaxed) {
        if let Ok((length, client)) = socket.recv_from(&mut message) {
            message[2..4].copy_from_slice(&[0x81, 0x83]);
            // Errors do not matter: the client may be gone already.
            drop(socket.send_to(&message[..length], client));
        }
    }
    Ok(())
}

/// A DNS query for the address of `q.outside.example`.
const QUESTION: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01q\x07outside\x07example\0\0\x01\0\x01";

fn ask_names(stop: &AtomicBool) -> Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(RESOLVER)?;
    while !stop.load(Ordering::Relaxed) {
        socket.send(QUESTION)?;
        thread::sleep(QUESTION_PAUSE);
    }
    Ok(())
}

fn converse(service: SocketAddr, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Ordering::Relaxed) {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        // Waits at most 1 ms for the answer, so that the load goes on without one. In orchd's
        // network, no answer comes once the container has used up its share of the connection
        // table.
        socket.set_read_timeout(Some(Duration::from_millis(1)))?;
        socket.send_to(QUESTION, service)?;
        drop(socket.recv(&mut [0; 512]));
    }
    Ok(())
}

/// Sends [`ANSWERS`] requests to the server at `from`, one after the other and each from a new
/// socket. Returns the median milliseconds of waiting, and the number of answers that did not come
/// within [`PATIENCE`]. The waits for these lost answers count for the median too.
fn time_answers(from: SocketAddr) -> Result<(f64, u32)> {
    let mut times = Vec::new();
    let mut lost = 0;
    for _ in 0..ANSWERS {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(from)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let began = Instant::now();
        socket.send(QUESTION)?;
        lost += u32::from(socket.recv(&mut [0; 512]).is_err());
        times.push(began.elapsed().as_secs_f64() * 1000.0);
        thread::sleep(PAUSE);
    }
    times.sort_by(f64::total_cmp);
    Ok((times[times.len() / 2], lost))
}

/// The main results as one sentence: for each kind of load, the median ratio of the waiting time
/// during the load from orchd's network to that during the load from outside of orchd.
fn headline(lines: &[Line]) -> Result<String> {
    let [names, conversations] = lines else {
        anyhow::bail!("both kinds of load are needed");
    };
    Ok(format!(
        "next to a noisy neighbor, a container waits {:.2} times as long for DNS and {:.2} times \
         as long for a service as when that load bypasses orchd",
        names.comparison()?.ratio.median,
        conversations.comparison()?.ratio.median
    ))
}

/// The page of results in Markdown: the machine, an explanation, and a table with a row for each
/// kind of load.
fn markdown(machine: &Machine, lines: &[Line]) -> Result<String> {
    let mut text = format!("# Shares\n\n{}\n", machine.markdown());
    text += "Milliseconds until a container gets a response while another one on its node \
             queries an unresponsive DNS server almost 1,000 times a second, or opens UDP \
             connections as fast as it can. Medians, with the range of the ratio in parentheses. \
             The aim is at most 2.00, with no response lost.\n\n\
             | request | load bypasses orchd | load through orchd | ratio | lost |\n\
             |---|---|---|---|---|\n";
    for line in lines {
        let all = line.comparison()?;
        let what = match line.what {
            What::Names => "external DNS names",
            What::Conversations => "a service",
        };
        let (outside, within, ratio) = (all.baseline.median, all.measured.median, all.ratio);
        writeln!(
            text,
            "| {what} | {outside:.2} | {within:.2} | {:.2} ({:.2}–{:.2}) | {} |",
            ratio.median, ratio.min, ratio.max, line.lost
        )?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_has_the_slowdown_of_dns_queries_and_of_connections_beside_a_flooding_container() {
        let lines = [(What::Names, 1.1), (What::Conversations, 1.5)].map(|(what, within)| Line {
            what,
            pairs: vec![(1.0, within)],
            lost: 0,
        });
        assert_eq!(
            headline(&lines).unwrap(),
            "next to a noisy neighbor, a container waits 1.10 times as long for DNS and 1.50 \
             times as long for a service as when that load bypasses orchd"
        );
    }
}
