//! Measures how long a container waits for answers while another one on the same host sends very
//! many requests. Both are on an overlay network of orchd. For comparison, the same load comes from
//! a container outside of orchd, on a bridge network made with `docker network create`.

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

use crate::report::results::Results;
use crate::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;
use crate::run::Run;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    /// DNS queries for names outside of the cluster. The name server of `heavy` and `outside` does
    /// not answer.
    Names,
    /// Requests to a service over UDP, each from another port.
    Conversations,
}

const BYPASS: &str = "load outside orchd";
const AIM: Aim = Aim::Ratio(BYPASS, Limit::AtMost(2.0));
const LOADS: [(What, Metric); 2] = [
    (
        What::Names,
        metric("external DNS lookup during a DNS flood", "ms").aim(AIM),
    ),
    (
        What::Conversations,
        metric("UDP request during a flood of new flows", "ms").aim(AIM),
    ),
];
const LOST: Metric = metric("lost responses", "total").at_most(0.0);

pub fn run(run: &mut Run) -> Result<Results> {
    let lab = Lab::up(Options::swarm(1))?;
    let host = *lab.hosts().first().context("a lab has hosts")?;
    let stop = &AtomicBool::new(false);
    let samples = thread::scope(|scope| {
        let measured = Scene::build(host).and_then(|scene| {
            for place in [&scene.server, &scene.outside_server] {
                let socket = open(place, ("0.0.0.0", PORT))?;
                scope.spawn(move || answer(&socket, stop));
            }
            let resolver = open(&Place::Host(host), ("127.0.0.1", 53))?;
            scope.spawn(move || answer(&resolver, stop));
            scene.measure(run)
        });
        stop.store(true, Ordering::Relaxed);
        measured
    })?;
    run.end(lab)?;
    let [dns, service] = LOADS.map(|(_, metric)| samples.ratio(metric, BYPASS));
    let headline = format!(
        "next to a noisy neighbor, a container waits {dns:.2} times as long for DNS and \
         {service:.2} times as long for a service as when that load bypasses orchd"
    );
    Ok(Results::new("Noisy neighbors", headline).table("", samples.table()))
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

    fn measure(&self, run: &Run) -> Result<Samples> {
        let mut samples = Samples::of(ORCHD);
        let sides = [
            (BYPASS, &self.outside, self.outside_service),
            (ORCHD, &self.heavy, self.service),
        ];
        for round in run.each_round() {
            for (what, metric) in LOADS {
                for (side, source, service) in in_turn(round, sides) {
                    let (latency, lost) = self.beside(what, source, service)?;
                    samples.add(metric, side, latency);
                    samples.count(LOST, side, lost.into());
                }
            }
        }
        Ok(samples)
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
