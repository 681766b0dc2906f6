//! A worker that boots without managers enforces its policy from the first packet on.

use anyhow::{Result, ensure};
use orch_lab::lab::power;
use orch_lab::story::stage::Stage;

/// One Redis on a port that is allowed, and one on a port that is not.
const SERVER: &str = "redis=\"redis-server --protected-mode no\"; rm -f dump.rdb; \
    $redis --port 6380 & exec $redis";
/// Counts at both of them, on the denied port first.
const CLIENT: &str = "while sleep 0.05; do for port in 6380 6379; do \
    timeout 1 redis-cli -h 10.77.0.10 -p $port incr arrived; done; done";

pub fn holds_after_a_reboot_without_managers(stage: &Stage) -> Result<()> {
    let (manager, worker) = (stage.host(1)?, stage.host(3)?);
    let create = manager.cmd("orchctl")?;
    let create = create.words("network create --driver overlay --attachable closed");
    let create = create.words("--subnet 10.77.0.0/24 --label");
    create.arg("orch.only=containers 6379").ok()?;
    // Without a manager, only standalone containers start. Fixed addresses keep DNS out of this.
    for (name, address, script) in [
        ("server", "10.77.0.10", SERVER),
        ("client", "10.77.0.11", CLIENT),
    ] {
        let run = worker.cmd("docker")?;
        let run = run.words("run --detach --restart always --network closed --stop-signal KILL");
        run.args([
            "--name", name, "--ip", address, "redis:7", "sh", "-c", script,
        ])
        .ok()?;
    }
    only_the_allowed_port_is_reached(stage)?;
    manager.cmd("systemctl")?.words("stop orchd").ok()?;
    power::reboot(worker)?;
    only_the_allowed_port_is_reached(stage)?;
    manager.cmd("systemctl")?.words("start orchd").ok()?;
    worker
        .cmd("docker")?
        .words("rm --force server client")
        .ok()
        .map(drop)
}

fn only_the_allowed_port_is_reached(stage: &Stage) -> Result<()> {
    let worker = stage.host(3)?;
    let count = |port: u16| {
        let read = format!("exec server redis-cli -p {port} incrby arrived 0");
        anyhow::Ok(worker.cmd("docker")?.words(&read))
    };
    stage.until(
        "n3",
        "the allowed port is reached",
        || count(6379),
        |it| {
            ensure!(it.stdout.trim().parse::<u32>()? > 2, "{}", it.shown());
            Ok(())
        },
    )?;
    let leaks = count(6380)?.ok()?;
    ensure!(leaks.trim() == "0", "{leaks} denied connections arrived");
    Ok(())
}
