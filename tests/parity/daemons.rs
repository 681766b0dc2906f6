//! Daemons that stop, hang or restart. Swarm's agent is part of the engine, so a node without a
//! working engine misses its heartbeats.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use orch_lab::lab::{self, Daemon};
use xtask_base::wait::{self, secs};

use crate::case::{Case, ON_FAILURE, PINNED, SHARED, SLOW_STOP, VOLUME};
use crate::cluster::Cluster;
use crate::scenario::Scenario;
use crate::service::Service;

/// Time after which both orchestrators must have reacted to a broken engine.
const OUTAGE: Duration = secs(35);

fn cases_without_engine() -> [Case; 4] {
    [
        Case::new("stateless", &[]),
        Case::new("on-failure", &[ON_FAILURE]),
        Case::new("scaled-up", &[]).then(|service| service.update("--replicas 3")),
        Case::new("volume", &[VOLUME])
            .justified_by("a task with local data whose engine is dead or hangs"),
    ]
}

fn break_engine(cluster: &mut Cluster, signal: &str) -> Result<()> {
    cluster.break_engine(signal)?;
    thread::sleep(wait::patient(OUTAGE));
    Ok(())
}

#[test]
fn engine_is_dead() -> Result<()> {
    Scenario::new(&cases_without_engine())
        .fault(|cluster| break_engine(cluster, "TERM"))
        .compare()
}

#[test]
fn engine_hangs() -> Result<()> {
    Scenario::new(&cases_without_engine())
        .fault(|cluster| break_engine(cluster, "STOP"))
        .compare()
}

/// An engine that shuts down stops its containers, and these exit with code 0.
#[test]
fn engine_is_stopped_for_an_upgrade() -> Result<()> {
    Scenario::new(&[
        Case::new("volume", &[VOLUME]),
        Case::new("on-failure-volume", &[ON_FAILURE, VOLUME]),
        Case::new("on-failure-pinned", &[ON_FAILURE, PINNED]),
        Case::new("on-failure-global", &[ON_FAILURE, "--mode global"]),
        Case::new("interrupted-job", &[PINNED, "--mode replicated-job"]),
    ])
    .fault(|cluster| {
        cluster.home.end(Daemon::Engine, "TERM")?;
        thread::sleep(OUTAGE);
        lab::start(cluster.home, Daemon::Engine)?;
        cluster.await_nodes()
    })
    .compare()
}

/// A new leader has to resume the waits of the old one (swarmkit, `orchestrator/taskinit`).
#[test]
fn manager_restarts_while_replacements_wait() -> Result<()> {
    Scenario::new(&[
        Case::new("untouched", &[]),
        Case::new("crashed", &[PINNED, "--restart-delay 20s"]),
        Case::new("updated", &[PINNED, SHARED, SLOW_STOP]).should_run_version(2),
    ])
    .fault(|cluster| {
        let cluster = &*cluster;
        let service = |name| Service { cluster, name };
        service("updated").update("--env-add VERSION=2")?;
        service("crashed").crash()?;
        cluster.manager.end(cluster.daemon, "TERM")?;
        lab::start(cluster.manager, cluster.daemon)?;
        cluster.await_nodes()
    })
    .compare()
}
