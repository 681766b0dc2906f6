//! Short TCP timers and retries, as clients in containers see them.

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use orch_lab::lab::place::Place;
use orch_lab::lab::requests::{self, Server};
use orch_lab::lab::{CLIENT, Host, Options, host};
use orch_lab::story::stage::{SOON, Stage, contains, ensure};
use regex::Regex;
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PORT: u16 = 7000;
const SLEEP: &str = "busybox:1.35 sleep 1000000";

/// The service `web` with a task on each node, and a client on n1, under a policy.
struct Web<'a> {
    stage: &'a Stage,
    n1: Host,
    client: Place,
    vip: SocketAddr,
    /// In the order of their nodes.
    servers: Vec<Server>,
}

impl<'a> Web<'a> {
    fn create(stage: &'a Stage, network: &str) -> Result<Self> {
        let n1 = stage.host(1)?;
        stage.orchctl(
            n1,
            &format!("network create --driver overlay {network} net"),
        )?;
        for flags in [
            "--name client --constraint node.hostname==n1 --label orch.policy.to=web",
            "--name web --mode global --label orch.policy.from=client --publish 7000:7000 \
             --label orch.endpoint.publish.7000/tcp.rate=100/m",
        ] {
            let create = format!("service create --detach --init --network net {flags} {SLEEP}");
            stage.orchctl(n1, &create)?;
        }
        let mut tasks = Vec::new();
        for task in stage.running("web", 3)? {
            tasks.push((stage.cluster.host_of(&task)?, task.container));
        }
        tasks.sort_by_key(|(host, _)| host.number());
        let serve =
            |(host, id): &(Host, String)| Server::start(&Place::container(*host, id)?, PORT);
        let web = Self {
            stage,
            n1,
            client: Place::container(n1, &stage.running("client", 1)?[0].container)?,
            vip: format!("{}:{PORT}", stage.cluster.vip("web", "net")?).parse()?,
            servers: tasks.iter().map(serve).collect::<Result<_>>()?,
        };
        web.trace_says("one of 3 healthy tasks")?;
        Ok(web)
    }

    fn trace(&self) -> Result<String> {
        self.stage.orchctl(self.n1, "net trace client.1 web:7000")
    }

    fn trace_says(&self, words: &str) -> Result<()> {
        wait::until(words, SOON, || contains(&self.trace()?, &[words]))
    }

    /// Waits until the first SYN timer is in this range of milliseconds.
    fn await_syn_timer(&self, range: std::ops::Range<u32>) -> Result<()> {
        let timer = Regex::new(r"SYN is repeated after (\d+) ms")?;
        wait::until("the timer", Duration::from_secs(60), || {
            let trace = self.trace()?;
            let found = timer.captures(&trace).and_then(|it| it[1].parse().ok());
            ensure(found.is_some_and(|timer| range.contains(&timer)), &trace)
        })
    }

    fn serves_all(&self, claim: &str, seconds: u32) -> Result<()> {
        let failed = requests::steady(&self.client, &[self.vip], seconds, 3)?.failed;
        let checked = ensure(failed.is_empty(), format!("{failed:?}"));
        self.stage.holds(claim, checked)
    }

    fn ejects_nothing(&self) -> Result<()> {
        let why = self.stage.orchctl(self.n1, "why web")?;
        let checked = ensure(!why.contains("EJECTED"), why);
        self.stage.holds("no healthy task is ejected", checked)
    }
}

#[test]
fn no_connection_fails_when_a_task_stops_listening_or_a_cable_is_pulled() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::CutLink], |stage| {
        let mut web = Web::create(stage, "")?;
        web.await_syn_timer(20..1000)?;
        // A rate limit counts each connection of an outside client once, as before.
        let published = [format!("{}:{PORT}", web.n1.address()).parse()?];
        let outside = requests::steady(&Place::Namespace(CLIENT.to_owned()), &published, 2, 0)?;
        ensure(outside.failed.is_empty(), format!("{:?}", outside.failed))?;
        drop(web.servers.pop());
        web.serves_all("a refusal is retried", 2)?;
        host::set_link(stage.host(2)?, false)?;
        web.serves_all("so is silence", 3)?;
        host::set_link(stage.host(2)?, true)?;

        let label = "orch.endpoint.short-timers";
        stage.orchctl(
            web.n1,
            &format!("service update -d --label-add {label}=false web"),
        )?;
        web.trace_says("one end has")?;
        stage.orchctl(web.n1, "swarm update --short-timers=false")?;
        web.trace_says("short ones are off in this cluster")
    })
}

#[test]
fn timers_follow_a_distant_node_with_loss_and_encryption_and_eject_nothing() -> Result<()> {
    let options = Options::swarm(3).delayed(3, 80).lossy(3, 5);
    let faults = [Fault::DisturbedUnderlay, Fault::EncryptionChange];
    in_lab_with(options, &faults, |stage| {
        let web = Web::create(stage, "--opt encrypted")?;
        web.await_syn_timer(320..1000)?;
        web.serves_all("no connection fails", 10)?;
        web.ejects_nothing()
    })
}

#[test]
fn saturated_cpus_fail_no_connection_and_eject_nothing() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::EncryptionChange], |stage| {
        // Without the kernel's WireGuard, each packet also waits for a process.
        let web = Web::create(stage, "--opt encrypted")?;
        web.await_syn_timer(20..1000)?;
        web.client.within(|| Ok(TcpStream::connect(web.vip)?))?;
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..8 * thread::available_parallelism()?.get() {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let served = web.serves_all("no connection fails", 15);
            is_over.store(true, Ordering::Relaxed);
            served
        })?;
        web.ejects_nothing()
    })
}
