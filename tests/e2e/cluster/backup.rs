//! A swarm whose only manager is lost continues from its backup.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Daemon, Host, Options};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage};
use serde_json::Value;
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Tries to restore the swarm on one of its members, while it still runs, and with a wrong key or
/// file. Each attempt must be refused with its reason.
fn try_what_is_refused(stage: &Stage, outside: Host, files: &Path, key: &Path) -> Result<()> {
    let file = files.join("backup");
    let restore = |file: &Path, key: &Path| {
        let (file, key) = (file.display(), key.display());
        format!("swarm restore --key-file {key} {file}")
    };
    let manager = stage.host(1)?;
    let refused = stage.refused(manager, &restore(&file, key))?;
    stage.says(
        "a member of the swarm cannot restore it",
        &refused,
        &["already part of"],
    )?;
    let refused = stage.refused(outside, &restore(&file, key))?;
    stage.says(
        "a running swarm cannot be restored elsewhere",
        &refused,
        &["is still running"],
    )?;

    let other = files.join("other-key");
    let words = format!("swarm backup --quiet {}", files.join("later").display());
    fs::write(&other, stage.orchctl(manager, &words)?)?;
    let refused = stage.refused(outside, &restore(&file, &other))?;
    stage.says(
        "a backup does not decrypt with another backup's key",
        &refused,
        &["does not decrypt"],
    )?;

    let cut = files.join("cut");
    let whole = fs::read(&file)?;
    fs::write(&cut, &whole[..whole.len() - 1])?;
    let refused = stage.refused(outside, &restore(&cut, key))?;
    stage.says("a truncated file is refused", &refused, &["incomplete"])?;
    let refused = stage.refused(outside, &restore(key, key))?;
    stage.says(
        "a file that is no backup is refused",
        &refused,
        &["is not a backup"],
    )?;
    let info = outside.api(Daemon::Orchd).want("/info")?;
    let state = &info["Swarm"]["LocalNodeState"];
    ensure!(
        state == "inactive",
        "the host is {state} after the refused restores"
    );
    Ok(())
}

/// The values that the test compares before and after the restore: virtual addresses, the network's
/// address ranges, and join tokens.
fn kept(manager: Host) -> Result<[Value; 3]> {
    let api = manager.api(Daemon::Orchd);
    let service = api.want("/services/web")?["Endpoint"]["VirtualIPs"].clone();
    let network = api.want("/networks/net")?["IPAM"].clone();
    Ok([service, network, api.want("/swarm")?["JoinTokens"].clone()])
}

fn on(stage: &Stage, tasks: &[Task], host: Host) -> Result<Task> {
    let mut tasks = tasks.iter();
    let found = tasks.find(|task| stage.cluster.host_of(task).is_ok_and(|of| of == host));
    let found = found.with_context(|| format!("no task on {}", host.name()))?;
    Ok(found.clone())
}

#[test]
fn swarm_that_lost_its_only_manager_continues_from_its_backup() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::MembershipChange], |stage| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        stage.orchctl(
            n1,
            "service create --detach --network net --replicas 3 --name web redis:7",
        )?;
        let before = stage.running("web", 3)?;
        let (survivor, as_it_was) = (on(stage, &before, n2)?, kept(n1)?);
        let files = n1.state().join("backups");
        fs::create_dir_all(&files)?;
        let (file, key) = (files.join("backup"), files.join("key"));
        let words = format!("swarm backup --quiet {}", file.display());
        fs::write(&key, stage.orchctl(n1, &words)?)?;
        stage.orchctl(n3, "swarm leave")?;
        try_what_is_refused(stage, n3, &files, &key)?;

        stage.orchctl(n1, "service create --detach --name later redis:7")?;
        stage.orchctl(n1, "swarm leave --force")?;
        let words = format!(
            "swarm restore --key-file {} {}",
            key.display(),
            file.display()
        );
        stage.orchctl(n1, &words)?;
        ensure!(kept(n1)? == as_it_was, "{:?}, not {as_it_was:?}", kept(n1)?);
        let refused = stage.refused(n1, "service inspect later")?;
        stage.says(
            "a service created after the backup is gone",
            &refused,
            &["later"],
        )?;

        let held = wait::until("it", SOON, || {
            let now = stage.cluster.running("web")?;
            ensure!(now.len() == 3, "{now:?}");
            // According to the backup, all three tasks run. But only the task on n2 still does. So
            // that task must be kept, and the other two must be replaced.
            let mut known = now
                .iter()
                .filter(|now| before.iter().any(|b| b.id == now.id));
            let kept = known.next().is_some_and(|task| task.id == survivor.id);
            ensure!(kept && known.next().is_none(), "{now:?}");
            Ok(())
        });
        stage.holds("the service runs, on n2 without a break", held)?;
        let token = as_it_was[2]["Worker"].as_str().context("a token")?;
        let address = n1.address();
        stage.orchctl(n3, &format!("swarm join --token {token} {address}"))?;
        let nodes = n1.api(Daemon::Orchd).want("/nodes")?;
        let names = nodes.as_array().into_iter().flatten();
        let names: Vec<_> = names.map(|node| &node["Description"]["Hostname"]).collect();
        let of_n1 = names.iter().filter(|name| **name == "n1").count();
        ensure!(of_n1 == 1, "n1 is not listed once: {names:?}");
        Ok(())
    })
}
