//! A locked swarm: managers wait for its unlock key after a restart, and no disk has a secret in
//! plain text.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::Value;
use xtask_base::cmd::Output;
use xtask_base::{wait, workspace};

use crate::support::group::{await_managers, three_managers};
use crate::support::harness::{in_lab, on_hosts};

/// Bytes by which a private key is found in a file: as PEM text, or as DER (RFC 5915, P-256).
const PRIVATE_KEYS: [&[u8]; 2] = [b"PRIVATE KEY", &[0x30, 0x6b, 2, 1, 1, 4, 0x20]];
/// A password that a service gets as an environment variable. No disk may have it in plain text.
const PASSWORD: &str = "never-on-any-disk";
/// Prints the largest core file that orchd may write.
const CORE_LIMIT: &str = "awk '/core file/ { print $6 }' /proc/$(pidof -s orchd)/limits";

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(self::files(&path)?),
            false => files.push(path),
        }
    }
    Ok(files)
}

/// Fails if a file in the hosts' state folders has a join token, the unlock key, [`PASSWORD`] or a
/// private key in plain text.
fn no_disk_has_plain_secrets(stage: &Stage, hosts: &[Host]) -> Result<()> {
    let swarm = hosts[0].api(Daemon::Orchd).want("/swarm")?;
    let key = hosts[0].api(Daemon::Orchd).want("/swarm/unlockkey")?;
    let texts = [
        swarm["JoinTokens"]["Worker"].as_str(),
        swarm["JoinTokens"]["Manager"].as_str(),
        key["UnlockKey"].as_str().filter(|key| !key.is_empty()),
        Some(PASSWORD),
    ];
    let texts = texts.iter().flatten().map(|text| text.as_bytes());
    let secrets: Vec<&[u8]> = texts.chain(PRIVATE_KEYS).collect();
    for host in hosts {
        let files = files(&host.state().join("orchd"))?;
        ensure!(
            files.len() > 4,
            "the state folder should have more files: {files:?}"
        );
        for path in files {
            let bytes = match fs::read(&path) {
                // orchd writes a file under another name, and renames it when it is complete. So a
                // listed file may be gone.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                read => read?,
            };
            let leaked = secrets.iter().find(|secret| {
                let mut places = bytes.windows(secret.len());
                places.any(|place| place == **secret)
            });
            if let Some(leaked) = leaked {
                let leaked = String::from_utf8_lossy(leaked);
                let error = anyhow::anyhow!("{} contains {leaked:?}", path.display());
                return stage.holds("no disk has a secret in plain text", Err(error));
            }
        }
    }
    stage.holds("no disk has a secret in plain text", Ok(()))
}

/// Reads a host's file `seal.key`. It holds the keys that encrypt the other secrets on that disk.
fn keys(host: Host) -> Result<Value> {
    let text = fs::read(host.state().join("orchd/seal.key"))?;
    Ok(serde_json::from_slice(&text)?)
}

/// Waits until the keys on these hosts' disks are encrypted with the unlock key. If `locked` is
/// false, waits until they no longer are.
fn await_keys(stage: &Stage, hosts: &[Host], locked: bool) -> Result<()> {
    let held = wait::until("it", SOON, || {
        for host in hosts {
            ensure!(keys(*host)?["locked"] == locked, "not on {}", host.name());
        }
        Ok(())
    });
    let names: Vec<String> = hosts.iter().map(|host| host.name()).collect();
    let claim = format!("the keys of {names:?} are locked: {locked}");
    stage.holds(&claim, held)
}

fn restart(host: Host) -> Result<()> {
    host.kill(Daemon::Orchd)?;
    lab::start(host, Daemon::Orchd)
}

/// Waits until a host reports this state, such as `locked` or `active`.
fn await_state(stage: &Stage, host: Host, state: &str) -> Result<()> {
    let held = wait::until("it", SOON, || {
        let info = host.api(Daemon::Orchd).want("/info")?;
        let known = &info["Swarm"]["LocalNodeState"];
        ensure!(known == state, "{known}");
        Ok(())
    });
    stage.holds(&format!("{} is {state}", host.name()), held)
}

/// Runs `swarm unlock` with `docker` or `orchctl`, and gives it the key on its standard input.
fn unlock(host: Host, program: &str, key: &str) -> Result<Output> {
    let script = format!("echo {} | {program} swarm unlock", key.trim());
    lab::shell(host, &script).output()
}

fn docker(host: Host, words: &str) -> Result<Output> {
    lab::docker(host, Daemon::Orchd).words(words).output()
}

fn refused(stage: &Stage, claim: &str, output: &Output, wanted: &str) -> Result<()> {
    ensure!(output.code == Some(1), "it ended with {:?}", output.code);
    stage.says(claim, &output.stderr, &[wanted])
}

/// Changes the unlock key while the manager `away` is off. After its start, this manager must
/// accept the old key once, and then take over the new one.
fn change_key_while_away(stage: &Stage, manager: Host, away: Host, first: &str) -> Result<()> {
    away.kill(Daemon::Orchd)?;
    let second = stage.orchctl(manager, "swarm unlock-key --rotate -q")?;
    ensure!(second != first, "the key is the same");
    lab::start(away, Daemon::Orchd)?;
    await_state(stage, away, "locked")?;
    let orchctl = workspace::binary("orchctl").display().to_string();
    let old = keys(away)?;
    let refusal = unlock(away, &orchctl, &second)?;
    refused(
        stage,
        "the manager that was off refuses the new key",
        &refusal,
        "use the previous key",
    )?;
    ensure!(
        unlock(away, &orchctl, first)?.success(),
        "n3 does not accept the old key"
    );
    let held = wait::until("it", SOON, || {
        ensure!(keys(away)? != old, "its disk still has the old key");
        Ok(())
    });
    stage.holds("the manager takes over the new key", held)?;
    restart(away)?;
    await_state(stage, away, "locked")?;
    ensure!(
        unlock(away, "docker", &second)?.success(),
        "it does not accept the new key"
    );
    Ok(())
}

#[test]
fn restarted_managers_of_a_locked_swarm_wait_for_its_unlock_key() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, n2, n3] = all;
        await_managers(stage, n1, &all)?;
        let web = format!(
            "service create --detach --name web --replicas 3 --env PASSWORD={PASSWORD} \
             busybox:1.35 sleep 1000000"
        );
        stage.orchctl(n1, &web)?;
        let before = stage.running("web", 3)?;
        no_disk_has_plain_secrets(stage, &all)?;

        let output = stage.orchctl(n1, "swarm update --autolock")?;
        let first = stage.orchctl(n1, "swarm unlock-key -q")?;
        stage.says(
            "the key is printed",
            &output,
            &[first.trim(), "swarm unlock"],
        )?;
        await_keys(stage, &all, true)?;

        restart(n2)?;
        await_state(stage, n2, "locked")?;
        let listed = docker(n2, "node ls")?;
        refused(
            stage,
            "a locked manager refuses commands",
            &listed,
            "needs to be unlocked",
        )?;
        let wrong = "SWMKEY-1-7c37Cc8654o6p38HnroywCi19pllOnGtbdZEgtKxZu8";
        let refusal = unlock(n2, "docker", wrong)?;
        refused(
            stage,
            "a wrong key is refused",
            &refusal,
            "invalid key provided",
        )?;
        await_state(stage, n2, "locked")?;
        stage.running("web", 3)?;
        ensure!(unlock(n2, "docker", &first)?.success(), "n2 stays locked");
        await_managers(stage, n2, &all)?;
        let again = unlock(n2, "docker", &first)?;
        refused(
            stage,
            "an unlocked manager needs no key",
            &again,
            "swarm is not locked",
        )?;

        change_key_while_away(stage, n1, n3, &first)?;
        await_managers(stage, n3, &all)?;
        no_disk_has_plain_secrets(stage, &all)?;

        let off = docker(n3, "swarm update --autolock=false")?;
        ensure!(off.success(), "{}", off.shown());
        await_keys(stage, &all, false)?;
        restart(n1)?;
        await_managers(stage, n1, &all)?;
        let none = docker(n1, "swarm unlock-key")?;
        refused(stage, "the swarm has no key", &none, "no unlock key is set")?;
        let after = stage.running("web", 3)?;
        let kept = after
            .iter()
            .all(|task| before.iter().any(|b| b.id == task.id));
        ensure!(kept, "tasks were moved: {after:?}");
        Ok(())
    })
}

/// Waits until `why` names the broken loops of all nodes, and `doctor` those of `host`.
fn await_loop_problems(stage: &Stage, host: Host) -> Result<()> {
    let problems = [
        "Node n1 has an internal error",
        "the loop \"certificates\" has panicked",
        "the loop \"swarm backups\" has panicked",
        "the loop \"usage\" hangs",
        "the loop \"autolock\" hangs",
        "the loop \"fitness report\" has panicked",
    ];
    stage.orchctl_until(host, "why", "the loops are problems", |shown| {
        contains(shown, &problems)
    })?;
    let failures = [
        "keep failing: certificates, notifications, swarm backups",
        "these loops hang: autolock",
    ];
    stage.orchctl_until(host, "doctor", "doctor names the loops", |shown| {
        contains(shown, &failures)
    })?;
    Ok(())
}

#[test]
fn repeating_panic_makes_locked_managers_unfit_and_costs_neither_quorum_nor_tasks() -> Result<()> {
    in_lab(three_managers(), |stage| {
        lab::expect_error("ORCHD_BROKEN_LOOP names this loop")?;
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, n2, n3] = all;
        // Without the limit, tasks would rightly move to the last node that is fit.
        let web = "service create --detach --name web --replicas 3 --replicas-max-per-node 1 \
                   busybox:1.35 sleep 1000000";
        stage.orchctl(n1, web)?;
        let before = stage.running("web", 3)?;
        stage.orchctl(n1, "swarm update --autolock")?;
        let key = stage.orchctl(n1, "swarm unlock-key -q")?;
        await_keys(stage, &all, true)?;
        let restart_with = |host: Host, variables: &[String]| {
            host.kill(Daemon::Orchd)?;
            lab::start_with_variables(host, variables, &[])?;
            await_state(stage, host, "locked")?;
            ensure!(unlock(host, "docker", &key)?.success(), "it stays locked");
            await_state(stage, host, "active")
        };
        let await_unfit = |count: usize| {
            stage.orchctl_until(n1, "node ls", "the nodes show the error", |nodes| {
                let is_shown = nodes.matches("internal error").count() == count;
                ensure!(is_shown && nodes.contains("Leader"), "{nodes}");
                Ok(())
            })
        };

        // Only a loop of the agent makes its node unfit.
        let broken = "ORCHD_BROKEN_LOOP=certificates,notifications,swarm backups";
        restart_with(
            n1,
            &[broken.to_owned(), "ORCHD_HUNG_LOOP=autolock".to_owned()],
        )?;
        restart_with(n2, &["ORCHD_HUNG_LOOP=usage".to_owned()])?;
        restart_with(n3, &["ORCHD_BROKEN_LOOP=fitness report".to_owned()])?;
        await_loop_problems(stage, n1)?;
        await_unfit(2)?;
        restart_with(n1, &["ORCHD_BROKEN_LOOP=DNS".to_owned()])?;
        await_unfit(3)?;
        let doctor = stage.refused(n1, "doctor")?;
        stage.says("doctor names it", &doctor, &["keep failing: DNS"])?;
        for host in all {
            stage.orchctl(
                host,
                &format!("node update --label-add a=b {}", host.name()),
            )?;
            ensure!(
                lab::shell(host, CORE_LIMIT).ok()?.trim() == "0",
                "core files"
            );
        }
        let after = stage.running("web", 3)?;
        let is_kept = |task: &Task| before.iter().any(|old| old.id == task.id);
        ensure!(after.iter().all(is_kept), "tasks were replaced: {after:?}");

        restart_with(n1, &[])?;
        await_unfit(2)?;
        stage.orchctl_until(n1, "why", "the problem of n1 has ended", |problems| {
            ensure!(!problems.contains("Node n1"), "{problems}");
            contains(problems, &["Node n2 has an internal error"])
        })?;
        Ok(())
    })
}

#[test]
fn disk_key_of_a_new_manager_in_a_locked_swarm_is_encrypted_with_the_unlock_key() -> Result<()> {
    on_hosts(3, |stage| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        let init = format!("swarm init --autolock --advertise-addr {}", n1.address());
        let founded = docker(n1, &init)?;
        let key = docker(n1, "swarm unlock-key -q")?.stdout;
        ensure!(founded.success(), "{}", founded.shown());
        stage.says(
            "`swarm init` prints the unlock key",
            &founded.stdout,
            &[key.trim()],
        )?;
        let join = |host: Host, role: &str| -> Result<()> {
            let token = stage.orchctl(n1, &format!("swarm join-token -q {role}"))?;
            let words = format!("swarm join --token {} {}:2377", token.trim(), n1.address());
            stage.orchctl(host, &words).map(drop)
        };
        join(n2, "manager")?;
        join(n3, "worker")?;
        ensure!(
            keys(n2)?["locked"] == true,
            "the key on n2's disk is not locked"
        );
        await_keys(stage, &[n3], false)?;
        stage.orchctl(n1, "node promote n3")?;
        await_managers(stage, n3, &[n1, n2, n3])?;
        ensure!(
            keys(n3)?["locked"] == true,
            "the key on n3's disk is not locked"
        );
        no_disk_has_plain_secrets(stage, &[n1, n2, n3])?;
        // A worker needs no unlock key, so n3 must start without it.
        stage.orchctl(n1, "node demote n3")?;
        await_keys(stage, &[n3], false)?;
        restart(n3)?;
        await_state(stage, n3, "active")?;

        restart(n2)?;
        await_state(stage, n2, "locked")?;
        let left = docker(n2, "swarm leave")?;
        refused(
            stage,
            "a locked manager leaves only when forced",
            &left,
            "unlock it first",
        )?;
        stage.orchctl(n2, "swarm leave --force")?;
        await_state(stage, n2, "inactive")?;
        let shown = docker(n2, "info")?;
        contains(&shown.stdout, &["Swarm: inactive"]).context("docker info")
    })
}
