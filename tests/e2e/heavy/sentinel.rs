//! Clients that know nothing of Sentinel follow the master of Redis, by a command check.

use std::time::Instant;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{CLIENT, Options, host};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::networking::primary::{primary, report};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const SERVICE: &str = "cache_redis";
const SENTINEL: &str = "redis-cli -p 26379 sentinel";

#[test]
fn clients_follow_the_master_that_sentinel_elects() -> Result<()> {
    in_lab_with(Options::swarm(4), &[Fault::CutLink], |stage| {
        let n1 = stage.host(1)?;
        let project = Project::copy(n1, "tests/e2e/heavy/replicated")?;
        stage.typed(n1, &project, "orchctl compose -f redis.yaml up -d")?;
        settle(stage)?;
        will_reply(stage, "set kept yes", "OK")?;

        // The old master claims its role for some more seconds.
        let first = primary(stage, SERVICE, None)?;
        stage.inside_until(
            &first,
            &format!("{SENTINEL} failover main"),
            "a switchover begins",
            |output| contains(&output.stdout, &["OK"]),
        )?;
        let second = primary(stage, SERVICE, Some(&first))?;
        settle(stage)?;
        will_reply(stage, "set switched yes", "OK")?;

        let (node, began) = (stage.cluster.host_of(&second)?.name(), Instant::now());
        links::cut(&node)?;
        let third = primary(stage, SERVICE, Some(&second))?;
        will_reply(stage, "set cut yes", "OK")?;
        report(&format!("cut: first write after {:.1?}", began.elapsed()));
        links::heal(&node)?;
        settle(stage)?;
        ensure!(primary(stage, SERVICE, None)?.id == third.id);
        will_reply(stage, "exists kept cut", "2")
    })
}

fn will_reply(stage: &Stage, command: &str, reply: &str) -> Result<()> {
    wait::until(command, SOON, || {
        let client = host::cmd_on(CLIENT, "redis-cli")?.args(["-h", &stage.host(1)?.address()]);
        contains(&client.words(command).limit(secs(3)).ok()?, &[reply])
    })
}

/// Waits until the master has both replicas, and each Sentinel knows all members.
fn settle(stage: &Stage) -> Result<()> {
    will_reply(stage, "info replication", "connected_slaves:2")?;
    for task in stage.running(SERVICE, 3)? {
        wait::until("the Sentinels to meet", SOON, || {
            let known = stage.script(&task, &format!("{SENTINEL} master main"))?;
            contains(
                &known.stdout,
                &["flags\nmaster\n", "num-slaves\n2", "num-other-sentinels\n2"],
            )
        })?;
    }
    Ok(())
}
