//! A backup's hook ends with its backup, and fails if any part of a pipeline does.

use anyhow::Result;
use orch_lab::lab::{self, Daemon, Options};

use super::Operator;
use crate::support::harness::in_lab;

/// Notes how many processes of an earlier run it meets. Of its own three, one is an orphan without
/// an environment that ignores SIGTERM, and one is an orphan in another session.
const ENDLESS: &str = r#"echo met $(pidof tail | wc -w) >>/tmp/runs
    (trap "" TERM; env -i /bin/tail -f /dev/null &); (setsid /bin/tail -f /dev/null &)
    trap "touch /tmp/cleaned" TERM; /bin/tail -f /dev/null"#;
const STATE: &str = "orchctl exec db.1 sh -c \
                     'echo runs: $(cat /tmp/runs), $(pidof tail | wc -w) left; ls /tmp'";

#[test]
fn hook_ends_with_its_backup_and_fails_with_its_pipeline() -> Result<()> {
    // orchd is killed, and backups fail on purpose.
    in_lab(Options::swarm(1), |stage| {
        let manager = stage.host(1)?;
        let operator = Operator { stage, manager };
        let repository = manager.state().join("repository");
        operator.add_repository(&repository.display().to_string(), "")?;
        operator.run(
            "orchctl service create -q --name db --init --mount src=db,dst=/data \
             --label orch.volumes.backup.to=offsite busybox:1.35 sleep 1d",
        )?;
        operator.owner("db")?;
        let set_hook = |hook: &str| {
            operator.run(&format!(
                "orchctl service update -q db --label-add orch.volumes.consistency=hook \
                 --label-add orch.volumes.backup.hook='{hook}'"
            ))
        };
        let backup = "orchctl volume backup db";
        set_hook("pg_dumpall | gzip >/data/dump.gz")?;
        operator.says(&format!("! {backup}"), &["exit code 127", "pg_dumpall"])?;
        set_hook("set +o pipefail; /bin/sleep 2d >/dev/null 2>&1 & yes | head -1")?;
        operator.says(backup, &["saved db"])?;

        set_hook(ENDLESS)?;
        operator.run(&format!("{backup} -d"))?;
        operator.will_say(STATE, &["runs: met 0, 3 left"])?;
        operator.run(&format!("orchctl volume cancel db; {backup} -d"))?;
        operator.will_say(STATE, &["runs: met 0 met 0, 3 left", "cleaned"])?;
        manager.kill(Daemon::Orchd)?;
        lab::start(manager, Daemon::Orchd)?;
        operator.will_say(STATE, &["runs: met 0 met 0 met 0, 3 left"])?;
        operator.run("orchctl volume cancel db")?;
        operator.will_say(STATE, &[", 0 left"])?;
        operator.says("orchctl exec db.1 ps", &["sleep 1d", "sleep 2d"])
    })
}
