//! Tests of how clients reach services and containers:
//!
//! - The options of `--endpoint-opt`: a client stays with one task, only some clients may connect,
//!   and a task stops only after its connections have ended.
//! - With DNS round robin, the address of a stopped task leads to another task of its service.
//! - Tasks resolve the names of containers of `docker run`.
//! - If a host's process already holds a published port, `service ps` names that process.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use orch_ebpf_common::DropReason;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, client_address, host, probe};
use orch_lab::story::cluster::Task;
use orch_lab::story::names;
use orch_lab::story::stage::{Stage, ensure};
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::{in_swarm, in_watched_lab};

/// The port on which a process of a host listens in these scenarios.
const TAKEN: u16 = 18_080;

/// The id of the Redis server that answers when the machine `place` connects to this address.
fn answering(place: &str, address: &str) -> Result<String> {
    let asked = host::cmd_on(place, "timeout")?
        .words("3 redis-cli -h")
        .arg(address)
        .words("info server")
        .output()?;
    let mut lines = asked.stdout.lines();
    match lines.find_map(|line| line.strip_prefix("run_id:")) {
        Some(id) => Ok(id.to_owned()),
        None => bail!("{place} gets no answer at {address}: {}", asked.shown()),
    }
}

fn answers(stage: &Stage, place: &str, address: &str) -> Result<()> {
    let reached = xtask_base::wait::until("an answer", orch_lab::story::stage::SOON, || {
        answering(place, address)
    });
    stage.holds(&format!("{place} is answered at {address}"), reached)?;
    Ok(())
}

fn refuses(stage: &Stage, place: &str, address: &str) -> Result<()> {
    let refused =
        xtask_base::wait::until(
            "a refusal",
            orch_lab::story::stage::SOON,
            || match answering(place, address) {
                Ok(id) => bail!("{id} answers"),
                Err(_) => Ok(()),
            },
        );
    stage.holds(&format!("{place} is refused at {address}"), refused)
}

#[test]
fn endpoint_options_set_affinity_and_allowed_clients_of_a_published_port() -> Result<()> {
    in_watched_lab(lab::Options::swarm(2), |stage, watch| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(
            n1,
            "service create --name redis --replicas 4 -p 6379:6379 --endpoint-opt \
             affinity=client-ip:600 redis:7",
        )?;
        stage.running("redis", 4)?;
        for host in [n1, n2] {
            answers(stage, CLIENT, &host.address())?;
        }
        let seen = (0..8).map(|_| answering(CLIENT, &n1.address()));
        let seen = seen.collect::<Result<BTreeSet<_>>>()?;
        stage.holds("with affinity, a client always reaches the same task", {
            ensure(seen.len() == 1, format!("{seen:?}"))
        })?;
        stage.orchctl(n1, "service update --endpoint-opt-rm affinity redis")?;
        let mut met = BTreeSet::new();
        let several = xtask_base::wait::until("two tasks", orch_lab::story::stage::SOON, || {
            met.insert(answering(CLIENT, &n1.address())?);
            ensure(met.len() > 1, format!("{met:?}"))
        });
        stage.holds("without affinity, a client reaches several tasks", several)?;
        watch.allow(Fault::Drops(DropReason::SourceDenied))?;
        watch.allow(Fault::MissingTasks)?;

        let deny = format!(
            "service update --endpoint-opt publish.6379/tcp.deny={} redis",
            client_address()
        );
        stage.orchctl(n1, &deny)?;
        refuses(stage, CLIENT, &n1.address())?;
        answers(stage, &n2.name(), &n1.address())?;
        let only = format!(
            "service update --endpoint-opt-rm publish.6379/tcp.deny --endpoint-opt \
             publish.6379/tcp.allow={} redis",
            client_address()
        );
        stage.orchctl(n1, &only)?;
        answers(stage, CLIENT, &n1.address())?;
        refuses(stage, &n2.name(), &n1.address())?;

        let there = format!(
            "service update --publish-rm 6379 --publish-add {}:6379:6379 redis",
            n2.address()
        );
        stage.orchctl(n1, &there)?;
        answers(stage, CLIENT, &n2.address())?;
        refuses(stage, CLIENT, &n1.address())
    })
}

pub fn hostname_has_an_ipv4_address_in_each_network_from_the_start(stage: &Stage) -> Result<()> {
    let manager = stage.host(1)?;
    let operator = crate::volumes::Operator { stage, manager };
    operator.run(
        "orchctl network create -d overlay front
         orchctl network create -d overlay --internal back",
    )?;
    for (name, flags) in [
        ("plain", ""),
        ("fqdn", "--hostname app.example.com"),
        ("ipv4", "--sysctl net.ipv6.conf.all.disable_ipv6=1"),
    ] {
        operator.run(&format!(
            "orchctl service create -d --init --name {name} {flags} --replicas 2 \
             --network front --network back busybox:1.35 \
             sh -c '(grep $HOSTNAME /etc/hosts || echo none) >/own; sleep 1d'"
        ))?;
        for task in stage.running(name, 2)? {
            let addresses = wait::until("the task's copy of its entries", secs(30), || {
                let copied = stage.script(&task, "cut -f1 /own")?.stdout;
                ensure(!copied.is_empty(), "it is not written yet")?;
                Ok(copied)
            })?;
            let is_plain = addresses.lines().count() == 2 && !addresses.contains(':');
            ensure(is_plain, format!("{name}: {addresses}"))?;
        }
    }
    Ok(())
}

#[test]
fn invalid_endpoint_options_are_refused_with_the_reason() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        for (option, words) in [
            ("--endpoint-opt affinty=client-ip", "affinty is not known"),
            ("--label orch.endpoint.dsr=yes", "\"true\" or \"false\""),
            (
                "--endpoint-opt publish.80/tcp.deny=10.0.0.0/8",
                "not published",
            ),
        ] {
            let create = format!("service create --name web {option} redis:7");
            crate::support::harness::refused(stage, n1, &create, &[words])?;
        }
        Ok(())
    })
}

#[test]
fn address_of_a_recently_stopped_dnsrr_task_leads_to_another_task_of_its_service() -> Result<()> {
    in_swarm(2, |stage| {
        let n1 = stage.host(1)?;
        let create = "network create --driver overlay --subnet 10.0.10.0/24 --attachable sandbox";
        stage.orchctl(n1, create)?;
        stage.orchctl(n1, "service create --name asker --network sandbox redis:7")?;
        let stock = lab::docker(n1, Daemon::Orchd).words(
            "service create -d --name plain --replicas 2 --endpoint-mode dnsrr --network sandbox \
             -p 6379:6379 redis:7",
        );
        stage.holds("docker publishes a dnsrr service", stock.ok())?;
        stage.running("plain", 2)?;
        answers(stage, CLIENT, &n1.address())?;
        let asker = stage.running("asker", 1)?.remove(0);
        let before = stage.cluster.addresses("plain", "sandbox")?;
        stage.orchctl(n1, "service scale plain=1")?;
        stage.running("plain", 1)?;
        let left = stage.cluster.addresses("plain", "sandbox")?;
        let gone: Vec<_> = before.difference(&left).collect();
        let [gone] = gone[..] else {
            bail!("{before:?} became {left:?}");
        };
        names::resolves(
            stage,
            &asker,
            "plain",
            "the service's name resolves to the remaining task",
            &left,
        )?;
        let ping = format!("timeout 3 redis-cli -h {gone} ping");
        stage.inside_until(
            &asker,
            &ping,
            "a client with the old address is answered",
            |output| ensure(output.stdout.trim() == "PONG", output.shown()),
        )?;
        Ok(())
    })
}

#[test]
fn task_resolves_docker_run_containers_of_its_network_by_name_alias_and_id() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let create = "network create --driver overlay --subnet 10.0.10.0/24 --attachable sandbox";
        stage.orchctl(n1, create)?;
        let asker = "service create --name asker --network sandbox --constraint \
                     node.hostname==n1 redis:7";
        stage.orchctl(n1, asker)?;
        let asker = stage.running("asker", 1)?.remove(0);
        let known = || Ok(lab::docker(n2, Daemon::Engine).words("network inspect sandbox"));
        let claim = "n2's own engine has the network";
        stage.until(&n2.name(), claim, known, |output| {
            ensure(output.success(), output.shown())
        })?;
        let run = "run -d --name tool --network sandbox --network-alias box redis:7";
        let args: Vec<&str> = run.split_whitespace().collect();
        let started = stage.engine(n2, &args)?;
        stage.holds("a guest runs on n2", {
            ensure(started.success(), started.shown())
        })?;
        let id: String = started.stdout.chars().take(12).collect();
        for name in ["tool", "box", &id] {
            found(stage, &asker, name)?;
        }
        stage.engine(n2, &["rm", "-f", "tool"])?;
        let claim = "the name of a removed guest does not resolve";
        names::resolves(stage, &asker, "tool", claim, &BTreeSet::new())
    })
}

fn found(stage: &Stage, asker: &Task, name: &str) -> Result<()> {
    let ping = format!("timeout 3 redis-cli -h {name} ping");
    let claim = format!("the guest answers as {name}");
    let pong =
        |output: &xtask_base::cmd::Output| ensure(output.stdout.trim() == "PONG", output.shown());
    stage.inside_until(asker, &ping, &claim, pong).map(drop)
}

#[test]
fn service_ps_names_the_process_that_already_holds_a_published_port() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        probe::serve(&Place::Host(n2), "holder", TAKEN, &[n2.address()])?;
        let ingress = format!("service create --yes --name ingress -p {TAKEN}:6379 redis:7");
        stage.orchctl(n1, &ingress)?;
        let held = format!("warning: n2: port {TAKEN}/tcp is also held by probe (pid ");
        stage.orchctl_until(
            n1,
            "service ps ingress",
            "`service ps` warns about the port",
            |shown| {
                ensure(
                    shown.contains(&held),
                    format!("{held:?} is not in {shown:?}"),
                )
            },
        )?;
        stage.orchctl(n1, "service rm ingress")?;

        let on_host = format!(
            "service create -d --name onhost --restart-condition none --constraint \
             node.hostname==n2 -p published={TAKEN},target=6379,mode=host redis:7"
        );
        stage.orchctl(n1, &on_host)?;
        let words = format!("host port {TAKEN}/tcp is taken by probe (pid ");
        stage.orchctl_until(
            n1,
            "service ps --no-trunc onhost",
            "a task in host mode is rejected",
            |shown| {
                let both = shown.contains("Rejected") && shown.contains(&words);
                ensure(both, format!("{words:?} is not in {shown:?}"))
            },
        )?;
        Ok(())
    })
}

#[test]
fn removed_task_with_a_long_drain_time_runs_until_its_last_connection_ends() -> Result<()> {
    in_swarm(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        // The drain time is longer than this test waits. So the task can only end because its last
        // connection has ended.
        stage.orchctl(
            n1,
            "service create --name redis -p 6379:6379 --constraint node.hostname==n1 \
             --endpoint-opt drain=10m redis:7",
        )?;
        stage.running("redis", 1)?;
        answers(stage, CLIENT, &n2.address())?;
        // Keeps a connection open: `subscribe` waits for messages until `talk` is dropped.
        let talk = host::cmd_on(CLIENT, "redis-cli")?.words("-h");
        let talk = talk.arg(n2.address()).words("subscribe news");
        let mut talk = talk.background()?;
        talk.line()?;
        stage.orchctl(n1, "service scale -d redis=0")?;
        refuses(stage, CLIENT, &n2.address())?;
        let tasks = stage.cluster.tasks("redis")?;
        stage.holds("the task keeps running for the open connection", {
            let goes_on = tasks.len() == 1 && tasks[0].state == "running";
            ensure(goes_on, format!("{tasks:?}"))
        })?;
        drop(talk);
        let stopped = xtask_base::wait::until("its end", orch_lab::story::stage::SOON, || {
            let tasks = stage.cluster.tasks("redis")?;
            ensure(tasks.is_empty(), format!("{tasks:?}"))
        });
        stage.holds("the task stops when the connection ends", stopped)
    })
}
