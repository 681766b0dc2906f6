//! CPU and memory on hosts with real limits: the figures, and placement by them.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::memory::holder;
use orch_lab::lab::{Daemon, Host, Options};
use orch_lab::story::stage::SOON;
use serde_json::Value;
use xtask_base::wait;

use crate::support::harness::in_lab;
use crate::volumes::Operator;

pub const MIB: u64 = 1 << 20;
const CREATE: &str = "orchctl service create -d --init --update-monitor 1s";
/// Allocates 64 MiB once `/go` exists. Older containerd watches for OOM kills only after starting a
/// container, so the engine can miss an immediate one.
const GREEDY: &str = "until [ -e /go ]; do sleep 0.1; done; dd if=/dev/zero of=/dev/null bs=64M";

/// The entry with this name in the list `Nodes`, `Services` or `Tasks` of `/orch/usage`.
pub fn entry(manager: Host, list: &str, name: &str) -> Result<Value> {
    let usage = manager.api(Daemon::Orchd).want("/orch/usage?tasks=true")?;
    let mut entries = usage[list].as_array().into_iter().flatten();
    let found = entries.find(|entry| entry["Name"] == name);
    found
        .cloned()
        .with_context(|| format!("{name} is not in {usage}"))
}

/// Waits until a figure is in a range.
fn reaches(manager: Host, [list, name, field]: [&str; 3], from: u64, to: u64) -> Result<()> {
    wait::until(&format!("{field} of {name}"), SOON, || {
        let entry = entry(manager, list, name)?;
        let figure = entry[field].as_u64();
        ensure!(
            figure.is_some_and(|of| (from..=to).contains(&of)),
            "{entry}"
        );
        Ok(())
    })
}

#[test]
fn nodes_report_their_limits_and_tasks_avoid_the_full_one() -> Result<()> {
    let options = Options {
        managers: 3,
        memory: Some(1024),
        ..Options::swarm(3)
    };
    in_lab(options, |stage| {
        // It does not lead, so it must ask for the samples.
        let manager = stage.host(2)?;
        let operator = &Operator { stage, manager };
        let shop = "--label com.docker.stack.namespace=shop";
        operator.run(&format!(
            "{CREATE} --name large --constraint node.hostname==n3 {shop} \
                 busybox:1.35 sh -c 'echo large starts; {}'
             {CREATE} --name busy --constraint node.hostname==n2 {shop} --limit-cpu 0.05 \
                 busybox:1.35 sh -c 'echo busy starts; while :; do :; done'
             {CREATE} --name greedy --constraint node.hostname==n2 --limit-memory 16m \
                 --restart-condition none busybox:1.35 sh -c '{GREEDY}'",
            holder(600)
        ))?;
        operator.run(&format!(
            "{CREATE} --name small --replicas 3 --constraint node.hostname==n1 busybox:1.35 sleep 1d
             {CREATE} --name wide --replicas 0 --reserve-memory 450m busybox:1.35 sleep 1d
             {CREATE} --name huge --replicas 0 --reserve-memory 1020m busybox:1.35 sleep 1d"
        ))?;
        stage.running("greedy", 1)?;
        operator.run("orchctl exec -d greedy.1 touch /go")?;
        figures_are_right(operator)?;
        tasks_avoid_the_full_node(operator)?;
        operator.says(
            "orchctl stack logs shop",
            &["large.1", "| large starts", "| busy starts"],
        )?;
        restart_replaces_the_tasks(operator)?;
        stage.host(1)?.kill(Daemon::Orchd)?;
        let measured = reaches(
            manager,
            ["Tasks", "large.1", "Memory"],
            600 * MIB,
            620 * MIB,
        );
        stage.holds("a new leader has the samples", measured)
    })
}

fn figures_are_right(operator: &Operator<'_>) -> Result<()> {
    let manager = operator.manager;
    reaches(
        manager,
        ["Tasks", "large.1", "Memory"],
        600 * MIB,
        620 * MIB,
    )?;
    reaches(manager, ["Nodes", "n3", "Memory"], 620 * MIB, 1024 * MIB)?;
    reaches(manager, ["Nodes", "n1", "Memory"], 20 * MIB, 500 * MIB)?;
    reaches(manager, ["Tasks", "busy.1", "Cpu"], 30_000_000, 70_000_000)?;
    let large = entry(manager, "Tasks", "large.1")?;
    let has_details = large["Pids"].as_u64() >= Some(3) && large["NetworkSent"].is_u64();
    ensure!(has_details, "the node was not asked for details: {large}");
    reaches(manager, ["Nodes", "n2", "OomKills"], 1, 1)?;
    reaches(manager, ["Services", "greedy", "OomKills"], 1, 1)?;
    operator.says("orchctl node usage", &["MEM USAGE", "/ 1GiB", "large (60"])?;
    let capacity = "orchctl node inspect -f {{.Description.Resources.MemoryBytes}} n1";
    operator.says(capacity, &["1073741824"])?;
    operator.says(
        "orchctl stats --no-stream",
        &["large.1", "busy.1", "MiB / 1GiB"],
    )?;
    let one = operator.run("orchctl stats --no-stream --service large --format {{.Node}}")?;
    ensure!(one.trim() == "n3", "{one}");
    operator.says(
        "! orchctl stats --no-stream --service missing",
        &["missing not found"],
    )?;
    operator.says("orchctl top --once | grep '^large '", &["MiB"])
}

fn tasks_avoid_the_full_node(operator: &Operator<'_>) -> Result<()> {
    let cluster = &operator.stage.cluster;
    // n1 has more tasks than n3. Once they have a peak, they count with their use.
    reaches(
        operator.manager,
        ["Services", "small", "PeakMemory"],
        0,
        8 * MIB,
    )?;
    operator.run(&format!(
        "{CREATE} --name free --constraint node.hostname!=n2 busybox:1.35 sleep 1d"
    ))?;
    operator.stage.running("free", 1)?;
    let node = cluster.host_of(&cluster.only("free")?)?.name();
    ensure!(node == "n1", "the new task is on {node}");
    let why = operator.run("orchctl why wide")?;
    ensure!(
        why.contains("new task: 450MiB (reservation 450MiB)"),
        "{why}"
    );
    // Whether n3 is also under pressure depends on the memory that its daemons use.
    let reasons = ["avoided: does not fit", "avoided: under memory pressure"];
    let avoids_n3 =
        |line: &str| line.starts_with("n3 ") && reasons.iter().any(|reason| line.contains(reason));
    ensure!(why.lines().any(avoids_n3), "{why}");
    // n1 is far from pressure, and could grant this reservation if its daemons used nothing.
    operator.says("orchctl why huge | grep '^n1 '", &["avoided: does not fit"])?;
    operator.run("orchctl service update -q --constraint-rm node.hostname==n3 large")?;
    operator.will_say("orchctl why large", &["recent peak 640MiB"])?;
    operator.says(
        "orchctl plan drain n3",
        &["large.1", "AFTERWARDS", "The tasks that get a node"],
    )
}

fn restart_replaces_the_tasks(operator: &Operator<'_>) -> Result<()> {
    let cluster = &operator.stage.cluster;
    let before = cluster.only("free")?.container;
    operator.run("orchctl service restart -q free")?;
    ensure!(
        cluster.only("free")?.container != before,
        "the task is the same"
    );
    let job = "orchctl service create -d --name job --mode replicated-job busybox:1.35 true";
    operator.says(
        &format!("{job}; ! orchctl service restart job"),
        &["orchctl service run job"],
    )
}
