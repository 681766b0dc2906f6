//! A cluster of 32 real nodes grows, deploys, and loses its leader and a quarter of its nodes.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, crowd, host};
use orch_lab::sleep::get;
use orch_lab::story::cluster::{Cluster, Task};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait::{self, secs};
use xtask_base::workspace::Build;

use crate::support::faults::Fault;
use crate::support::group;
use crate::support::harness::in_lab_with;

const HOSTS: u8 = 32;
const TASKS: usize = 200;
const PORT: u16 = 8080;
/// All nodes share a few CPUs, so each step takes far longer than in a real cluster.
const STEP: Duration = secs(240);
const TICK: &str = "--tick=250ms";
const REQUEST_TIMEOUT: Duration = secs(20);
const REQUEST_PAUSE: Duration = Duration::from_millis(100);

/// `ORCH_NODES` sets another number, at least 8. The tasks and the lost nodes follow it.
#[test]
fn thirty_two_nodes_serve_through_an_update_a_lost_leader_and_eight_lost_nodes() -> Result<()> {
    let count = env::var("ORCH_NODES").map_or(Ok(HOSTS), |count| count.parse())?;
    ensure!(count >= 8, "ORCH_NODES must be at least 8");
    // Idle debug builds of this many daemons would fill a CPU.
    Build::Release.choose();
    let options = Options {
        engines_only: true,
        ..Options::daemons(count)
    };
    let faults = [
        Fault::MembershipChange,
        Fault::EncryptionChange,
        Fault::CutLink,
    ];
    in_lab_with(options, &faults, |stage| {
        let scene = Scene {
            stage,
            hosts: stage.cluster.hosts(),
            tasks: TASKS * usize::from(count) / usize::from(HOSTS),
        };
        timed("all nodes have joined", || scene.join())?;
        timed("all tasks run and respond", || scene.deploy())?;
        timed("the update is complete", || scene.update_under_requests())?;
        let leader = group::leader(stage, stage.host(1)?)?;
        scene.lose("the leader", &[leader])?;
        let quarter = &scene.hosts[scene.hosts.len() * 3 / 4..];
        scene.lose("a quarter of the nodes", quarter)
    })
}

fn timed<T>(claim: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let outcome = step().with_context(|| claim.to_owned())?;
    println!("{REPORT}{claim} after {:.0?}", began.elapsed());
    Ok(outcome)
}

struct Scene<'a> {
    stage: &'a Stage,
    /// The first three are managers.
    hosts: &'a [Host],
    tasks: usize,
}

impl Scene<'_> {
    fn join(&self) -> Result<()> {
        crowd::pin_neighbours(self.hosts)?;
        crowd::grow(self.hosts, 0, &[TICK])?;
        crowd::prefer_daemons(self.hosts)?;
        group::await_managers(self.stage, self.hosts[0], &self.hosts[..3])
    }

    /// Pushes an image that only the first host's engine has, and whose `/version` has this text.
    fn push(&self, version: &str) -> Result<()> {
        let script = format!(
            "set -e; export DOCKER_HOST=$ENGINE_HOST
             docker run --name maker busybox:1.35 sh -c \
                 'mkdir /www; echo {version} >/www/version; head -c 2000000 /dev/urandom >/bulk'
             docker commit maker app:{version}; docker rm maker
             orchctl image push app:{version}"
        );
        let push = lab::shell(self.hosts[0], &script);
        push.limit(STEP).ok().map(drop)
    }

    fn deploy(&self) -> Result<()> {
        self.push("1")?;
        let (tasks, at_once) = (self.tasks, self.hosts.len());
        // A task stops after 2 s even if a node still sends it clients, and nodes that wait for a
        // CPU can take longer. httpd ignores SIGTERM, so it serves them for this much longer.
        let grace = wait::patient(secs(2)).as_secs();
        for command in [
            "network create --driver overlay --opt encrypted --subnet 10.20.0.0/22 private",
            &format!(
                "service create -d --name web --replicas {tasks} --network private -p {PORT}:80 \
                 --stop-grace-period {grace}s --update-parallelism {at_once} --update-monitor 1ms \
                 app:1 httpd -f -h /www"
            ),
            "service create -d --name client --network private --constraint node.hostname==n4 \
             --stop-signal KILL busybox:1.35 sleep 1d",
        ] {
            self.stage.orchctl(self.hosts[0], command)?;
        }
        let tasks = self.await_service(self.hosts, "1")?;
        let nodes = BTreeSet::from_iter(tasks.iter().map(|task| &task.node)).len();
        ensure!(nodes == self.hosts.len(), "only {nodes} nodes have a task");
        Ok(())
    }

    /// Waits until all tasks run on these hosts, and respond with `version` through the encrypted
    /// network and through each host's published port.
    fn await_service(&self, hosts: &[Host], version: &str) -> Result<Vec<Task>> {
        let cluster = Cluster::new(hosts);
        let tasks = slowly("the tasks to run", || {
            let tasks = cluster.running("web")?;
            let ready = node_ids(hosts[0], "ready")?;
            let running = tasks.iter().filter(|task| ready.contains(&task.node));
            let running = running.count();
            ensure!(running == self.tasks, "{running} run on ready nodes");
            Ok(tasks)
        })?;
        let (inside, network) = (client(&cluster)?, cluster.network("private")?);
        let private = tasks.iter().map(|task| Target {
            place: inside.clone(),
            address: format!("{}:80", task.addresses[&network]),
        });
        for target in private.chain(hosts.iter().copied().map(Target::published)) {
            wait::until(&target.address, secs(30), || {
                contains(&target.version()?, &[version])
            })?;
        }
        Ok(tasks)
    }

    fn update_under_requests(&self) -> Result<()> {
        self.push("2")?;
        let cluster = &self.stage.cluster;
        let published = Vec::from_iter(self.hosts.iter().copied().map(Target::published));
        let private = [Target {
            place: client(cluster)?,
            address: format!("{}:80", cluster.vip("web", "private")?),
        }];
        let is_done = AtomicBool::new(false);
        let requests = thread::scope(|scope| {
            let clients = [&published[..], &private]
                .map(|targets| scope.spawn(|| request_until(&is_done, targets)));
            let updated = self.update();
            is_done.store(true, Ordering::Relaxed);
            let counts = clients.map(|client| client.join().ok().context("a client panicked")?);
            updated.and(counts.into_iter().sum::<Result<usize>>())
        })?;
        println!("{REPORT}none of {requests} requests has failed");
        self.await_service(self.hosts, "2").map(drop)
    }

    fn update(&self) -> Result<()> {
        let command = "service update -d --image app:2 web";
        self.stage.orchctl(self.hosts[0], command)?;
        slowly("the update", || {
            let status = &self.stage.cluster.service("web")?["UpdateStatus"];
            ensure!(status["State"] == "completed", "{status}");
            Ok(())
        })
    }

    /// Cuts these hosts off at once, and lets them return when the others have taken over.
    fn lose(&self, what: &str, lost: &[Host]) -> Result<()> {
        let mut others = self.hosts.to_vec();
        others.retain(|host| !lost.contains(host));
        timed(&format!("without {what}, all tasks respond"), || {
            lab::on_all(lost, |host| host::set_link(host, false))?;
            await_down(others[0], lost.len())?;
            self.await_service(&others, "2")
        })?;
        timed(&format!("with {what} back, no old task runs"), || {
            lab::on_all(lost, |host| host::set_link(host, true))?;
            await_down(others[0], 0)?;
            slowly("the replaced tasks to stop", || {
                let running = self.hosts.iter().map(|host| {
                    let containers = host.api(Daemon::Engine).want("/containers/json")?;
                    Ok(containers.as_array().map_or(0, Vec::len))
                });
                let running = running.sum::<Result<usize>>()?;
                ensure!(running == self.tasks + 1, "{running} containers run");
                Ok(())
            })?;
            self.await_service(self.hosts, "2").map(drop)
        })
    }
}

/// Polls only once a second, because listing all tasks competes with the nodes for the CPUs.
fn slowly<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    wait::until(what, STEP, || {
        attempt().inspect_err(|_| thread::sleep(secs(1)))
    })
}

fn node_ids(manager: Host, state: &str) -> Result<BTreeSet<String>> {
    let mut nodes = group::nodes(manager)?;
    nodes.retain(|node| node["Status"]["State"] == state);
    let ids = nodes.iter().filter_map(|node| node["ID"].as_str());
    Ok(ids.map(str::to_owned).collect())
}

fn await_down(manager: Host, count: usize) -> Result<()> {
    slowly(&format!("{count} nodes to be down"), || {
        let down = node_ids(manager, "down")?.len();
        ensure!(down == count, "{down} are");
        Ok(())
    })
}

/// The container of the service `client`.
fn client(cluster: &Cluster) -> Result<Place> {
    let task = slowly("the client to run", || cluster.only("client"))?;
    Place::container(cluster.host_of(&task)?, &task.container)
}

/// A web server's address, and the place from which it is called.
struct Target {
    place: Place,
    address: String,
}

impl Target {
    fn published(host: Host) -> Self {
        Self {
            place: Place::Namespace(CLIENT.to_owned()),
            address: format!("{}:{PORT}", host.address()),
        }
    }

    fn version(&self) -> Result<String> {
        let server: SocketAddr = self.address.parse()?;
        let response = self.place.within(|| {
            let stream = TcpStream::connect_timeout(&server, REQUEST_TIMEOUT)?;
            stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
            get(stream, "/version")
        });
        response.with_context(|| format!("a request to {server} has failed"))
    }
}

/// Calls the targets in turn, and returns the number of requests.
fn request_until(is_done: &AtomicBool, targets: &[Target]) -> Result<usize> {
    let mut requests = 0;
    while !is_done.load(Ordering::Relaxed) {
        targets[requests % targets.len()].version()?;
        requests += 1;
        thread::sleep(REQUEST_PAUSE);
    }
    Ok(requests)
}
