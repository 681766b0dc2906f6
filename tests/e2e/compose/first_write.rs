//! A shipped directory becomes data at the last moment.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::project;
use crate::support::harness::in_lab;

#[test]
fn drain_moves_what_a_task_writes_as_it_stops() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "dump")?;
        let typed = |script: &str| stage.typed(host, &project, script);
        stage.orchctl(host, "node update --availability pause n1")?;
        typed("mkdir state; echo local >state/README; orchctl compose up -d")?;
        stage.orchctl(host, "node update --availability active n1")?;
        stage.orchctl(host, "node update --availability drain n2")?;
        let tasks = "service ps dump_cache --format {{.Node}}:{{.CurrentState}}";
        stage.orchctl_until(host, tasks, "the task has moved", |text| {
            contains(text, &["n1:Running"])
        })?;
        let dump = typed("orchctl compose exec -T cache cat /data/dump </dev/null")?;
        contains(&dump, &["saved"])
    })
}
