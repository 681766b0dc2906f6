//! Thirty branches on three nodes that have the memory for six.

use std::hash::{BuildHasher as _, RandomState};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::sleep::{await_stopped, connect, get};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::memory::oom_kills;
use crate::faults::Fault;
use crate::harness::in_lab_with;
use crate::usage::entry;
use crate::waking::{VISIT, shop};

/// MiB of each node, and of each web server. A third one on a node would be killed.
/// Two must fit anywhere, because the first ones are placed before their size is known. The node
/// itself needs the rest: its disk is in memory, and fills with the branches' databases.
const NODE: u64 = 2304;
const WEB: u64 = 600;
const BRANCHES: usize = 30;
const VISITORS: usize = 4;

#[test]
fn thirty_branches_take_turns_without_an_oom_kill_or_a_failed_request() -> Result<()> {
    let options = Options {
        memory: Some(NODE),
        ..Options::swarm(3)
    };
    let before = oom_kills()?;
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let (project, hosts) = (shop(stage)?, stage.cluster.hosts());
        let branches = Vec::from_iter(0..BRANCHES);
        let mut ports = in_parallel(&branches, 2, |branch| deploy(stage, &project, branch))?;
        for round in ["1", "2"] {
            let order = RandomState::new();
            ports.sort_by_key(|port| order.hash_one(port));
            let mut delays = in_parallel(&ports, VISITORS, |port| {
                let (began, host) = (Instant::now(), hosts[usize::from(port) % hosts.len()]);
                let visits = get(connect(&host.address(), port)?, VISIT)?;
                ensure!(visits == round, "port {port} counts {visits:?} visits");
                Ok(began.elapsed())
            })
            .with_context(|| stage.orchctl(hosts[0], "stack ls").unwrap_or_default())?;
            delays.sort();
            let (median, longest) = (delays[BRANCHES / 2], delays[BRANCHES - 1]);
            println!("{REPORT}round {round}: median {median:.1?}, longest {longest:.1?}");
        }
        Ok(())
    })?;
    let kills = oom_kills()? - before;
    ensure!(kills == 0, "the kernel has killed {kills} processes");
    Ok(())
}

/// Deploys a branch, puts it to sleep once it has been measured, and returns its port.
fn deploy(stage: &Stage, project: &Project, branch: usize) -> Result<u16> {
    let (manager, stack) = (stage.host(1)?, format!("shop-{branch}"));
    let up =
        format!("MEBIBYTES={WEB} orchctl compose -p {stack} up -d --sleep-after 1h --ports auto");
    project.shell(&up)?.ok()?;
    let web = format!("{stack}_web");
    wait::until("a sample", SOON, || {
        let usage = entry(manager, "Services", &web)?;
        ensure!(usage["PeakMemory"].as_u64() >= Some(WEB << 20), "{usage}");
        Ok(())
    })?;
    stage.orchctl(manager, &format!("stack sleep {stack}"))?;
    await_stopped(stage.cluster.hosts(), &stack)?;
    let port = stage.cluster.service(&web)?["Endpoint"]["Ports"][0]["PublishedPort"].as_u64();
    Ok(port.context("it has no port")?.try_into()?)
}

fn in_parallel<Item: Copy + Sync, Done: Send>(
    items: &[Item],
    threads: usize,
    work: impl Fn(Item) -> Result<Done> + Sync,
) -> Result<Vec<Done>> {
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(threads));
        let workers = shares.map(|share| {
            scope.spawn(|| share.iter().copied().map(&work).collect::<Result<Vec<_>>>())
        });
        let mut done = Vec::new();
        for worker in Vec::from_iter(workers) {
            done.extend(worker.join().ok().context("a thread has panicked")??);
        }
        Ok(done)
    })
}
