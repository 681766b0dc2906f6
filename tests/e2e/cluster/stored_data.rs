//! The current orchd continues with data that an earlier release stored: see
//! tests/golden/README.md.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Cmd;
use xtask_base::package::VERSION;
use xtask_base::workspace;

use crate::support::harness::on_hosts;

/// An `orchctl` command, and what its output must have.
type Listing = (&'static str, &'static [&'static str]);

#[test]
fn manager_continues_with_data_of_the_first_release() -> Result<()> {
    continue_from("f15e996", &[], &[("service ls", &["names", "batch"])])
}

#[test]
fn manager_continues_with_data_of_the_second_release() -> Result<()> {
    let label = &["orch.engine-socket"];
    continue_from(
        "b183286",
        &["manager"],
        &[("service inspect manager", label)],
    )
}

#[test]
fn manager_continues_with_data_of_the_third_release() -> Result<()> {
    continue_from("da33f5c5", &["balanced"], &[("service ls", &["yearly"])])
}

#[test]
fn manager_continues_with_data_of_the_fourth_release() -> Result<()> {
    let volumes = &["db", "dumped", "moving", "restored"];
    continue_from("62a85642", &[], &[("volume ls", volumes)])
}

#[test]
fn manager_continues_with_data_of_the_fifth_release() -> Result<()> {
    continue_from(
        "a1800206",
        &[],
        &[
            ("volume ls", &["stopped_data", "removed_data"]),
            ("stack ls", &["stopped", "asleep"]),
            ("notify ls", &["phone", "alive"]),
            ("http ls", &["www.shop.test", "elected"]),
            ("swarm backup-schedule show", &["0 3 1 1 *", "last=2"]),
        ],
    )
}

#[test]
fn manager_continues_with_data_of_the_sixth_release() -> Result<()> {
    continue_from(
        "9c00a3b6",
        &[],
        &[
            (
                "volume ls",
                &["legacy_data", "notes-removed_data", "queued"],
            ),
            ("stack ls", &["legacy", "notes-branch", "unfinished"]),
            ("stack history notes", &["db"]),
            ("config ls", &["journaled"]),
        ],
    )
}

#[test]
fn snapshots_of_the_fifth_and_sixth_release_are_listed_and_restored() -> Result<()> {
    on_hosts(1, |stage| {
        let n1 = stage.host(1)?;
        unpack(&golden("9c00a3b6/restic.tar.xz"), &n1.path("/run/kept")?)?;
        let file = n1.state().join("swarm.env");
        fs::write(
            &file,
            "RESTIC_REPOSITORY=/run/kept/swarm\nRESTIC_PASSWORD=swarm\n",
        )?;
        let restore = format!("swarm restore --from {}", file.display());
        stage.orchctl(n1, &format!("{restore} --snapshot edab8d6e"))?;
        lists(stage, &[("service ls", &["ledger", "legacy_db"])])?;
        stage.orchctl(n1, "swarm leave --force")?;
        let restored = stage.orchctl(n1, &restore)?;
        stage.says("the later backup is the default", &restored, &["d1b982a3"])?;
        has_session(stage)?;

        let ids = stage.orchctl(n1, "volume snapshots --quiet ledger")?;
        let ids = Vec::from_iter(ids.lines().filter_map(|id| id.get(..8)));
        ensure!(ids == ["d5b9eee0", "78b1b0a3", "7ded501d"], "{ids:?}");
        let named = "compose -p notes backup ls --from kept";
        lists(stage, &[(named, &["before-migration", " complete"])])?;
        for (copy, source, content) in [
            ("oldest", "ledger --snapshot d5b9eee0", "first"),
            ("default", "ledger", "third"),
            ("named", "notes_data --snapshot 44f5960a", "1"),
        ] {
            let words = format!("volume restore --from kept --as {copy} --to n1 {source}");
            stage.orchctl(n1, &words)?;
            let found = inside(n1, copy, "cat row*")?;
            ensure!(found.trim() == content, "{source} has {found:?}");
        }
        stage.holds("each snapshot has its content", Ok(()))
    })
}

/// Restores a release's backup, and then starts the current orchd on its state folder. The cluster
/// in both has every kind of object, and a node n2 of that release, which is lost. Each of
/// `services` must get a running task.
fn continue_from(release: &str, services: &[&str], listings: &[Listing]) -> Result<()> {
    on_hosts(1, |stage| {
        let (n1, files) = (stage.host(1)?, golden(release));
        let [key, backup] = ["swarm.key", "swarm.backup"].map(|name| files.join(name));
        let (key, backup) = (key.display(), backup.display());
        stage.orchctl(n1, &format!("swarm restore --key-file {key} {backup}"))?;
        stage.orchctl(n1, "service create --detach --name new redis:7")?;
        stage.running("new", 1)?;
        lists(stage, &[("node ls", &["n2"])])?;
        lists(stage, listings)?;
        stage.orchctl(n1, "swarm leave --force")?;

        n1.kill(Daemon::Orchd)?;
        let folder = n1.state().join("orchd");
        fs::remove_dir_all(&folder)?;
        unpack(&files.join("state.tar.xz"), &folder)?;
        lab::start(n1, Daemon::Orchd)?;
        has_session(stage)?;
        stage.running("web", 2)?;
        for service in services {
            stage.running(service, 1)?;
        }
        lists(stage, listings)
    })
}

/// Until then, the stored state shows n1's old version and its old tasks.
fn has_session(stage: &Stage) -> Result<()> {
    let claim = "n1 has reported its version";
    let has_version = |nodes: &str| contains(nodes, &[VERSION]);
    stage.orchctl_until(stage.host(1)?, "node ls", claim, has_version)?;
    Ok(())
}

fn lists(stage: &Stage, listings: &[Listing]) -> Result<()> {
    for (command, wanted) in listings {
        contains(&stage.orchctl(stage.host(1)?, command)?, wanted)?;
    }
    Ok(())
}

fn golden(path: &str) -> PathBuf {
    workspace::root().join("tests/golden").join(path)
}

fn unpack(archive: &Path, folder: &Path) -> Result<()> {
    fs::create_dir(folder)?;
    let tar = Cmd::new("tar").arg("-xJf").arg(archive);
    tar.arg("-C").arg(folder).ok().map(drop)
}
