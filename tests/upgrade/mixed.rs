//! What a cluster refuses, and what it still does, while some nodes have the old release.

use anyhow::{Result, ensure};
use orch_lab::lab::Host;
use orch_lab::story::stage::{Stage, contains};

/// Gives commands to an upgraded manager. `updated` is a service that can be rolled back.
pub fn check(stage: &Stage, manager: Host, old: &[Host], updated: &str) -> Result<()> {
    for words in [
        "service create --detach --name early redis:7",
        "service update --detach --env-add EARLY=1 web",
    ] {
        let message = stage.refused(manager, words)?;
        let is_named = old.iter().any(|host| message.contains(&host.name()));
        ensure!(is_named, "no old node is named in: {message}");
    }
    stage.refused(manager, "service inspect early")?;

    let orchctl = |words: &str| stage.orchctl(manager, words);
    let lists = |list: &str, wanted: &str| anyhow::Ok(orchctl(list)?.contains(wanted));
    let name = format!("by-{}", manager.name());
    orchctl(&format!("token create {name} --role viewer"))?;
    ensure!(lists("token ls", &name)?);
    orchctl(&format!("token rm {name}"))?;
    ensure!(!lists("token ls", &name)?);

    orchctl("ban add 203.0.113.1")?;
    ensure!(lists("ban ls", "203.0.113.1")?);
    orchctl("ban rm 203.0.113.1")?;

    orchctl(&format!("node update --label-add seen={name} n4"))?;
    ensure!(lists("node inspect n4", &name)?);

    let logs = orchctl("service logs client")?;
    contains(&logs, &["on-n1", "on-n2", "on-n3", "on-n4"])?;

    orchctl(&format!("service rollback --quiet {updated}"))?;
    let task = &stage.running(updated, 1)?[0];
    contains(&stage.inside(task, "env")?.stdout, &["VERSION=1"])?;

    let file = manager.state().join("swarm.backup");
    orchctl(&format!("swarm backup --quiet {}", file.display()))?;
    ensure!(file.metadata()?.len() > 0, "the backup is empty");
    contains(&orchctl("volume backup leased")?, &["snapshot"])?;
    stage.holds("everything but new specs works", Ok(()))
}
