//! Many jobs that connect with their first packets, while the server's node hears nothing of them.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Options};
use orch_lab::story::stage::contains;
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const SERVER: &str =
    "redis-server --protected-mode no --port 6380 & exec redis-server --protected-mode no";
const JOB: &str = "redis-cli -h db -p 6380 incr jobs; redis-cli -h db incr jobs";

#[test]
fn two_hundred_jobs_are_judged_correctly_while_the_node_of_their_server_lags() -> Result<()> {
    let faults = &[Fault::MissingTasks, Fault::PolicyDenials];
    in_lab_with(Options::swarm(3), faults, |stage| {
        let (manager, lagging) = (stage.host(1)?, stage.host(3)?);
        // The node whose daemon is stopped stays ready.
        stage.orchctl(manager, "swarm update --dispatcher-heartbeat 5m")?;
        stage.orchctl(manager, "network create --driver overlay net")?;
        let create = |options: &str, label: &str, script: &str| {
            lab::orchctl(manager)
                .words("service create --detach --network net")
                .words(options)
                .args(["--label", label, "redis:7", "sh", "-c", script])
                .ok()
        };
        let db = "--name db --constraint node.hostname==n3";
        create(db, "orch.policy.from=job 6379", SERVER)?;
        let db = stage.running("db", 1)?.remove(0);
        let count = |port: u16| format!("redis-cli -p {port} incrby jobs 0");
        for port in [6379, 6380] {
            wait::until("Redis to listen", secs(30), || {
                let shown = stage.inside(&db, &count(port))?;
                ensure!(shown.success(), shown.shown());
                Ok(())
            })?;
        }
        lagging.signal(Daemon::Orchd, "STOP")?;
        let jobs = "--name job --mode replicated-job --replicas 200 --restart-condition none \
            --constraint node.hostname!=n3";
        create(jobs, "orch.policy.to=db", JOB)?;
        wait::until("all jobs to succeed", secs(240), || {
            let list = lab::orchctl(manager).words("service ls").ok()?;
            contains(&list, &["200/200 completed"])
        })?;
        let arrived = [6379, 6380].map(|port| stage.inside(&db, &count(port)));
        lagging.signal(Daemon::Orchd, "CONT")?;
        let [allowed, denied] = arrived;
        let counts = [allowed?.stdout, denied?.stdout];
        ensure!(counts == ["200\n", "0\n"], "{counts:?}");
        Ok(())
    })
}
