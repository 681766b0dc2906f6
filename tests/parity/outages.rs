//! Network outages. Swarm marks a node as down after three heartbeat periods (swarmkit,
//! `manager/dispatcher`), and starts replacements after their restart delay
//! (`orchestrator/restart`).

use anyhow::Result;
use xtask_base::wait::secs;

use crate::case::{Case, PINNED, SHARED, VOLUME};
use crate::scenario::Scenario;

#[test]
fn worker_is_unplugged_for_8_seconds() -> Result<()> {
    const FAST_FAILOVER: &str = "a stateless task whose node is unreachable for 4 to 15 s";
    Scenario::new(&[
        Case::new("volume", &[VOLUME]),
        Case::new("volume-then-update", &[VOLUME]).then(|service| service.update("--force")),
        Case::new("shared-directory", &[SHARED]),
        Case::new("anonymous-volume", &["--mount dst=/store"]),
        Case::new("pinned", &[PINNED]),
        Case::new("never-restarted", &["--restart-condition none"]),
        Case::new("job", &["--mode replicated-job"]),
        Case::new("stateless", &[]).justified_by(FAST_FAILOVER),
        Case::new("volume-of-image", &[])
            .tag("volume")
            .justified_by(FAST_FAILOVER),
    ])
    .setup(|cluster| cluster.push("volume", &["ENV VERSION=1", "VOLUME /store"]))
    .fault(|cluster| cluster.unplug(cluster.home, secs(8)))
    .compare()
}

#[test]
fn only_manager_is_unplugged_for_8_seconds() -> Result<()> {
    Scenario::new(&[Case::new("stateless", &[]), Case::new("volume", &[VOLUME])])
        .fault(|cluster| cluster.unplug(cluster.manager, secs(8)))
        .compare()
}

#[test]
fn worker_is_unplugged_for_35_seconds() -> Result<()> {
    Scenario::new(&[
        Case::new("stateless", &[]),
        Case::new("pinned", &[PINNED, VOLUME]),
        Case::new("global", &["--mode global"]),
        Case::new("shared-directory", &[SHARED]),
        Case::new("long-restart-delay", &[SHARED, "--restart-delay 60s"]),
    ])
    .fault(|cluster| cluster.unplug(cluster.home, secs(35)))
    .compare()
}

#[test]
fn worker_with_a_long_heartbeat_period_is_unplugged_for_30_seconds() -> Result<()> {
    Scenario::new(&[Case::new("volume", &[VOLUME])])
        .setup(|cluster| {
            cluster
                .docker("swarm update --dispatcher-heartbeat 30s")
                .map(drop)
        })
        .fault(|cluster| cluster.unplug(cluster.home, secs(30)))
        .compare()
}
