//! Branches on a shared network find their own services.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::story::stage::contains;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The names under which a service gets 20 writes each.
const NAMES: &str = "$service tasks.$service $service.shared";
/// Types of DNS records.
const A: u8 = 1;
const AAAA: u8 = 28;

#[test]
fn branch_writes_only_to_its_own_services_on_a_shared_network() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/waking/twins")?;
        let typed = |script: &str| stage.typed(manager, &project, script);
        let in_web = |script: &str| {
            typed(&format!(
                "orchctl compose -p shop-b exec -T web sh -c '{script}'"
            ))
        };
        // The other branch comes later, so the names change for a running task.
        typed(
            "orchctl network create --driver overlay --ipv6 shared
             orchctl compose -p shop-b up --wait
             orchctl compose -p shop-a up --wait --sleep-after 1h",
        )?;
        for service in ["api", "queue"] {
            let writes = in_web(&format!(
                "service={service}; for round in $(seq 20); do for name in {NAMES}; do
                   redis-cli -h $name incr n >/dev/null; done; done
                 echo writes: $(redis-cli -h shop-b_$service get n)"
            ))?;
            contains(&writes, &["writes: 60"])?;
        }

        let [own, other] = ["b", "a"].map(|branch| format!("shop-{branch}_queue"));
        let found = in_web("nslookup -type=AAAA queue.")?;
        contains(&found, &[&stage.cluster.vip6(&own, "shared")?])?;
        ensure!(!found.contains(&stage.cluster.vip6(&other, "shared")?));
        // The daemon responds to queries over TCP. This prints the number of its answers.
        for kind in [A, AAAA] {
            let query = format!(r"\0\27\0\1\1\0\0\1\0\0\0\0\0\0\5queue\0\0\{kind:o}\0\1");
            let script = format!(
                "printf \"{query}\" | nc -w 2 127.0.0.11 53 >/response
                 echo answers: $(xxd -p -s 8 -l 2 /response)"
            );
            contains(&in_web(&script)?, &["answers: 0001"])?;
        }

        typed("orchctl compose -p shop-b stop queue")?;
        let stopped =
            in_web("for name in queue tasks.queue; do redis-cli -h $name ping; done; true")?;
        ensure!(!stopped.contains("PONG"), "{stopped}");
        Ok(())
    })
}
