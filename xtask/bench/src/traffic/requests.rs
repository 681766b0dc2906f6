//! What clients wait for when a node or a task fails, or packets are lost: at a virtual IP, over
//! Docker's overlay, and through HAProxy on that overlay.
//!
//! Hosts 1 to 3 run orchd, and hosts 4 to 6 a Docker swarm. In each, the client is on the first
//! host, one replica on the second, and two on the third. The three clients run at the same time.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::host::{daemon_path, set_link};
use orch_lab::lab::place::{Place, inspect};
use orch_lab::lab::requests::{self, Outcomes, Server};
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::story::cluster::Cluster;
use xtask_base::setup;
use xtask_base::wait::{self, secs};

use super::scene::create_swarm;
use crate::report::results::Results;
use crate::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;
use crate::run::Run;

const OVERLAY: &str = "Docker's overlay";
const HAPROXY: &str = "HAProxy";
const LINUX_TIMERS: &str = "short-timers=false";
const SLEEP: &str = "busybox:1.35 sleep 1000000";
/// Each measurement has a port of its own, and so begins without ejections.
const PORTS: std::ops::Range<u16> = 7000..7500;
const PULLED_CABLE: &str = "pulled cable";
const CLOSED_PORT: &str = "task stops listening";
const QUERIES: Metric =
    metric("0.5 % loss: p99 of ten queries", "ms").aim(Aim::Ratio(OVERLAY, Limit::AtMost(0.25)));

/// A client, and the addresses that it uses in turn.
struct Side {
    name: &'static str,
    client: Place,
    addresses: Vec<String>,
}

struct Scene {
    lab: Lab,
    sides: [Side; 3],
    /// Those of orchd and those of Docker. The first of each is alone on its host.
    replicas: [Vec<Place>; 2],
}

pub fn run(run: &mut Run) -> Result<Results> {
    setup::bench()?;
    let (mut failing, mut healthy) = (Samples::of(ORCHD), Samples::of(ORCHD));
    let mut ports = PORTS;
    let mut port = || ports.next().context("too many rounds");
    let scene = Scene::build(0)?;
    for round in run.each_round() {
        scene.measure_cost(round, port()?, &mut healthy)?;
        for event in [CLOSED_PORT, PULLED_CABLE] {
            scene.measure_failure(event, port()?, &mut failing)?;
        }
    }
    run.end(scene.lab)?;
    let scene = Scene::build(5)?;
    for _ in run.each_round() {
        scene.measure_loss(port()?, &mut failing)?;
    }
    run.end(scene.lab)?;
    let slowest = format!("{PULLED_CABLE}: slowest connection");
    let [own, haproxy] = [ORCHD, HAPROXY].map(|side| failing.median(metric(&slowest, "ms"), side));
    let headline = format!(
        "when a cable is pulled, the slowest new connection takes {own:.0} ms (HAProxy: \
         {haproxy:.0} ms); at 0.5 % loss, p99 of ten queries is {:.2} times that over Docker's \
         overlay",
        failing.ratio(QUERIES, OVERLAY)
    );
    Ok(Results::new("Requests during failures", headline)
        .table("## Failures and loss", failing.table())
        .table("## A healthy network", healthy.table()))
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl Scene {
    /// The clients' hosts lose this many of 1,000 frames in each direction.
    fn build(loss: u16) -> Result<Self> {
        let options = Options {
            engines_only: true,
            ..Options::daemons(6)
        };
        let lab = Lab::up(options.lossy(1, loss).lossy(4, loss))?;
        let (own, docker) = lab.hosts().split_at(3);
        let (side, replicas) = create_services(own)?;
        let ([overlay, haproxy], containers) = create_containers(docker)?;
        Ok(Self {
            lab,
            sides: [side, overlay, haproxy],
            replicas: [replicas, containers],
        })
    }

    fn serve(&self, port: u16) -> Result<[Vec<Server>; 2]> {
        let start = |replicas: &[Place]| -> Result<Vec<Server>> {
            replicas.iter().map(|it| Server::start(it, port)).collect()
        };
        Ok([start(&self.replicas[0])?, start(&self.replicas[1])?])
    }

    /// Runs all clients, and `event` beside them.
    fn load(
        &self,
        port: u16,
        seconds: u32,
        queries: u32,
        event: impl FnOnce() -> Result<()>,
    ) -> Result<Vec<Outcomes>> {
        let load = |side: &Side| {
            let addresses = side.addresses.iter();
            let servers = addresses.map(|address| format!("{address}:{port}").parse());
            let servers = servers.collect::<Result<Vec<SocketAddr>, _>>()?;
            requests::steady(&side.client, &servers, seconds, queries)
        };
        thread::scope(|scope| {
            let clients = (self.sides.each_ref()).map(|side| scope.spawn(move || load(side)));
            event()?;
            let ended = clients.map(|client| client.join().ok().context("a client panicked")?);
            ended.into_iter().collect()
        })
    }

    fn measure_failure(&self, event: &str, port: u16, samples: &mut Samples) -> Result<()> {
        let (mut servers, hosts) = (self.serve(port)?, self.lab.hosts());
        let set_links = |is_up| [1, 4].iter().try_for_each(|it| set_link(hosts[*it], is_up));
        let outcomes = self.load(port, 5, 0, || {
            // Between two connections, because one that is established cannot be retried.
            thread::sleep(Duration::from_millis(1005));
            if event == PULLED_CABLE {
                return set_links(false);
            }
            servers.iter_mut().for_each(|all| drop(all.remove(0)));
            Ok(())
        })?;
        let (failed, slowest) = (
            format!("{event}: failed connections of 200"),
            format!("{event}: slowest connection"),
        );
        for (side, outcomes) in self.sides.iter().zip(outcomes) {
            let none = metric(&failed, "total").aim(Aim::Value(Limit::Exactly(0.0)));
            samples.add(none, side.name, outcomes.failed.len() as f64);
            let time = milliseconds(outcomes.percentile(100, |it| it.first_answer));
            samples.add(metric(&slowest, "ms").at_most(100.0), side.name, time);
        }
        set_links(true)?;
        wait::until("all replicas to answer", secs(120), || {
            let nodes = lab::orchctl(hosts[0]).words("node ls").ok()?;
            ensure!(nodes.matches("Ready").count() == 3, "{nodes}");
            let servers = self.serve(port + 1000)?;
            let outcomes = self.load(port + 1000, 1, 0, || Ok(()))?;
            drop(servers);
            ensure!(
                outcomes.iter().all(|it| it.failed.is_empty()),
                "{outcomes:?}"
            );
            Ok(())
        })
    }

    fn measure_loss(&self, port: u16, samples: &mut Samples) -> Result<()> {
        let _servers = self.serve(port)?;
        for (side, outcomes) in self.sides.iter().zip(self.load(port, 10, 10, || Ok(()))?) {
            ensure!(outcomes.failed.is_empty(), "{:?}", outcomes.failed);
            let [queries, first] = [
                outcomes.percentile(99, |it| it.queries),
                outcomes.percentile(99, |it| it.first_answer),
            ];
            samples.add(QUERIES, side.name, milliseconds(queries));
            let connect = metric("0.5 % loss: p99 of a connect and one query", "ms");
            samples.add(connect, side.name, milliseconds(first));
        }
        Ok(())
    }

    /// Opens 10,000 connections, one after the other, to a service with short timers and to one
    /// without them. Client and server take turns, so the time is that of one CPU.
    fn measure_cost(&self, round: u32, port: u16, samples: &mut Samples) -> Result<()> {
        const BATCHES: u32 = 100;
        const BATCH: u32 = 100;
        let cluster = Cluster::new(&self.lab.hosts()[..3]);
        let (client, mut sides) = (&self.sides[0].client, Vec::new());
        for (name, service) in [(ORCHD, "short"), (LINUX_TIMERS, "long")] {
            let place = Place::container(self.lab.hosts()[2], &cluster.only(service)?.container)?;
            let address: SocketAddr =
                format!("{}:{port}", cluster.vip(service, "bench")?).parse()?;
            sides.push((name, address, Server::start(&place, port)?, place));
        }
        let resent = || -> Result<u64> {
            Ok(requests::retransmissions(client)? + requests::retransmissions(&sides[0].3)?)
        };
        let (before, mut times) = (resent()?, [Duration::ZERO; 2]);
        client.within(|| {
            for side in (0..BATCHES).flat_map(|batch| in_turn(round + batch, [0, 1])) {
                let began = Instant::now();
                (0..BATCH).try_for_each(|_| requests::request(sides[side].1, 0).map(drop))?;
                times[side] += began.elapsed();
            }
            Ok(())
        })?;
        let cost = metric("a new connection with one query", "µs");
        let cost = cost.aim(Aim::Ratio(LINUX_TIMERS, Limit::AtMost(1.02)));
        for ((name, ..), time) in sides.iter().zip(times) {
            samples.add(cost, name, milliseconds(time / (BATCHES * BATCH)) * 1e3);
        }
        let none = metric("retransmissions in 10,000 requests", "total");
        let none = none.aim(Aim::Value(Limit::Exactly(0.0)));
        samples.add(none, ORCHD, (resent()? - before) as f64);
        Ok(())
    }
}

/// The replicas keep their containers while their cable is pulled, as Docker's do.
fn create_services(hosts: &[Host]) -> Result<(Side, Vec<Place>)> {
    lab::on_all(hosts, |host| lab::start(host, Daemon::Orchd))?;
    lab::form_cluster(hosts, 1)?;
    let orchctl = |words: &str| lab::orchctl(hosts[0]).words(words).ok();
    orchctl("network create --driver overlay bench")?;
    orchctl("swarm update --host-loss-delay 10m")?;
    let create = |name: &str, flags: &str| {
        orchctl(&format!(
            "service create --network bench --name {name} --constraint node.hostname{flags} {SLEEP}"
        ))
    };
    create("client", "==n1")?;
    create("short", "==n3")?;
    create("long", "==n3 --label orch.endpoint.short-timers=false")?;
    orchctl("node update --availability pause n2")?;
    create("web", "!=n1 --replicas 2")?;
    orchctl("node update --availability active n2")?;
    orchctl("service scale web=3")?;
    let cluster = Cluster::new(hosts);
    let mut replicas = Vec::new();
    for task in cluster.running("web")? {
        replicas.push((cluster.host_of(&task)?, task.container));
    }
    replicas.sort_by_key(|(host, _)| host.number());
    ensure!(
        replicas.iter().map(|it| it.0.number()).eq([2, 3, 3]),
        "{replicas:?}"
    );
    let side = Side {
        name: ORCHD,
        client: Place::container(hosts[0], &cluster.only("client")?.container)?,
        addresses: vec![cluster.vip("web", "bench")?],
    };
    let places = replicas
        .iter()
        .map(|(host, id)| Place::container(*host, id));
    Ok((side, places.collect::<Result<_>>()?))
}

/// The overlay's client takes the replicas in turn, as with DNS round robin.
fn create_containers(hosts: &[Host]) -> Result<([Side; 2], Vec<Place>)> {
    create_swarm(hosts, "")?;
    let (mut places, mut addresses) = (Vec::new(), Vec::new());
    for (number, host) in [0, 1, 2, 2].map(|it| hosts[it]).into_iter().enumerate() {
        let name = format!("c{number}");
        let run = format!("run --detach --name {name} --network bench {SLEEP}");
        lab::docker(host, Daemon::Engine).words(&run).ok()?;
        places.push(Place::container(host, &name)?);
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        addresses.push(inspect(host, &name, format)?);
    }
    let (client, addresses) = (places.remove(0), addresses.split_off(1));
    let mut config = format!(
        "global\n maxconn 1000\nlisten all\n mode tcp\n timeout connect 5s\n timeout client 1m\n \
         timeout server 1m\n balance leastconn\n retries 3\n option redispatch 1\n \
         bind 127.0.0.1:{0}-{1},127.0.0.1:{2}-{3}\n",
        PORTS.start,
        PORTS.end,
        PORTS.start + 1000,
        PORTS.end + 1000
    );
    for address in &addresses {
        writeln!(config, " server {address} {address}")?;
    }
    let file = Path::new(lab::RUN).join("requests.cfg");
    fs::write(&file, config)?;
    let haproxy = client.cmd("haproxy")?.env("PATH", daemon_path());
    haproxy.args(["-D", "-f"]).arg(&file).ok()?;
    let side = |name, addresses| Side {
        name,
        client: client.clone(),
        addresses,
    };
    let sides = [
        side(OVERLAY, addresses),
        side(HAPROXY, vec!["127.0.0.1".to_owned()]),
    ];
    Ok((sides, places))
}
