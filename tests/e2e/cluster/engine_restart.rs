//! Docker Engines that restart, while their containers keep running or end together with them.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, host, probe};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::networking::names::loses_engine_rules;
use crate::support::harness::{in_lab, in_watched_lab};

const SLEEP: &str = "busybox:1.35 sleep 1000000";
/// The port on which a task's server listens. [`PUBLISHED`] is the port that is published for it.
const PORT: u16 = 7000;
const PUBLISHED: u16 = 8001;

/// Creates a service with one task on this host, and returns the task.
fn create(stage: &Stage, name: &str, host: Host, options: &str) -> Result<Task> {
    let words = format!(
        "service create --detach --name {name} --network net {options} \
         --constraint node.hostname=={} {SLEEP}",
        host.name()
    );
    stage.orchctl(stage.host(1)?, &words)?;
    stage.running(name, 1)?;
    stage.cluster.only(name)
}

/// Three arguments for the test program `probe`, which keeps sending requests to check that a
/// server stays reachable. Each is `PROTOCOL,ADDRESS,PORT`, for TCP, UDP and ICMP.
fn targets(address: &str, port: u16) -> Vec<String> {
    let protocols = ["tcp", "udp", "icmp"];
    let targets = protocols.map(|protocol| format!("{protocol},{address},{port}"));
    targets.into()
}

/// How often orchd has logged that its engine is unreachable.
fn times_away(host: Host) -> Result<usize> {
    let log = host.log(Daemon::Orchd);
    let text = fs::read_to_string(&log).with_context(|| format!("{}", log.display()))?;
    Ok(text.matches("the container engine is unavailable").count())
}

/// Ends the engine with this signal, waits until orchd has noticed that, and starts the engine
/// again.
fn restart_engine(host: Host, signal: &str) -> Result<()> {
    let before = times_away(host)?;
    host.end(Daemon::Engine, signal)?;
    wait::until("orchd to miss its engine", SOON, || {
        ensure!(times_away(host)? > before, "not yet");
        Ok(())
    })?;
    lab::start(host, Daemon::Engine)
}

#[test]
fn tasks_keep_their_connections_while_an_engine_with_live_restore_restarts() -> Result<()> {
    let options = Options {
        live_restore: true,
        ..Options::swarm(2)
    };
    in_watched_lab(options, |stage, watch| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        let publish = format!("--publish {PUBLISHED}:{PORT}/tcp --publish {PUBLISHED}:{PORT}/udp");
        let web = create(stage, "web", n2, &publish)?;
        let near = create(stage, "near", n2, "")?;
        let caller = create(stage, "caller", n1, "")?;
        probe::serve(&Place::container(n2, &web.container)?, "web", PORT, &[])?;

        let vip = stage.cluster.vip("web", "net")?;
        let network = stage.cluster.network("net")?;
        let own = web.addresses.get(&network).context("web has no address")?;
        let within = [targets(&vip, PORT), targets(own, PORT)].concat();
        for (host, task) in [(n1, &caller), (n2, &near)] {
            watch.hold(&Place::container(host, &task.container)?, &within)?;
        }
        let outside: Vec<String> = [n1, n2]
            .iter()
            .flat_map(|host| targets(&host.address(), PUBLISHED))
            .filter(|target| !target.starts_with("icmp"))
            .collect();
        watch.hold(&Place::Namespace(CLIENT.to_owned()), &outside)?;

        for signal in ["TERM", "KILL"] {
            restart_engine(n2, signal)?;
            // A restarted engine again writes its NAT rules for DNS into running containers. orchd
            // has to remove them, because with them the kernel tracks every packet of a container.
            loses_engine_rules(stage, &web)?;
            let after = create(stage, &format!("after-{}", signal.to_lowercase()), n2, "")?;
            stage.holds("a new task runs on the restarted engine", {
                ensure!(after.state == "running", "{}", after.summary());
                Ok(())
            })?;
            for (name, before) in [("web", &web), ("near", &near)] {
                let now = stage.cluster.tasks(name)?;
                stage.holds(&format!("{name} still has the same task"), {
                    let same = now.len() == 1 && now[0].id == before.id;
                    ensure!(same && now[0].state == "running", "{now:?}");
                    Ok(())
                })?;
            }
        }
        Ok(())
    })
}

#[test]
fn tasks_that_ended_with_their_engine_are_replaced() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        // Redis exits with code 0 when the engine stops it, which must not count as success.
        let create = "service create --detach --name web --network net \
                      --restart-condition on-failure --constraint node.hostname==n2 redis:7";
        stage.orchctl(n1, create)?;
        let web = stage.running("web", 1)?.remove(0);
        let log = "service logs web";
        stage.orchctl_until(n1, log, "Redis handles signals", |log| {
            contains(log, &["Ready to accept"])
        })?;
        restart_engine(n2, "TERM")?;
        let replaced = wait::until("another task", SOON, || {
            let now = stage.cluster.only("web")?;
            ensure!(
                now.id != web.id,
                "the old task is still there: {}",
                now.summary()
            );
            Ok(now)
        });
        stage.holds("another task runs in its place", replaced)?;
        Ok(())
    })
}

/// orchd stores everything that a container of `docker run` needs on the host's disk. So the
/// container can start again while no manager is reachable.
#[test]
fn restart_always_container_serves_again_after_an_engine_restart_without_a_manager() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay --attachable net")?;
        let run = format!(
            "run --detach --restart always --name box --network net --publish {PUBLISHED}:80 \
             busybox:1.35 httpd -f -h /bin"
        );
        lab::docker(n2, Daemon::Orchd).words(&run).ok()?;
        let another = run.replace("--name box", "--name other");
        let refused = lab::docker(n2, Daemon::Orchd).words(&another).output()?;
        let owner = ["8001/tcp of this host is taken by container box"];
        stage.says("a port can have only one owner", &refused.shown(), &owner)?;
        let url = format!("http://{}:{PUBLISHED}/busybox", n2.address());
        let answers = |claim: &str| {
            let ask = || Ok(host::cmd_on(CLIENT, "curl")?.args(["-sIm", "2", &url]));
            stage.until(CLIENT, claim, ask, |answer| {
                ensure!(answer.stdout.contains("200 OK"), answer.shown());
                Ok(())
            })
        };
        answers("the container answers on its host's port")?;
        n1.kill(Daemon::Orchd)?;
        for signal in ["TERM", "KILL"] {
            restart_engine(n2, signal)?;
            answers(&format!(
                "the container is back after SIG{signal}, without a manager"
            ))?;
        }
        n2.kill(Daemon::Orchd)?;
        answers("the port works without orchd")?;
        lab::start(n2, Daemon::Orchd)?;
        lab::docker(n2, Daemon::Engine).words("rm -f box").ok()?;
        lab::docker(n2, Daemon::Engine).words("rm -f other").ok()?;
        lab::docker(n2, Daemon::Orchd).words(&another).ok()?;
        answers("the port is free after the container's removal").map(drop)
    })
}
