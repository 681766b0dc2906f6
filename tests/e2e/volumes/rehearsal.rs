//! A disaster is rehearsed beside the running cluster, which must not notice.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Options};

use super::Operator;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const SCHEDULE: &str = "orchctl swarm backup-schedule";

#[test]
fn rehearsal_brings_data_back_and_leaves_its_original_alone() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(2)
    };
    in_lab_with(options, &[Fault::MembershipChange], |stage| {
        let [original, copy] =
            [stage.host(1)?, stage.host(2)?].map(|manager| Operator { stage, manager });
        let offsite = original.manager.state().display().to_string();
        deploy(&original, &offsite)?;
        lab::start(copy.manager, Daemon::Orchd)?;
        let address = copy.manager.address();
        let restore = format!("orchctl swarm restore --advertise-addr {address}");
        let from_repository = format!("{restore} --from {offsite}/swarm.env");
        let from_file = format!("{restore} --key-file {offsite}/key {offsite}/file");

        copy.says(&format!("! {from_file}"), &["still running", "--rehearsal"])?;
        copy.says(&format!("{from_file} --rehearsal"), &["service start"])?;
        is_isolated(&original, &copy)?;
        copy.run("orchctl swarm leave --force")?;
        copy.run(&format!("{from_repository} --rehearsal"))?;
        copy.says("orchctl volume recover --all -y", &["restored on n2"])?;
        copy.says("orchctl why", &["is a rehearsal", "no problems"])?;
        let update = "orchctl service update --constraint-rm node.hostname==n1 db";
        copy.says(update, &["orchctl service start db"])?;
        is_isolated(&original, &copy)?;
        copy.run("orchctl service start -q db agent nightly")?;
        copy.says("orchctl exec db cat /data/rows", &["saved"])?;
        original.says("orchctl service ps db", &["Running"])?;
        copy.run("orchctl swarm leave --force")?;
        original.run("orchctl swarm leave --force")?;
        second_writer_needs_a_choice(&copy, &original, &from_repository)
    })
}

/// A restore without the flag backs up to the same repository.
fn second_writer_needs_a_choice(
    copy: &Operator<'_>,
    empty: &Operator<'_>,
    restore: &str,
) -> Result<()> {
    let prune = format!("{SCHEDULE} prune-snapshots -y");
    copy.run(restore)?;
    copy.says(&format!("! {prune}"), &["still running", "--writer"])?;
    let prune = format!("{prune} $({prune} 2>&1 | grep -o -e '--writer [0-9a-z]*')");
    copy.says(&format!("! {prune}"), &["no complete snapshot of its own"])?;
    copy.run(&format!("{SCHEDULE} run"))?;
    empty.says(
        &format!("! {restore}"),
        &["--snapshot", "the original", "restored from"],
    )?;
    copy.says(&prune, &["inherited", "Removed snapshots: 2"])?;
    copy.says(&format!("{SCHEDULE} snapshots"), &["own"])
}

fn deploy(original: &Operator<'_>, offsite: &str) -> Result<()> {
    original.run(&format!(
        "cd {offsite}; printf 'RESTIC_REPOSITORY={offsite}/swarm\\nRESTIC_PASSWORD=own' >swarm.env
         {SCHEDULE} set --repository-file swarm.env --schedule @yearly
         orchctl notify add pager http://127.0.0.1:9/pager"
    ))?;
    original.add_repository(&format!("{offsite}/volumes"), "")?;
    original.run(
        "orchctl service create -q --name db --init --mount src=db,dst=/data \
           --constraint node.hostname==n1 --label orch.volumes.backup.to=offsite \
           busybox:1.35 sleep 1d
         orchctl service create -q --name agent --init --mode global busybox:1.35 sleep 1d
         orchctl service create -q --name nightly --mode replicated-job --label orch.cron=@yearly \
           busybox:1.35 true",
    )?;
    inside(original.owner("db")?, "db", "echo saved >rows")?;
    original.run("orchctl volume backup db")?;
    original.will_say(&format!("{SCHEDULE} snapshots"), &["new-volume"])?;
    original.run(&format!(
        "cd {offsite}; orchctl swarm backup --quiet file >key"
    ))?;
    Ok(())
}

fn is_isolated(original: &Operator<'_>, copy: &Operator<'_>) -> Result<()> {
    for secret in ["orchctl swarm ca", "orchctl swarm join-token -q worker"] {
        ensure!(original.run(secret)? != copy.run(secret)?, "{secret}");
    }
    let known = copy.run("orchctl info; orchctl net ls; orchctl notify ls")?;
    ensure!(known.contains("is a rehearsal") && known.contains("Nodes: 1"));
    ensure!(!known.contains(&original.manager.address()) && !known.contains("pager"));
    copy.run("test -z \"$(orchctl node ps -q --filter desired-state=running)\"")?;
    copy.says(&format!("! {SCHEDULE} run"), &["is a rehearsal"])
}
