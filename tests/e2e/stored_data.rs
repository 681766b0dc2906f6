//! The current orchd continues with data that an earlier release stored: see
//! tests/golden/README.md.

use std::fs;

use anyhow::Result;
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Cmd;
use xtask_base::workspace;

use crate::harness::on_hosts;

#[test]
fn manager_continues_with_data_of_the_first_release() -> Result<()> {
    on_hosts(1, |stage: &Stage| {
        continue_from(stage, "f15e996", "1 (behind)")?;
        let n1 = stage.host(1)?;
        let words = "service create --container-label orch.engine-socket=true --name new redis:7";
        let refused = stage.refused(n1, words)?;
        stage.says(
            "an option that n2's release would misread is refused",
            &refused,
            &["n2 has 0.1.0"],
        )?;
        stage.orchctl(n1, "node rm --force n2")?;
        stage.orchctl(n1, &words.replace("create", "create --detach"))?;
        stage.running("new", 1).map(drop)
    })
}

#[test]
fn manager_continues_with_data_of_the_second_release() -> Result<()> {
    on_hosts(1, |stage: &Stage| {
        continue_from(stage, "b183286", "2 (behind)")?;
        stage.running("manager", 1).map(drop)
    })
}

#[test]
fn manager_continues_with_data_of_the_third_release() -> Result<()> {
    on_hosts(1, |stage: &Stage| {
        continue_from(stage, "da33f5c5", "3 (behind)")?;
        stage.running("balanced", 1).map(drop)
    })
}

#[test]
fn manager_continues_with_data_of_the_fourth_release() -> Result<()> {
    on_hosts(1, |stage: &Stage| {
        continue_from(stage, "62a85642", "4 (behind)")?;
        let volumes = stage.orchctl(stage.host(1)?, "volume ls")?;
        contains(&volumes, &["db", "dumped", "moving", "restored"])
    })
}

#[test]
fn manager_continues_with_data_of_the_fifth_release() -> Result<()> {
    on_hosts(1, |stage: &Stage| {
        continue_from(stage, "a1800206", "5 (behind)")?;
        let n1 = stage.host(1)?;
        for (command, wanted) in [
            ("volume ls", &["stopped_data", "removed_data"]),
            ("stack ls", &["stopped", "asleep"]),
            ("notify ls", &["phone", "alive"]),
            ("http ls", &["www.shop.test", "elected"]),
            ("swarm backup-schedule show", &["0 3 1 1 *", "last=2"]),
        ] {
            contains(&stage.orchctl(n1, command)?, wanted)?;
        }
        Ok(())
    })
}

/// Starts the current orchd on the state folder of an earlier release. The cluster in it has every
/// kind of object, and a node n2 that is down. `node ls` must show n2 with `level`, the level of
/// that release.
fn continue_from(stage: &Stage, release: &str, level: &str) -> Result<()> {
    let n1 = stage.host(1)?;
    n1.kill(Daemon::Orchd)?;
    let folder = n1.state().join("orchd");
    fs::remove_dir_all(&folder)?;
    fs::create_dir(&folder)?;
    let state = workspace::root().join("tests/golden").join(release);
    Cmd::new("tar")
        .arg("-xJf")
        .arg(state.join("state.tar.xz"))
        .arg("-C")
        .arg(&folder)
        .ok()?;
    lab::start(n1, Daemon::Orchd)?;
    // Until n1 has a session, the stored state shows its old level and its old tasks.
    stage.orchctl_until(n1, "node ls", "n2 has the older level", |nodes| {
        contains(nodes, &[level])
    })?;
    stage.running("web", 2).map(drop)
}
