//! `compose backup` and `compose restore`, with data on two nodes.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::story::stage::contains;

use crate::guide::{self, PROJECT_BACKUPS, reader::Reader};
use crate::support::harness::{in_lab_with, in_swarm};
use crate::volumes::Operator;

/// Prints the migrations that have run, the versions that have started, and both rows.
const DATA: &str = "echo data: $(orchctl compose exec -T db cat /db/schema) / \
    $(orchctl compose exec -T app cat /files/starts /anonymous/row /uploads/row) end";

/// Loses the client of a restore, and then one of its staged volumes, while `app` is stopping.
const FAILED_RESTORE: &str =
    "orchctl compose restore safe --with-deployment --yes >../restore.log &
    until grep -q 'Stopping service ledger_app' ../restore.log; do kill -0 $!; sleep 0.1; done
    kill $!; orchctl volume cancel ledger_db";

/// Brings an anonymous volume back while the cluster does not know its project, as after a total
/// loss.
const RESTORE_WITHOUT_RECORD: &str = "orchctl compose exec -T app sh -c 'echo last >/anonymous/row'
    orchctl compose backup
    volume=$(orchctl volume ls -q | grep ledger_app_anonymous)
    id=$(orchctl volume snapshots --format '{{.ID}}' $volume | tail -n 1)
    orchctl compose down --all --yes
    orchctl volume restore --from offsite --snapshot $id --to n2 --yes $volume
    orchctl compose up -d
    echo row: $(orchctl compose exec -T app cat /anonymous/row)";

fn write_rows(text: &str) -> String {
    format!("orchctl compose exec -T app sh -c 'echo {text} | tee /anonymous/row >/uploads/row'")
}

#[test]
fn bad_migration_is_undone_on_two_nodes_even_after_a_failed_restore() -> Result<()> {
    in_lab_with(Options::swarm(2), &[], |stage| {
        let manager = stage.host(1)?;
        let operator = Operator { stage, manager };
        let project = Project::copy(manager, "tests/e2e/compose/ledger")?;
        let says = |script: &str, wanted: &[&str]| {
            contains(&stage.typed(manager, &project, script)?, wanted)
        };
        let repository = manager.state().join("repository");
        operator.add_repository(&repository.display().to_string(), "")?;
        says(
            &format!("orchctl compose up -d; {}", write_rows("good")),
            &[],
        )?;
        says(
            "orchctl compose backup --name safe",
            &[
                "Saved volume ledger_db",
                "ledger_cache opts out",
                "is complete",
            ],
        )?;
        says(
            &format!("VERSION=v2 orchctl compose up -d; {}", write_rows("bad")),
            &[],
        )?;
        says(
            "! orchctl compose restore safe </dev/null",
            &["add --with-deployment", "nothing was restored"],
        )?;

        says(FAILED_RESTORE, &[])?;
        operator.will_say("orchctl compose -p ledger start", &["restore --undo"])?;
        says("! orchctl service scale ledger_app=1", &["stays stopped"])?;
        says(
            "orchctl compose restore safe --with-deployment --yes",
            &["ledger_cache keeps its present data", "Restored ledger"],
        )?;
        says(DATA, &["data: v1 / v1 v1 good good end"])?;
        says("orchctl compose restore --undo --yes", &["Undid"])?;
        says(DATA, &["data: v1 v2 / v1 v2 v2 bad bad end"])?;
        backups_outlast_down(says)?;
        says(
            "orchctl audit",
            &["stack.backup", "stack.restore", "stack.undo-restore"],
        )
    })
}

/// `says` runs a script in the project's directory, and checks its output.
fn backups_outlast_down(says: impl Fn(&str, &[&str]) -> Result<()>) -> Result<()> {
    // The anonymous volume has another name afterwards, and soon a first backup of its own.
    says("orchctl compose backup", &["is complete"])?;
    says("orchctl compose down; orchctl compose up -d", &[])?;
    says("orchctl compose restore --yes", &["Restored ledger"])?;
    says(DATA, &["bad bad end"])?;
    says(
        "orchctl compose restore safe --with-deployment --yes",
        &["Restored ledger"],
    )?;
    says(
        "orchctl compose restart",
        &["has been restored or rolled back since it ran"],
    )?;
    says(DATA, &["data: v1 / v1 v1 v1 good good end"])?;
    // In a new deployment, no task has written to the directory yet.
    says("orchctl compose backup; date +%T >../time", &[])?;
    says(
        "orchctl compose down --all --yes; orchctl compose up -d",
        &[],
    )?;
    says("! orchctl compose restore --yes", &["removed", "backup ls"])?;
    says("orchctl compose restore --at $(cat ../time) --yes", &[])?;
    says(DATA, &["good good end"])?;
    says(&format!("{}; orchctl compose down", write_rows("new")), &[])?;
    says(
        "orchctl compose restore safe --yes; orchctl compose up -d",
        &[],
    )?;
    says(DATA, &["good good end"])?;
    says(RESTORE_WITHOUT_RECORD, &["row: last"])
}

/// The writer adds a file on one node, and then its row and its key on the other.
#[test]
fn checkpoint_is_from_one_instant_and_fills_a_branch_and_a_restore() -> Result<()> {
    // Redis saves before the freeze, so only the files of `ticks` share the instant of the uploads.
    const CHECK: &str = r#"keys=$(orchctl compose exec -T db redis-cli -a 'a b' dbsize 2>/dev/null)
        rows=$(orchctl compose exec -T ticks sh -c 'wc -l </rows/all')
        files=$(orchctl compose exec -T app sh -c 'ls /uploads | wc -l')
        echo "$keys keys, $rows rows, $files files"
        [ $keys -ge 20 -a $rows -le $files -a $files -le $((rows + 1)) ] && echo fits"#;
    in_swarm(2, |stage| {
        let manager = stage.host(1)?;
        let operator = Operator { stage, manager };
        let project = Project::copy(manager, "tests/e2e/compose/orders")?;
        let says = |script: &str, wanted: &[&str]| {
            contains(&stage.typed(manager, &project, script)?, wanted)
        };
        let repository = manager.state().join("repository");
        operator.add_repository(&repository.display().to_string(), "")?;
        says(
            "orchctl compose up --wait
            orchctl compose exec -d app sh -c 'eval \"$WRITE\"'
            orchctl compose exec -T app sh -c 'until [ -e /uploads/21 ]; do sleep 0.1; done'
            orchctl compose backup --name busy
            orchctl compose exec -T app touch /tmp/stop",
            &["Backup busy of orders is complete"],
        )?;
        let branch = "export COMPOSE_PROJECT_NAME=copy";
        says(
            &format!("{branch}; orchctl compose up --wait --data-from orders@busy; {CHECK}"),
            &["fits"],
        )?;
        says(
            &format!("orchctl compose restore busy --yes; {CHECK}; orchctl compose backup ls"),
            &["fits", "replaced data on n1 and n2"],
        )?;
        says(
            "! orchctl volume rm --old-copies orders_uploads </dev/null",
            &["nothing was deleted"],
        )?;
        says(
            "orchctl compose -p copy down --all --yes; orchctl compose down --all --yes",
            &[],
        )?;
        says("echo $(orchctl volume ls -q | wc -l) left", &["0 left"])
    })
}

#[test]
fn guide_pages_about_project_backups_work() -> Result<()> {
    in_swarm(1, |stage| {
        let reader = Reader::new(stage.cluster.hosts())?;
        PROJECT_BACKUPS
            .into_iter()
            .try_for_each(|page| guide::play(stage, &reader, page))
    })
}
