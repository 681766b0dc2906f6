//! How long a changed policy or a new ban takes to be in force, and how much CPU time it costs.

use std::io::{ErrorKind, Read as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Host, probe};
use orch_lab::story::cluster::Cluster;
use serde_json::json;
use xtask_base::wait::{self, secs};

use crate::report::results::Results;
use crate::report::samples::{Metric, Samples, in_turn, metric};
use crate::run::Run;
use crate::swarm::{self, Kind, Swarm};

const PORT: u16 = 7000;
const FULL: &str = "large policy";
const ROWS: [Metric; 5] = [
    metric("rule removal: new connections are refused", "ms").at_most(1000.0),
    metric("rule removal: an open connection is reset", "ms").at_most(1000.0),
    metric("CPU time to remove and add a rule", "ms"),
    metric("ban: the client is blocked on all nodes", "ms").at_most(1000.0),
    metric("CPU time to add and remove a ban", "ms"),
];
/// Longer than a node goes on looking for denied connections.
const AFTERMATH: Duration = secs(2);
/// A connection that takes longer counts as blocked.
const SILENCE: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(2);

/// A client on the worker, and its server on a follower.
struct Scene<'a> {
    swarm: &'a Swarm,
    leader: Host,
    client: Place,
    server: SocketAddr,
}

pub fn run(run: &mut Run) -> Result<Results> {
    let (lab, swarms) = swarm::start(&[Kind::Orchd, Kind::Orchd], 4)?;
    let (full, empty) = (Scene::new(&swarms[0])?, Scene::new(&swarms[1])?);
    full.fill()?;
    let mut samples = Samples::of(FULL);
    for round in run.each_round() {
        for (side, scene) in in_turn(round, [("one rule", &empty), (FULL, &full)]) {
            for (metric, value) in ROWS.into_iter().zip(scene.play()?) {
                samples.add(metric, side, value);
            }
        }
    }
    run.end(lab)?;
    let [_, reset, _, banned, _] = ROWS.map(|metric| samples.median(metric, FULL));
    let headline = format!(
        "with 10,000 rules and 100,000 bans, removing a rule resets its connections after \
         {reset:.0} ms, and a ban takes effect after {banned:.0} ms"
    );
    let note = "The large policy has 10,000 rules and 100,000 bans.";
    Ok(Results::new("Changes of policy and bans", headline).table(note, samples.table()))
}

impl<'a> Scene<'a> {
    fn new(swarm: &'a Swarm) -> Result<Self> {
        let &[leader, follower, _, worker] = swarm.hosts() else {
            bail!("the lab should have four hosts");
        };
        let cluster = Cluster::new(swarm.hosts());
        swarm.make_network("net")?;
        let start = |name: &str, host: Host, options: &str| {
            let create = format!(
                "service create --quiet --name {name} --network net {options} \
                 --constraint node.hostname=={} busybox:1.35 sleep 1000000",
                host.name()
            );
            lab::orchctl(leader).words(&create).ok()?;
            Place::container(host, &cluster.only(name)?.container)
        };
        let options = format!("--publish {PORT}:{PORT} --label orch.policy.from=web");
        probe::serve(&start("db", follower, &options)?, "db", PORT, &[])?;
        Ok(Self {
            client: start("web", worker, "")?,
            server: SocketAddr::new(cluster.vip("db", "net")?.parse()?, PORT),
            swarm,
            leader,
        })
    }

    /// Adds 1,000 services with ten rules each, and the bans.
    fn fill(&self) -> Result<()> {
        for number in 0..1000 {
            let rules = (1..=10).map(|step| format!("other-{} 80", (number + step) % 1000));
            let spec = json!({
                "Name": format!("other-{number}"),
                "Labels": { "orch.policy.from": Vec::from_iter(rules).join(",") },
                "TaskTemplate": { "ContainerSpec": { "Image": "busybox:1.35" } },
                "Mode": { "Replicated": { "Replicas": 0 } },
            });
            self.post("/services/create", &spec)?;
        }
        for batch in 0..20 {
            let ranges = (0..5000).map(|it| Ipv4Addr::from(0xc612_0000_u32 + batch * 5000 + it));
            self.post("/orch/bans", &json!({ "Ranges": Vec::from_iter(ranges) }))?;
        }
        thread::sleep(secs(10));
        Ok(())
    }

    fn post(&self, path: &str, body: &serde_json::Value) -> Result<()> {
        let (status, text) = self.swarm.api(self.leader).post(path, &body.to_string())?;
        ensure!(status < 300, "{path}: {status} {text}");
        Ok(())
    }

    /// The figures of [`ROWS`].
    fn play(&self) -> Result<[f64; 5]> {
        let ([refused, reset], of_rule) = self.with_cost(|| self.remove_rule())?;
        let (blocked, of_ban) = self.with_cost(|| self.ban())?;
        Ok([refused, reset, of_rule, blocked, of_ban].map(|seconds| seconds * 1e3))
    }

    /// Also returns the CPU seconds of all daemons, without what they use when idle.
    fn with_cost<T>(&self, change: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
        let used = || -> Result<f64> {
            let hosts = self.swarm.hosts().iter();
            hosts
                .map(|host| self.swarm.process(*host)?.cpu_seconds())
                .sum()
        };
        let (began, before) = (Instant::now(), used()?);
        let result = change()?;
        thread::sleep(AFTERMATH);
        let after = used()?;
        thread::sleep(began.elapsed());
        Ok((result, (after - before) - (used()? - after)))
    }

    fn allow(&self, peer: &str) -> Result<()> {
        let mut service = self.swarm.api(self.leader).want("/services/db")?;
        service["Spec"]["Labels"]["orch.policy.from"] = peer.into();
        let path = format!(
            "/services/db/update?version={}",
            service["Version"]["Index"]
        );
        self.post(&path, &service["Spec"])
    }

    /// The seconds until new connections are refused, and until an open one is reset.
    fn remove_rule(&self) -> Result<[f64; 2]> {
        self.client.within(|| {
            let connect = || TcpStream::connect_timeout(&self.server, SILENCE);
            let mut open = wait::until("a connection", secs(10), || Ok(connect()?))?;
            open.set_read_timeout(Some(secs(10)))?;
            let began = Instant::now();
            self.allow("none")?;
            while !connect().is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused) {
                ensure!(began.elapsed() < secs(10), "connections are not refused");
                thread::sleep(POLL);
            }
            let refused = began.elapsed();
            let read = open.read(&mut [0]).map_err(|error| error.kind());
            ensure!(read == Err(ErrorKind::ConnectionReset), "{read:?}");
            let reset = began.elapsed();
            self.allow("web")?;
            Ok([refused, reset].map(|it| it.as_secs_f64()))
        })
    }

    /// The seconds until the last node stops answering the client.
    fn ban(&self) -> Result<f64> {
        let (ban, outside) = (
            json!({ "Ranges": [lab::client_address()] }),
            Place::Namespace(CLIENT.to_owned()),
        );
        let port_of = |host: Host| anyhow::Ok(SocketAddr::new(host.address().parse()?, PORT));
        // A port that is silent already would look like a fast ban.
        lab::on_all(self.swarm.hosts(), |host| {
            let connect = || Ok(TcpStream::connect_timeout(&port_of(host)?, SILENCE)?);
            outside.within(connect).map(drop)
        })?;
        let began = Instant::now();
        self.post("/orch/bans", &ban)?;
        let blocked = |host: Host| {
            let port = port_of(host)?;
            loop {
                let attempt = began.elapsed();
                ensure!(attempt < secs(10), "{port} still answers");
                match TcpStream::connect_timeout(&port, SILENCE) {
                    Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(attempt),
                    connected => drop(connected?),
                }
                thread::sleep(POLL);
            }
        };
        let latest = AtomicU64::new(0);
        lab::on_all(self.swarm.hosts(), |host| {
            let delay = outside.within(|| blocked(host))?;
            latest.fetch_max(delay.as_micros().try_into()?, Ordering::Relaxed);
            Ok(())
        })?;
        self.post("/orch/bans/remove", &ban)?;
        Ok(Duration::from_micros(latest.into_inner()).as_secs_f64())
    }
}
