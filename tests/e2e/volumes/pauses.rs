//! A backup whose pause fails, on a host with cgroup v2.

use anyhow::Result;
use orch_lab::lab::{Kind, Options};
use xtask_base::cmd::Cmd;
use xtask_base::wait::secs;

use super::Operator;
use crate::support::harness::in_lab;

#[test]
fn task_runs_on_after_a_stalled_disk_has_failed_its_pause() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(1)
    };
    in_lab(options, |stage| {
        let manager = stage.host(1)?;
        let operator = &Operator { stage, manager };
        let on_host = |script: &str| manager.cmd("sh")?.arg("-ec").arg(script).ok();
        // A full host has neither mkfs nor the files of loop devices.
        let image = manager.path("/var/slow.img")?;
        Cmd::new("mkfs.ext4").arg("-q").arg(image).arg("64M").ok()?;
        on_host(
            "test -e /sys/fs/cgroup/cgroup.controllers
             mknod /dev/loop-control c 10 237
             for minor in $(seq 0 63); do mknod /dev/loop$minor b 7 $minor; done
             mkdir /srv/slow; mount -o loop /var/slow.img /srv/slow",
        )?;
        operator.add_repository("/var/repository", "")?;
        operator.run(
            "orchctl service create -q --name db --init --mount src=db,dst=/data \
               --mount type=bind,src=/srv/slow,dst=/slow -l orch.volumes.backup.to=offsite \
               -l orch.volumes.backup.max-pause=5s \
               busybox:1.35 sh -c 'while :; do echo row >>/slow/log; usleep 10000; done'",
        )?;
        operator.owner("db")?;
        on_host("fsfreeze --freeze /srv/slow")?;
        let failed = operator.run_within("! orchctl volume backup db", secs(120));
        on_host("fsfreeze --unfreeze /srv/slow; rm /srv/slow/log")?;
        failed?;
        operator.will_say("orchctl exec db.1 head -n 1 /slow/log", &["row"])?;
        operator.run("orchctl volume backup db").map(drop)
    })
}
