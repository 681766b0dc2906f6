//! A drain follows the dependencies of a project.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::project;
use crate::support::harness::in_lab;

#[test]
fn drain_keeps_the_database_until_its_worker_has_stopped() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "worker")?;
        let typed = |script: &str| stage.typed(host, &project, script);
        stage.orchctl(host, "node update --availability pause n1")?;
        typed("orchctl compose up -d --wait")?;
        stage.orchctl(host, "node update --availability active n1")?;
        stage.orchctl(host, "node update --availability drain n2")?;
        stage.orchctl_until(
            host,
            "node inspect --pretty n2",
            "the database waits",
            |text| contains(text, &["worker_db.1 stays until worker_worker"]),
        )?;
        for service in ["worker_db", "worker_worker"] {
            let tasks = ["service ps --format {{.Node}}:{{.CurrentState}}", service].join(" ");
            stage.orchctl_until(host, &tasks, "the task has moved", |text| {
                contains(text, &["n1:Running"])
            })?;
        }
        let counts = typed("orchctl compose exec -T db redis-cli mget writes starts </dev/null")?;
        ensure!(
            counts.split_whitespace().eq(["8", "2"]),
            "expected 8 writes and 2 starts: {counts}"
        );
        Ok(())
    })
}
