//! What arrives is what the task has left, whatever rsync does.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::with_programs;
use orch_lab::lab::{Daemon, Host};

use super::Operator;

/// Fills a large file when it starts, and clears its end when it stops. `arrived` says whether it
/// has found the file as it left it.
const CLEARS_ITS_END: &str = r#"cd /data; [ ! -e sum ] || md5sum -c sum >verdict
    yes | head -c 2097152 >f; cp f "a\\[b"
    trap "dd if=/dev/zero of=f bs=4096 seek=511 count=1 conv=notrunc; md5sum f >sum; exit" TERM
    echo $(hostname) $(cat verdict) >arrived
    while :; do sleep 1d & wait; done"#;
const REPAIR: &str = "copied files differ from the source";

/// One of the two hosts should have rsync 3.2.7.
pub fn cleared_end_arrives(operator: &Operator<'_>, hosts: [Host; 2]) -> Result<()> {
    operator.run(&format!(
        "orchctl service create -q --name zeros --hostname {{{{.Node.Hostname}}}} \
         --update-monitor 1ms --mount src=zeros,dst=/data busybox:1.35 sh -c '{CLEARS_ITS_END}'"
    ))?;
    operator.will_say("orchctl exec zeros.1 ls /data", &["arrived"])?;
    let first = operator.owner("zeros")?;
    let second = hosts[usize::from(first == hosts[0])];
    for target in [second, first] {
        move_intact(operator, target)?;
        ensure!(!has_repaired(target)?, "rsync has damaged a file");
    }

    with_damaging_rsync(second, "--inplace", || move_intact(operator, second))?;
    ensure!(has_repaired(second)?, "the damage was not noticed");

    with_damaging_rsync(first, "--rsh", || {
        operator.says(
            &format!("! orchctl volume move zeros --to {}", first.name()),
            &["the copy of file \"f\" differs from the source"],
        )
    })?;
    ensure!(operator.owner("zeros")? == second);
    operator.run("orchctl service rm zeros").map(drop)
}

fn move_intact(operator: &Operator<'_>, target: Host) -> Result<()> {
    operator.run(&format!("orchctl volume move zeros --to {}", target.name()))?;
    ensure!(operator.owner("zeros")? == target);
    let arrived = format!("{} f: OK", target.name());
    operator.will_say("orchctl exec zeros.1 cat /data/arrived", &[&arrived])
}

fn has_repaired(host: Host) -> Result<bool> {
    Ok(fs::read_to_string(host.log(Daemon::Orchd))?.contains(REPAIR))
}

/// Runs `check` while the host's rsync changes a byte of the copy whenever it has this `option`.
fn with_damaging_rsync(host: Host, option: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
    let script = format!(
        r#"#!/bin/sh
        /usr/bin/rsync "$@" || exit
        case "$*" in *--rsh*) ;; *) exit ;; esac
        case "$*" in *{option}*) ;; *) exit ;; esac
        cd /volume/_data; touch -r f /time
        printf x | dd of=f conv=notrunc status=none; touch -r /time f"#
    );
    with_rsync(host, &script, check)
}

fn with_rsync(host: Host, script: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
    let usr = host.state().join("usr");
    let program = usr.join("local/bin/rsync");
    fs::create_dir_all(usr.join("local/bin"))?;
    fs::write(&program, script)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    with_programs(host, &usr, check)
}

/// The engine resumes a paused container in order to stop it, and this one then writes.
pub fn stop_during_the_pause_is_no_failure(operator: &Operator<'_>, owner: Host) -> Result<()> {
    const WRITER: &str = r#"trap "touch /data/stopped; exit" TERM
        while :; do echo >>/data/pulse; sleep 0.05; done"#;
    /// Sends nothing while the writer is paused, so that it is stopped during the final pass.
    const WAITING_RSYNC: &str = r#"#!/bin/sh
        pulse() { stat -c %s /volume/_data/pulse; }
        if [ "$1" = --server ]; then
            before=$(pulse)
            until [ -e /volume/_data/stopped ] || [ "$(pulse)" != "$before" ]; do sleep 0.05; done
        fi
        exec /usr/bin/rsync "$@""#;
    let socket = owner.socket(Daemon::Engine);
    let engine = format!("docker -H unix://{}", socket.display());
    let script = format!(
        "{engine} run -d --name writer -v db:/data busybox:1.35 sh -c '{WRITER}'
        orchctl volume backup db & backup=$!
        until {engine} ps -f status=paused | grep -q writer; do kill -0 $backup; done
        {engine} stop writer; wait $backup; {engine} rm writer"
    );
    with_rsync(owner, WAITING_RSYNC, || {
        operator.says(&script, &["saved db as snapshot"])
    })?;
    let log = fs::read_to_string(owner.log(Daemon::Orchd))?;
    ensure!(log.contains("a pause was disturbed"), "it was not repeated");
    Ok(())
}
