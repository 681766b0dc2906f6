//! A node that has the memory for two branches gets a third.

use anyhow::{Context as _, Result, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::sleep::{connect, get};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::usage::entry;
use crate::volumes::Operator;

/// MiB of the node, and of each branch.
const NODE: u64 = 1300;
const WEB: u64 = 400;

/// Waits until the peak of a stack's web server is known.
pub fn await_peak(stage: &Stage, stack: &str, mebibytes: u64) -> Result<()> {
    wait::until("a sample", SOON, || {
        let usage = entry(stage.host(1)?, "Services", &format!("{stack}_web"))?;
        ensure!(
            usage["PeakMemory"].as_u64() >= Some(mebibytes << 20),
            "{usage}"
        );
        Ok(())
    })
}

/// The port that `--ports auto` has given to a stack's web server.
pub fn web_port(stage: &Stage, stack: &str) -> Result<u16> {
    let service = stage.cluster.service(&format!("{stack}_web"))?;
    let port = service["Endpoint"]["Ports"][0]["PublishedPort"].as_u64();
    Ok(port.context("it has no port")?.try_into()?)
}

#[test]
fn new_branch_waits_until_an_idle_one_has_made_room() -> Result<()> {
    let options = Options {
        memory: Some(NODE),
        ..Options::swarm(1)
    };
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/waking/hungry")?;
        let operator = Operator { stage, manager };
        let up = |stack: &str| {
            let flags = "--wait --sleep-after 1h --ports auto";
            project
                .shell(&format!("orchctl compose -p {stack} up {flags} 2>&1"))?
                .ok()
        };
        up("a")?;
        up("b")?;
        await_peak(stage, "a", WEB)?;
        await_peak(stage, "b", WEB)?;
        let in_use = connect(&manager.address(), web_port(stage, "b")?)?;
        let container = stage.cluster.only("b_web")?.container;

        let output = up("c")?;
        ensure!(output.contains("waiting for memory: it needs"), "{output}");
        operator.says("orchctl why a", &["asleep", "evictions for lack of memory"])?;
        ensure!(
            container.starts_with(&get(in_use, "/hostname")?),
            "b has lost its task"
        );

        let _vanished = connect(&manager.address(), web_port(stage, "c")?)?;
        operator.says("! orchctl stack sleep c", &["in use by"])?;
        operator.says("orchctl stack sleep --force c", &["c is asleep"])?;
        let visit = get(
            connect(&manager.address(), web_port(stage, "a")?)?,
            "/hostname",
        );
        stage.holds("the evicted branch wakes", visit.map(drop))
    })
}

#[test]
fn new_branch_that_outgrows_its_estimate_is_killed_instead_of_a_larger_process() -> Result<()> {
    let options = Options {
        memory: Some(NODE),
        ..Options::swarm(1)
    };
    in_lab_with(options, &[], |stage| {
        let project = Project::copy(stage.host(1)?, "tests/e2e/waking/hungry")?;
        let run = |script: &str| project.shell(script)?.ok();
        let flags = "--wait --sleep-after 1h --ports none";
        run(&format!("orchctl compose -p a up {flags}"))?;
        let score = "orchctl compose -p a exec -T web sh -c 'cat /proc/$(pidof dd)/oom_score_adj'";
        wait::until("the end of its probation", secs(120), || {
            ensure!(run(score)?.trim() == "0", "it is on probation");
            Ok(())
        })?;
        run(&format!(
            "SIZES='250 250 250 250' orchctl compose -p b up {flags}"
        ))?;
        wait::until("the kernel to kill a part of b", SOON, || {
            let left = run("orchctl compose -p b exec -T web pidof dd || true")?;
            ensure!(left.split_whitespace().count() < 4, "it has {left}");
            Ok(())
        })?;
        stage.holds("a keeps its process", run(score).map(drop))?;
        run("orchctl compose -p b down; orchctl stack sleep a; orchctl stack wake a")?;
        wait::until(
            "a to wake with a lower score than a new branch",
            SOON,
            || contains(&run(score)?, &["499"]),
        )
    })
}
