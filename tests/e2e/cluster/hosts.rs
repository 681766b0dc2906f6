//! Hosts that are cut off from the network. Clients are led to tasks on other hosts, the lost tasks
//! are replaced, and no task runs twice after the host's return.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::cluster::Task;
use orch_lab::story::names;
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::cmd::Output;
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group::leader;
use crate::support::harness::in_lab_with;

/// The state of a host, according to the managers: `ready`, `unknown` or `down`.
fn state(stage: &Stage, host: Host) -> Result<String> {
    let nodes = stage.cluster.api()?.want("/nodes")?;
    let nodes = nodes.as_array().into_iter().flatten();
    let mut named = nodes.filter(|node| node["Description"]["Hostname"] == *host.name());
    let node = named.next().context("the host is a node")?;
    let state = node["Status"]["State"].as_str();
    Ok(state.context("a node has a state")?.to_owned())
}

pub fn await_state(stage: &Stage, host: Host, wanted: &str) -> Result<()> {
    let held = wait::until("it", SOON, || {
        let state = state(stage, host)?;
        ensure!(state == wanted, "{state}");
        Ok(())
    });
    stage.holds(&format!("{} is {wanted}", host.name()), held)
}

/// Those of `tasks` whose containers really run, on any host.
fn running<'t>(stage: &Stage, tasks: &'t [Task]) -> Result<Vec<&'t Task>> {
    let mut running = Vec::new();
    for host in stage.cluster.hosts() {
        let listed = lab::docker(*host, Daemon::Engine)
            .words("ps --quiet --no-trunc")
            .ok()?;
        running.extend(tasks.iter().filter(|t| listed.contains(&t.container)));
    }
    Ok(running)
}

/// Creates the service `web` with one task on each of three hosts, and a client on n1. Returns the
/// client and the tasks of `web`.
fn begin(stage: &Stage) -> Result<(Task, Vec<Task>)> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "network create --driver overlay net")?;
    let pinned = "--detach --network net --constraint node.hostname==n1";
    stage.orchctl(
        n1,
        &format!("service create {pinned} --name client redis:7"),
    )?;
    stage.orchctl(
        n1,
        "service create --detach --network net --replicas 3 --name web redis:7",
    )?;
    let client = stage.running("client", 1)?.remove(0);
    Ok((client, stage.running("web", 3)?))
}

fn on(stage: &Stage, tasks: &[Task], host: Host) -> Result<Task> {
    let mut found = tasks.iter();
    let found = found.find(|task| stage.cluster.host_of(task).is_ok_and(|h| h == host));
    found
        .cloned()
        .with_context(|| format!("no task on {}", host.name()))
}

/// Cuts a host off while a client waits for an answer from a task there. The client's connection
/// must be reset. `ask` runs `redis-cli` as this client.
fn cut_off_a_waiting_client(
    stage: &Stage,
    lost: Host,
    ask: impl Fn(&str, &str) -> Result<Output> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let waiting = scope.spawn(|| ask("timeout 60 ", "blpop nothing 0"));
        let asked = wait::until("it", SOON, || {
            let clients = ask("", "client list")?;
            ensure!(clients.stdout.contains("blpop"), "{}", clients.shown());
            Ok(())
        });
        stage.holds("a client waits for an answer", asked)?;
        lab::host::set_link(lost, false)?;
        let output = waiting
            .join()
            .map_err(|_| anyhow!("the thread of the client panicked"))??;
        stage.says(
            "the client's connection is reset",
            &output.shown(),
            &["reset by peer"],
        )
    })
}

#[test]
fn tasks_of_a_host_that_is_cut_off_are_replaced_and_end_when_it_returns() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::CutLink], |stage| {
        let n3 = stage.host(3)?;
        let (client, before) = begin(stage)?;
        let lost = on(stage, &before, n3)?;
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "network create --driver overlay other")?;
        let gone = "service create --detach --name gone --network other --constraint \
                    node.hostname==n3 busybox:1.35 sleep 1000000";
        stage.orchctl(n1, gone)?;
        let gone = stage.running("gone", 1)?.remove(0);
        let db = "service create --detach --name db --constraint node.hostname==n3 \
                  --mount src=db,dst=/data --label orch.volumes=prefer \
                  --label orch.host-loss-delay=1h redis:7";
        stage.orchctl(n1, db)?;
        let db = stage.running("db", 1)?.remove(0);
        stage.orchctl(n1, "service update -d --constraint-rm node.hostname==n3 db")?;
        let address = lost.addresses.values().next().context("an address")?;

        cut_off_a_waiting_client(stage, n3, |before, words| {
            stage.inside(&client, &format!("{before}redis-cli -h {address} {words}"))
        })?;
        stage.inside_until(
            &client,
            "nslookup -type=a tasks.web",
            "the name no longer resolves to the lost task",
            |output| {
                let known = names::addresses(&output.stdout);
                ensure!(!known.is_empty() && !known.contains(address), "{known:?}");
                Ok(())
            },
        )?;
        let held = wait::until("it", SOON, || {
            let running = stage.cluster.running("web")?;
            let elsewhere = running.iter().filter(|task| task.node != lost.node);
            ensure!(elsewhere.count() == 3, "{running:?}");
            Ok(())
        });
        stage.holds("all tasks run on other hosts", held)?;
        await_state(stage, n3, "down")?;
        ensure!(
            running(stage, std::slice::from_ref(&lost))?.len() == 1,
            "the host that is cut off has stopped its task"
        );
        stage.orchctl(n1, "service rm gone")?;
        stage.orchctl(n1, "network rm other")?;

        lab::host::set_link(n3, true)?;
        await_state(stage, n3, "ready")?;
        let held = wait::until("it", SOON, || {
            let both = [lost.clone(), gone.clone()];
            let twice = running(stage, &both)?;
            ensure!(twice.is_empty(), "{twice:?}");
            Ok(())
        });
        stage.holds(
            "replaced and removed tasks end when their host is back",
            held,
        )?;
        let after = stage.running("web", 3)?;
        let count = running(stage, &after)?.len();
        ensure!(count == 3, "{count} containers run");
        ensure!(stage.running("db", 1)?[0].id == db.id, "db was replaced");
        Ok(())
    })
}

#[test]
fn tasks_of_a_lost_host_are_not_replaced_before_host_loss_delay() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::CutLink], |stage| {
        let (n1, n3) = (stage.host(1)?, stage.host(3)?);
        let refused = stage.refused(n1, "swarm update --host-loss-delay 25h")?;
        stage.says("the delay can be a day at most", &refused, &["24h at most"])?;
        stage.orchctl(n1, "swarm update --host-loss-delay 1h")?;
        let (_, before) = begin(stage)?;
        lab::host::set_link(n3, false)?;
        await_state(stage, n3, "unknown")?;
        lab::host::set_link(n3, true)?;
        await_state(stage, n3, "ready")?;
        let after = stage.running("web", 3)?;
        let kept = after
            .iter()
            .all(|task| before.iter().any(|b| b.id == task.id));
        ensure!(kept, "tasks were replaced: {after:?}");
        ensure!(
            running(stage, &before)?.len() == 3,
            "not all tasks kept running"
        );
        Ok(())
    })
}

/// Checks a host that is cut off. The task `client` on it must still reach the task `server` by
/// name, and a process of the host must reach `server` at its published port. The container of
/// `server` must still run.
fn serves_alone(stage: &Stage, client: &Task, server: &Task, host: Host) -> Result<()> {
    let pong = |words: &str, output: Output| {
        ensure!(
            output.stdout.trim() == "PONG",
            "{words}: {}",
            output.shown()
        );
        Ok(())
    };
    let by_name = "redis-cli -h server ping";
    pong(by_name, stage.inside(client, by_name)?)?;
    let published = format!("redis-cli -h {} -p 8080 ping", host.address());
    pong(&published, stage.on(&host.name(), &published)?)?;
    let same = running(stage, std::slice::from_ref(server))?.len() == 1;
    ensure!(same, "the server's container has ended");
    Ok(())
}

#[test]
fn cut_off_host_keeps_serving_local_clients_and_stops_stale_tasks_on_return() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(4)
    };
    in_lab_with(options, &[Fault::CutLink], |stage| {
        let (n1, n4) = (stage.host(1)?, stage.host(4)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        let there = "service create --detach --network net --constraint node.hostname==n4";
        for service in [
            "--name client",
            "--name server --publish 8080:6379",
            "--name dropped",
        ] {
            stage.orchctl(n1, &format!("{there} {service} redis:7"))?;
        }
        stage.orchctl(
            n1,
            "service create --detach --replicas 4 --name web redis:7",
        )?;
        let before = stage.running("web", 4)?;
        let (client, server) = (stage.running("client", 1)?, stage.running("server", 1)?);
        let dropped = stage.running("dropped", 1)?;
        let (client, server) = (&client[0], &server[0]);

        let other = stage.host(2)?.address();
        cut_off_a_waiting_client(stage, n4, |before, words| {
            let ask = format!("{before}redis-cli -h {other} -p 8080 {words}");
            stage.on(&n1.name(), &ask)
        })?;
        await_state(stage, n4, "down")?;
        stage.running("web", 4)?;
        let serves = || serves_alone(stage, client, server, n4);
        stage.holds("tasks on the host can still be reached there", serves())?;
        n4.kill(Daemon::Orchd)?;
        lab::start(n4, Daemon::Orchd)?;
        stage.holds(
            "they can be reached after a restart of orchd, too",
            serves(),
        )?;
        // n4 is away while a service is removed, and while the leader is killed and started again.
        // So the next leader has to find out which tasks n4 must stop.
        stage.orchctl(n1, "service rm dropped")?;
        let led = leader(stage, n1)?;
        led.kill(Daemon::Orchd)?;
        lab::start(led, Daemon::Orchd)?;

        lab::host::set_link(n4, true)?;
        await_state(stage, n4, "ready")?;
        let lost = on(stage, &before, n4)?;
        let held = wait::until("them", SOON, || {
            let stale = [&dropped[..], std::slice::from_ref(&lost)].concat();
            let twice = running(stage, &stale)?;
            ensure!(twice.is_empty(), "{twice:?} still run");
            Ok(())
        });
        stage.holds("stale tasks end when their host is back", held)?;
        for (service, count) in [("web", 4), ("server", 1), ("client", 1)] {
            let tasks = stage.running(service, count)?;
            let containers = running(stage, &tasks)?.len();
            ensure!(
                containers == count,
                "{containers} containers of {service} run"
            );
        }
        Ok(())
    })
}
