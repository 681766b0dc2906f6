//! Backups in each mode, and restores: beside the volume, with plain restic, after the loss of a
//! node, and in a new cluster.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Host, Options, host};

use super::{LISTING, ODD_FILES, Operator};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const SERVICE: &str = "orchctl service create -q --name db --init --mount src=db,dst=/data";
const LABEL: &str = "orchctl service update -q db --label-add orch.volumes";

#[test]
fn backups_bring_a_service_back_on_another_node_and_in_a_new_cluster() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(4)
    };
    let faults = &[Fault::CutLink, Fault::MembershipChange];
    in_lab_with(options, faults, |stage| {
        let operator = &Operator {
            stage,
            manager: stage.host(1)?,
        };
        // Thin hosts share this machine's disk.
        let repository = operator
            .manager
            .state()
            .join("repository")
            .display()
            .to_string();
        operator.add_repository(&repository, "")?;
        operator.run(&format!(
            "{SERVICE} --constraint node.role==worker --label orch.volumes.backup.to=offsite \
             --label orch.volumes.backup.keep=last=2 busybox:1.35 sleep 1d"
        ))?;
        let owner = operator.owner("db")?;
        inside(owner, "db", ODD_FILES)?;
        super::verification::stop_during_the_pause_is_no_failure(operator, owner)?;
        each_mode_saves(operator)?;
        let saved = inside(owner, "db", LISTING)?;

        let restic = format!("RESTIC_PASSWORD=secret restic --no-cache -r {repository}");
        // Backups by command outlast the rule.
        operator.will_say(
            &format!("{restic} snapshots --no-lock --tag volume=db"),
            &["4 snapshots"],
        )?;
        let plain = operator.manager.state().join("plain").display().to_string();
        let listing = format!(
            "{restic} restore --no-lock -q latest --target {plain} >/dev/null; \
             cd {plain}/_data; {LISTING}"
        );
        same(&lab::shell(operator.manager, &listing).ok()?, &saved)?;
        operator.run("orchctl volume restore db --as trial --to n1")?;
        same(&inside(operator.owner("trial")?, "trial", LISTING)?, &saved)?;

        recover_a_lost_disk(operator)?;
        recover_a_failed_replica(operator)?;
        recover(operator, owner, &saved)?;
        new_cluster(
            &Operator {
                stage,
                manager: stage.host(4)?,
            },
            &repository,
            &saved,
        )
    })
}

fn same(restored: &str, saved: &str) -> Result<()> {
    ensure!(restored == saved, "{restored}\n{saved}");
    Ok(())
}

fn each_mode_saves(operator: &Operator<'_>) -> Result<()> {
    let task = operator.stage.cluster.only("db")?;
    operator.run(&format!("{LABEL}.backup.max-pause=1ms"))?;
    operator.says(
        "! orchctl volume backup db",
        &["tasks have resumed", "max-pause"],
    )?;
    operator.run(&format!(
        "orchctl exec db.1 true; {LABEL}.backup.max-pause=1m"
    ))?;
    operator.says(
        "orchctl volume backup db",
        &["saved db as snapshot", "with a pause of"],
    )?;
    let hook = format!("{LABEL}.consistency=hook --label-add orch.volumes.backup.hook");
    operator.run(&format!("{hook}='echo no dump; exit 3'"))?;
    operator.says("! orchctl volume backup db", &["exit code 3: no dump"])?;
    operator.says(
        &format!("{hook}='echo dumped >/data/dump'; orchctl volume backup db"),
        &["saved"],
    )?;
    ensure!(
        operator.stage.cluster.only("db")?.id == task.id,
        "a backup has restarted the task"
    );
    operator.run(&format!(
        "{LABEL}.consistency=stop --label-rm orch.volumes.backup.hook"
    ))?;
    operator.run("orchctl volume backup db")?;
    ensure!(
        operator.stage.running("db", 1)?[0].id != task.id,
        "the task was not stopped"
    );
    Ok(())
}

/// The node stays up, and has lost both volumes of the service.
fn recover_a_lost_disk(operator: &Operator<'_>) -> Result<()> {
    operator.run(
        "orchctl service create -q --name kv --init --constraint node.role==manager \
           --mount src=keys,dst=/keys --mount src=log,dst=/log --label orch.volumes=move \
           --label orch.volumes.backup.to=offsite busybox:1.35 sleep 1d
         orchctl exec kv.1 sh -c 'echo first >/keys/file; echo second >/log/file'",
    )?;
    let host = operator.owner("keys")?;
    operator.owner("log")?;
    let docker = format!(
        "docker -H unix://{}",
        host.socket(lab::Daemon::Engine).display()
    );
    operator.run("orchctl volume backup keys && orchctl service scale kv=0")?;
    // A removal fails if the node removes the task's container at the same time.
    let containers = format!("{docker} ps -aq -f label=com.docker.swarm.service.name=kv");
    operator.will_say(&format!("echo \"left: [$({containers})]\""), &["left: []"])?;
    operator.destroy(host, "keys log")?;
    operator.run("orchctl service scale -d kv=1")?;
    for volume in ["keys", "log"] {
        operator.will_say(&format!("orchctl volume inspect {volume}"), &["missing"])?;
    }
    let restored = ["keys: restored on", "log: restored on"];
    operator.says("orchctl volume recover --all --yes", &restored)?;
    let files = "orchctl exec kv.1 cat /keys/file /log/file";
    operator.says(files, &["first", "second"])?;
    operator.run("orchctl service rm kv").map(drop)
}

/// The second and third replica fail, but only the second loses its volume. An update has
/// paused in the first slot before.
fn recover_a_failed_replica(operator: &Operator<'_>) -> Result<()> {
    operator.run(
        "orchctl service create -q --name shard --init --replicas 3 --restart-condition none \
           --constraint node.role==manager --mount 'src=shard-{{.Task.Slot}},dst=/data' \
           --label orch.volumes=move --label orch.volumes.backup.to=offsite \
           --update-delay 1m \
           busybox:1.35 sh -c 'until test -e /fail -o x$BAD_SLOT = x1; do sleep 1; done; exit 1'
         orchctl exec shard.2 sh -c 'echo saved >/data/file'",
    )?;
    let owner = operator.owner("shard-2")?;
    operator.run(
        "orchctl volume backup shard-2
         ! orchctl service update -q --env-add 'BAD_SLOT={{.Task.Slot}}' shard
         orchctl exec shard.2 touch /fail
         orchctl exec shard.3 touch /fail",
    )?;
    let running = "echo $(orchctl service ps -q -f desired-state=running shard | wc -l) running";
    operator.will_say(running, &["0 running"])?;
    operator.destroy(owner, "shard-2")?;
    operator.will_say("orchctl volume inspect shard-2", &["missing"])?;
    operator.says("! orchctl volume rm shard-3 2>&1", &["in use by shard"])?;
    operator.says(
        "orchctl volume recover --all --yes",
        &["shard-2: restored on"],
    )?;
    operator.says("orchctl exec shard.2 cat /data/file", &["saved"])?;
    operator.says(running, &["1 running"])?;
    operator.run("orchctl service rm shard").map(drop)
}

fn recover(operator: &Operator<'_>, lost: Host, saved: &str) -> Result<()> {
    let name = lost.name();
    inside(lost, "db", "echo later >after-the-backup")?;
    operator.says(&format!("! orchctl volume recover -y {name}"), &["is up"])?;
    host::set_link(lost, false)?;
    let recover = format!("orchctl volume recover {name}");
    operator.will_say(
        "orchctl why db",
        &[&format!("its node {name} is down"), &recover],
    )?;
    operator.says(
        &format!("! {recover} </dev/null"),
        &["db: the last backup is from", "nothing was restored"],
    )?;
    operator.says(&format!("echo y | {recover}"), &["db: restored on"])?;
    same(&inside(operator.owner("db")?, "db", LISTING)?, saved)?;
    host::set_link(lost, true)?;
    let containers = format!(
        "docker -H unix://{} ps -q -f label=com.docker.swarm.task | wc -l",
        lost.socket(lab::Daemon::Engine).display()
    );
    operator.will_say(&format!("echo $({containers}) running"), &["0 running"])?;
    operator.says(
        "orchctl exec db.1 test ! -e /data/after-the-backup; orchctl volume ls",
        &[&name],
    )?;
    operator.run(&format!("orchctl volume adopt db --node {name}"))?;
    operator.will_say("orchctl exec db.1 cat /data/after-the-backup", &["later"])
}

fn new_cluster(operator: &Operator<'_>, repository: &str, saved: &str) -> Result<()> {
    let host = operator.manager;
    lab::start(host, lab::Daemon::Orchd)?;
    operator.run(&format!(
        "orchctl swarm init --advertise-addr {}",
        host.address()
    ))?;
    operator.add_repository(repository, "")?;
    operator.says(
        "! orchctl volume restore --from offsite other",
        &["no snapshot of volume other"],
    )?;
    operator.says("! orchctl volume inspect other", &["not found"])?;
    operator.says(
        "orchctl volume snapshots --from offsite --format {{.Volume}}:{{.Status}}",
        &["db:default"],
    )?;
    operator.run(&format!(
        "orchctl volume restore --from offsite db; {SERVICE} busybox:1.35 sleep 1d"
    ))?;
    same(&inside(host, "db", LISTING)?, saved)
}
