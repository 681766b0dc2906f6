//! Steps 5, 7 and 8 of the user's story: an overlay network, the names on it, and containers that
//! are not tasks.

use std::collections::BTreeSet;

use anyhow::Result;
use xtask_base::cmd::Output;

use super::names;
use super::stage::{Stage, ensure};
use crate::lab::{self, Daemon};

/// Step 5: a task of one service reaches another service, which runs on another host, by name.
pub fn meet(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let create = "network create --driver overlay --subnet 10.0.10.0/24 --attachable sandbox";
    stage.orchctl(n1, create)?;
    for service in ["redis1", "redis2"] {
        let words = format!("service create --name {service} --network sandbox redis:7");
        stage.orchctl(n1, &words)?;
        stage.running(service, 1)?;
    }
    let (redis1, redis2) = (stage.cluster.only("redis1")?, stage.cluster.only("redis2")?);
    stage.holds("redis1 and redis2 run on different hosts", {
        ensure(redis1.node != redis2.node, "both run on one")
    })?;

    let vip = stage.cluster.vip("redis2", "sandbox")?;
    let claim = format!("redis2 resolves to the VIP {vip} of `service inspect`");
    names::resolves(stage, &redis1, "redis2", &claim, &BTreeSet::from([vip]))?;
    let addresses = stage.cluster.addresses("redis2", "sandbox")?;
    let claim = "tasks.redis2 resolves to the address of its task";
    names::resolves(stage, &redis1, "tasks.redis2", claim, &addresses)?;

    let ping = stage.inside(&redis1, "ping -c 5 redis2")?;
    stage.says(
        "the VIP answers ping without loss, across hosts, and has a name",
        &ping.shown(),
        &[
            "from redis2.sandbox",
            "5 packets transmitted, 5 received, 0% packet loss",
        ],
    )?;
    let pong = stage.inside(&redis1, "redis-cli -h redis2 ping")?;
    stage.holds("redis2 answers through its VIP", {
        ensure(pong.stdout.trim() == "PONG", pong.shown())
    })
}

/// Step 7: containers that a user starts with `docker run` reach the services from every host. Such
/// one-off containers are not tasks of a service.
pub fn one_off(stage: &Stage) -> Result<()> {
    let vip = stage.cluster.vip("redis2", "sandbox")?;
    for &host in stage.cluster.hosts() {
        let name = host.name();
        let script = "nslookup -type=a redis2; redis-cli -h redis2 ping; \
                      redis-cli -h redis1 incr one-offs";
        let container = format!("one-off-{name}");
        let output = stage.engine(
            host,
            &[
                "run",
                "--rm",
                "--name",
                &container,
                "--network",
                "sandbox",
                "redis:7",
                "sh",
                "-c",
                script,
            ],
        )?;
        stage.holds(&format!("the one-off on {name} ran to its end"), {
            ensure(output.success(), output.shown())
        })?;
        stage.says(
            "it resolved and reached redis2",
            &output.stdout,
            &[&vip, "PONG"],
        )?;
        let list = lab::docker(host, Daemon::Engine)
            .words("ps --all --format {{.Names}}")
            .ok()?;
        stage.holds("its container is gone", {
            ensure(!list.contains(&container), list)
        })?;
    }
    ran_once(stage)
}

/// Checks that each of the three one-off containers has run exactly once. Every run increases a
/// counter in the service `redis1`, so this counter must be 3.
pub fn ran_once(stage: &Stage) -> Result<()> {
    let counted = stage.inside(&stage.cluster.only("redis1")?, "redis-cli get one-offs")?;
    stage.holds("each of the three one-offs ran once", {
        ensure(
            counted.stdout.trim() == "3",
            format!("{} runs", counted.shown()),
        )
    })
}

/// Step 8: a service with `--endpoint-mode dnsrr` has no virtual address. Its name resolves to the
/// addresses of its tasks.
pub fn dnsrr(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(
        n1,
        "service create --name plain --replicas 2 --endpoint-mode dnsrr --network sandbox redis:7",
    )?;
    stage.running("plain", 2)?;
    let addresses = stage.cluster.addresses("plain", "sandbox")?;
    stage.holds("its two tasks have an address each", {
        ensure(addresses.len() == 2, format!("{addresses:?}"))
    })?;
    let redis1 = stage.cluster.only("redis1")?;
    let claim = "plain resolves to the addresses of its tasks";
    names::resolves(stage, &redis1, "plain", claim, &addresses)?;
    let ping = "timeout 3 redis-cli -h plain ping";
    let pong = |output: &Output| ensure(output.stdout.trim() == "PONG", output.shown());
    stage
        .inside_until(&redis1, ping, "a task of plain answers", pong)
        .map(drop)
}
