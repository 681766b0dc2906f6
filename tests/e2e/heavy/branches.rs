//! Thirty branches without health checks on three nodes that have the memory for six.

use std::hash::{BuildHasher as _, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::sleep::{await_stopped, connect, get};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::memory::oom_kills;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::waking::room::{await_peak, web_port};
use crate::waking::{VISIT, shop};

/// MiB of each node, and of each web server. A third one on a node would be killed.
/// Two must fit anywhere, because the first ones are placed before their size is known.
const NODE: u64 = 2048;
const WEB: u64 = 600;
const BRANCHES: usize = 30;
/// The branches that are opened in each round.
const NEW: usize = 4;
const VISITORS: usize = 4;

#[test]
fn thirty_branches_take_turns_without_an_oom_kill_or_a_failed_request() -> Result<()> {
    let options = Options {
        memory: Some(NODE),
        // Without one, the branches' databases would fill the node's memory.
        disk: Some(8192),
        ..Options::swarm(3)
    };
    let before = oom_kills()?;
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let project = shop(stage)?;
        // Without a name in the cluster, each branch would export the image again.
        project.shell("orchctl image push postgres")?.ok()?;
        let branches = Vec::from_iter(0..BRANCHES);
        in_parallel(&branches, 2, |branch| {
            deploy_asleep(stage, &project, branch)
        })?;
        for round in 1..=2 {
            let mut events = events(round);
            let order = RandomState::new();
            events.sort_by_key(|event| order.hash_one(event));
            let delays = in_parallel(&events, VISITORS, |event| event.run(stage, &project))
                .with_context(|| report(stage).unwrap_or_default())?;
            let mut delays = Vec::from_iter(delays.into_iter().flatten());
            delays.sort();
            let (median, longest) = (delays[BRANCHES / 2], delays[BRANCHES - 1]);
            println!("{REPORT}round {round}: median {median:.1?}, longest {longest:.1?}");
        }
        let problems = stage
            .orchctl(stage.host(1)?, "why")
            .unwrap_or_else(|error| error.to_string());
        ensure!(problems.contains("lacks memory"), "{problems}");
        Ok(())
    })?;
    let kills = oom_kills()? - before;
    ensure!(kills == 0, "the kernel has killed {kills} processes");
    Ok(())
}

/// What a user does with the branch of this number.
#[derive(Debug, Clone, Copy, Hash)]
enum Event {
    /// Sends the request that makes this many.
    Visit { branch: usize, count: usize },
    /// Deploys it for the first time, and tries it.
    Open(usize),
    /// Deploys a commit whose web server exits, and abandons the branch.
    Break(usize),
}

/// A visit of each of the thirty, and some new branches, which the next round breaks.
fn events(round: usize) -> Vec<Event> {
    let visits = (0..BRANCHES).map(|branch| Event::Visit {
        branch,
        count: round,
    });
    let first_new = BRANCHES + (round - 1) * NEW;
    let opened = (first_new..first_new + NEW).map(Event::Open);
    let broken = (BRANCHES..first_new).map(Event::Break);
    visits.chain(opened).chain(broken).collect()
}

impl Event {
    /// Returns how long the visitor of an old branch has waited.
    fn run(self, stage: &Stage, project: &Project) -> Result<Option<Duration>> {
        match self {
            Self::Visit { branch, count } => return visit(stage, branch, count).map(Some),
            Self::Open(branch) => {
                project.shell(&up(branch))?.ok()?;
                // As under Compose, `--wait` cannot tell when a program without a check listens.
                let port = web_port(stage, &format!("shop-{branch}"))?;
                let address = stage.host(1)?.address();
                wait::until("its port to open", SOON, || connect(&address, port))?;
                visit(stage, branch, 1)?;
            }
            Self::Break(branch) => {
                let script = format!("! COMMIT=broken {} 2>&1", up(branch));
                let output = project.shell(&script)?.ok()?;
                ensure!(!output.contains("no idle stack"), "{output}");
            }
        }
        Ok(None)
    }
}

fn up(branch: usize) -> String {
    format!(
        "MEBIBYTES={WEB} orchctl compose -p shop-{branch} -f compose.yaml -f unchecked.yaml \
         up --wait --sleep-after 1h --ports auto"
    )
}

fn visit(stage: &Stage, branch: usize, count: usize) -> Result<Duration> {
    let (hosts, port) = (
        stage.cluster.hosts(),
        web_port(stage, &format!("shop-{branch}"))?,
    );
    let began = Instant::now();
    let visits = get(
        connect(&hosts[branch % hosts.len()].address(), port)?,
        VISIT,
    )?;
    ensure!(
        visits == count.to_string(),
        "shop-{branch} counts {visits:?} visits"
    );
    Ok(began.elapsed())
}

/// Deploys a branch, and puts it to sleep once it has been measured.
fn deploy_asleep(stage: &Stage, project: &Project, branch: usize) -> Result<()> {
    let stack = format!("shop-{branch}");
    project.shell(&up(branch))?.ok()?;
    await_peak(stage, &stack, WEB)?;
    stage.orchctl(stage.host(1)?, &format!("stack sleep {stack}"))?;
    await_stopped(stage.cluster.hosts(), &stack)
}

fn report(stage: &Stage) -> Result<String> {
    stage.orchctl(stage.host(1)?, "stack ls")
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
