//! Production and a restored copy of it on one repository: which snapshots stay, and which come
//! back.

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Options, host};
use orch_lab::story::stage::contains;
use xtask_base::wait::secs;

use super::Operator;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PROJECT: &str = "tests/e2e/volumes/shop";
const CONTENTS: &str =
    "orchctl exec shop_db.1 sh -c 'echo $(cat /rows/f /log/f), $(ls /uploads | wc -l) uploads'";
const LIST: &str = "orchctl volume snapshots shop_rows --format '{{.Purpose}}:{{.Status}}'";

fn write(text: &str) -> String {
    format!("orchctl exec shop_db.1 sh -c 'echo {text} | tee /rows/f >/log/f'")
}

fn create(name: &str) -> String {
    format!(
        "orchctl service create -q --name {name} --init --mount src={name},dst=/data \
         --label orch.volumes.backup=@yearly --label orch.volumes.backup.to=offsite \
         busybox:1.35 sleep 1d"
    )
}

#[test]
fn restored_copy_gets_everything_back_and_leaves_production_its_backups() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(2)
    };
    let faults = &[Fault::CutLink, Fault::MembershipChange];
    in_lab_with(options, faults, |stage| {
        let on = |number| {
            stage
                .host(number)
                .map(|manager| Operator { stage, manager })
        };
        let (production, copy) = (&on(1)?, &on(2)?);
        // Thin hosts share this machine's disk.
        let offsite = production.manager.state().display().to_string();
        deploy(production, &offsite)?;
        risky_change_is_undone(production)?;
        host::set_link(production.manager, false)?;
        lab::start(copy.manager, Daemon::Orchd)?;
        recover(copy, &offsite)?;
        host::set_link(production.manager, true)?;
        clusters_keep_apart(production, copy)?;
        damage_is_noticed(production, &format!("{offsite}/data"))
    })
}

/// The cluster's backup is older than the uploads and the later services.
fn deploy(production: &Operator<'_>, offsite: &str) -> Result<()> {
    let host = production.manager;
    production.add_repository(&format!("{offsite}/data"), "")?;
    let project = Project::copy(host, PROJECT)?;
    production
        .stage
        .typed(host, &project, "orchctl compose up -d")?;
    // An exec waits for the pause of the first backup.
    production.run(
        "until orchctl volume inspect shop_rows | grep -q TakenAt; do
           orchctl exec shop_db.1 true
         done",
    )?;
    production.says(LIST, &["first:default"])?;
    production.run(&format!(
        "cd {offsite}; printf 'RESTIC_REPOSITORY={offsite}/swarm\\nRESTIC_PASSWORD=own' >swarm.env
         orchctl swarm backup-schedule set --repository-file swarm.env --schedule @yearly
         orchctl swarm backup-schedule rm
         orchctl exec shop_db.1 sh -c 'cd /uploads; echo photo | tee $(seq 40)'"
    ))?;
    for name in ["blog", "wiki"] {
        production.run(&format!(
            "{}; orchctl exec {name}.1 touch /data/saved",
            create(name)
        ))?;
        production.owner(name)?;
        production.run(&format!("orchctl volume backup {name}"))?;
    }
    production.will_say(
        "orchctl volume snapshots --format {{.Volume}}",
        &["uploads"],
    )
}

fn risky_change_is_undone(production: &Operator<'_>) -> Result<()> {
    let back_up = "orchctl volume backup shop_rows";
    production.run(&format!("{}; {back_up}", write("good")))?;
    let last = production.volume("shop_rows")?;
    let good = last["LastBackup"]["Snapshot"].as_str().unwrap_or_default();
    let restore = format!("orchctl volume restore -y --snapshot {good} shop_rows");
    production.says(
        &format!("{}; {back_up} -d; {restore}; {CONTENTS}", write("bad")),
        &["good good, 41"],
    )?;
    production.says(
        &format!("{}; {restore} --together; {CONTENTS}", write("bad")),
        &["good good, 41"],
    )?;
    production.run(&format!("{}; {back_up}", write("live")))?;
    // The first backup has gone. Those that follow the restores end their timelines, and stay.
    let oldest = format!("echo oldest $({LIST} | head -1), $({LIST} | grep -c command) by command");
    production.will_say(&oldest, &["oldest command", ", 3 by command"])
}

fn recover(copy: &Operator<'_>, offsite: &str) -> Result<()> {
    let address = copy.manager.address();
    copy.run(&format!(
        "orchctl swarm restore --from {offsite}/swarm.env --advertise-addr {address}"
    ))?;
    copy.will_say("orchctl node ls", &["Down"])?;
    copy.run(&create("wiki"))?;
    copy.will_say("orchctl why wiki", &["without its backed-up data"])?;
    let recover = "orchctl volume recover --all --yes";
    let said = copy.run(&format!("! {recover}"))?;
    let mut unrecorded = said
        .lines()
        .filter(|line| line.contains("newer than the cluster's"));
    ensure!(unrecorded.any(|line| line.starts_with("blog")), "{said}");
    copy.says(CONTENTS, &["live live, 41"])?;
    copy.says(
        &format!("{}; orchctl exec blog.1 ls /data", create("blog")),
        &["saved"],
    )?;
    let hint = said
        .split('"')
        .find(|part| part.contains("restore") && part.ends_with(" wiki"));
    let hint = hint.unwrap_or("false");
    copy.run(&format!("{hint} --yes; orchctl exec wiki.1 ls /data/saved"))?;
    ensure!(!copy.volume("shop_rows")?["LastBackup"].is_null());
    copy.says(recover, &["No volume is lost"])
}

fn clusters_keep_apart(production: &Operator<'_>, copy: &Operator<'_>) -> Result<()> {
    copy.run(&format!(
        "{}; orchctl volume backup shop_rows",
        write("test")
    ))?;
    copy.says(LIST, &["command:default", "inherited from"])?;
    copy.says(
        "! orchctl volume prune-snapshots --yes",
        &["may still need them"],
    )?;
    production.says(
        &format!("orchctl volume restore -y --together shop_rows; {CONTENTS}"),
        &[
            "a restored copy of this cluster has the newer",
            "live live, 41",
        ],
    )?;
    let writer = "orchctl volume snapshots shop_rows --format {{.Writer}} | tail -1";
    production.run(&format!(
        "orchctl volume prune-snapshots --yes --writer $({writer})"
    ))?;
    production.says(
        &format!("echo has $({LIST} | grep -c command) left"),
        &["has 3 left"],
    )
}

fn damage_is_noticed(production: &Operator<'_>, repository: &str) -> Result<()> {
    let verify = "orchctl volume verify blog";
    production.says(
        &format!("{verify}; orchctl volume ls"),
        &["is intact", "verified "],
    )?;
    // restic 0.14 asks ten more times for a missing file, which alone takes 45 seconds.
    let said = production.run_within(
        &format!("cd {repository}; mv data away; mkdir data; ! {verify}"),
        secs(120),
    )?;
    contains(&said, &["the verification of blog has failed"])?;
    production.will_say(
        "orchctl why",
        &["blog has a backup that cannot be read back"],
    )?;
    let unreadable = format!("{repository}/snapshots/{}", "ab".repeat(32));
    production.says(
        &format!("head -c 200 /dev/zero >{unreadable}; ! orchctl volume restore -y blog"),
        &["snapshot abababab cannot be read"],
    )
}
