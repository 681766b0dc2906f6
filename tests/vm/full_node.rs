//! orchd's CPU weight and memory protection, which need cgroup v2 with its controllers.

use anyhow::{Result, ensure};
use orch_lab::lab::address;
use orch_lab::vm::kernel::Release;
use orch_lab::vm::machine::Machines;

use crate::uplinks::form_cluster;
use crate::{install, run, until};

const SLICE: &str = "/sys/fs/cgroup/system.slice";
const CREATE: &str = "orchctl service create -d --init --constraint node.hostname==n1";

#[test]
fn busy_and_thrashing_tasks_cause_no_election_and_helpers_get_no_priority() -> Result<()> {
    let machines = &Machines::boot(2, Release::Trixie)?;
    install(machines)?;
    form_cluster(machines, [&address(1), &address(2)])?;
    run(machines, "n1", "orchctl node promote n2")?;
    until(machines, "n1", "orchctl node ls | grep Reachable")?;
    rsync_runs_in_the_helpers_cgroup(machines)?;

    // The file is sparse, and larger than the memory that the buffer leaves. Reading each part
    // twice makes its pages as active as those of a program.
    let thrash = "dd if=/dev/zero bs=800M count=1 | sleep 1d & truncate -s 1G /file; \
        while :; do for part in $(seq 0 15); do for again in 1 2; do \
        dd if=/file of=/dev/null bs=1M count=64 skip=$((part * 64)) 2>/dev/null; done; done; \
        echo pass; done";
    let history = "journalctl -u orchd | grep -c 'raft leadership'; \
        orchctl service ps -q data; orchctl node inspect -f '{{.Status.State}}' n1 n2";
    let before = run(machines, "n2", history)?;
    for (name, script) in [
        ("busy", "yes >/dev/null & yes >/dev/null"),
        ("thrash", thrash),
    ] {
        let create = format!("{CREATE} --name {name} busybox:1.35 sh -c '{script}'");
        run(machines, "n1", &create)?;
    }
    until(
        machines,
        "n1",
        "docker ps | grep -cE 'busy\\.1|thrash\\.1' | grep -x 2",
    )?;
    // Each of the two now competes like ten containers, which would take minutes to start.
    let overload = format!("echo 1000 | tee {SLICE}/docker-*.scope/cpu.weight");
    run(machines, "n1", &overload)?;
    // The multi-gen LRU knows no protection until kswapd has run once.
    wait_for_passes(machines, 1)?;
    let reclaimed = |unit| counter(machines, "n1", &format!("{unit}/memory.stat"), "pgsteal");
    let (of_orchd, of_engine) = (reclaimed("orchd.service")?, reclaimed("docker.service")?);
    // Both have few idle pages. Without more, even the unprotected engine may lose none.
    charge_idle_pages(machines, "orchd.service")?;
    charge_idle_pages(machines, "docker.service")?;
    wait_for_passes(machines, 3)?;
    let after = run(machines, "n2", history)?;
    ensure!(after == before, "before: {before}after: {after}");
    let of_orchd = reclaimed("orchd.service")? - of_orchd;
    let of_engine = reclaimed("docker.service")? - of_engine;
    let bytes = run(
        machines,
        "n1",
        &format!("cat {SLICE}/orchd.service/memory.current"),
    )?;
    println!(
        "  orchd has {} bytes; it lost {of_orchd} pages, the engine {of_engine}",
        bytes.trim()
    );
    ensure!(of_engine > 0, "memory was not short");
    ensure!(of_orchd == 0, "orchd has lost pages");
    machines.check_logs(&[])
}

/// Adds 16 MiB of page cache to a unit's cgroup. Nothing reads these pages again.
fn charge_idle_pages(machines: &Machines, unit: &str) -> Result<()> {
    let line = format!(
        "truncate -s 16M /var/tmp/{unit} && echo $$ >{SLICE}/{unit}/cgroup.procs && \
         cat /var/tmp/{unit} >/dev/null"
    );
    run(machines, "n1", &line).map(drop)
}

fn wait_for_passes(machines: &Machines, count: usize) -> Result<()> {
    let line = format!("docker logs -f $(docker ps -qf name=thrash) | head -n {count}");
    let passes = run(machines, "n1", &line)?;
    ensure!(passes.matches("pass").count() == count, "{passes}");
    Ok(())
}

fn rsync_runs_in_the_helpers_cgroup(machines: &Machines) -> Result<()> {
    let create = "orchctl service create -q --init --name data --label orch.volumes=move \
        --constraint node.hostname==n2 --mount src=data,dst=/data busybox:1.35 sleep 1d";
    run(machines, "n1", create)?;
    let used = |node| {
        counter(
            machines,
            node,
            "orchd-helpers.service/cpu.stat",
            "usage_usec",
        )
    };
    let before = [used("n1")?, used("n2")?];
    let release = "orchctl service update -q --constraint-rm node.hostname==n2 data";
    run(machines, "n1", release)?;
    run(machines, "n1", "orchctl volume move data --to n1")?;
    ensure!(used("n1")? > before[0] && used("n2")? > before[1]);
    until(machines, "n1", "docker ps | grep data.1").map(drop)
}

fn counter(machines: &Machines, node: &str, file: &str, key: &str) -> Result<u64> {
    let line = format!("sed -n 's/^{key} //p' {SLICE}/{file}");
    Ok(run(machines, node, &line)?.trim().parse()?)
}
