//! Moves by command and by drain, and tasks that wait instead of starting on the wrong data.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::{MMAP_WRITER, inside, use_old_rsync};
use orch_lab::lab::{self, Host, Options};

use super::{LISTING, ODD_FILES, Operator, verification};
use crate::support::harness::in_lab;

const CREATE: &str = "orchctl service create -q --stop-grace-period 5s --restart-delay 100ms";

#[test]
fn data_follows_its_task_and_no_task_starts_without_it() -> Result<()> {
    play(&[3])
}

/// The volumes move between n2 and n3. The hosts with these numbers have rsync 3.2.7.
pub fn play(with_old_rsync: &[usize]) -> Result<()> {
    // On a tmpfs, a move would compare all contents and skip no file.
    let options = Options {
        disk: Some(2048),
        ..Options::swarm(3)
    };
    in_lab(options, |stage| {
        let operator = &Operator {
            stage,
            manager: stage.host(1)?,
        };
        for number in with_old_rsync {
            use_old_rsync(stage.host(*number)?)?;
        }
        operator.run("orchctl node update --availability drain n1")?;
        lab::on_all(&stage.cluster.hosts()[1..], |host| {
            MMAP_WRITER.import_into(host)
        })?;
        everything_arrives(operator)?;
        verification::cleared_end_arrives(operator, [stage.host(2)?, stage.host(3)?])?;
        mapped_writes_survive(operator)?;
        failure_on_the_target_is_reported(operator)?;
        symbolic_links_lead_nowhere(operator)?;
        missing_data_is_not_replaced(operator)
    })
}

/// The `docker` command for a host's engine.
fn engine(host: Host) -> String {
    format!(
        "docker -H unix://{}",
        host.socket(lab::Daemon::Engine).display()
    )
}

fn other(operator: &Operator<'_>, host: Host) -> Result<Host> {
    operator.stage.host(if host.number() == 2 { 3 } else { 2 })
}

fn everything_arrives(operator: &Operator<'_>) -> Result<()> {
    operator.run(&format!(
        "{CREATE} --name files --init --mount src=files,dst=/data,volume-label=a=b busybox:1.35 sleep 1d"
    ))?;
    let source = operator.owner("files")?;
    let target = other(operator, source)?;
    inside(source, "files", ODD_FILES)?;
    let (before, to) = (inside(source, "files", LISTING)?, target.name());

    operator.run(&format!(
        "{} run --rm -v files:/v busybox:1.35 touch /v/foreign",
        engine(target)
    ))?;
    operator.says(
        &format!("! orchctl volume move files --to {to}"),
        &["other data under this name"],
    )?;
    // The target holds the volume until it has learned that the move is over.
    let remove = format!("{} volume rm files && echo removed", engine(target));
    operator.will_say(&remove, &["removed"])?;
    operator.run(&format!(
        "{} run -d --name reader --init -v files:/v busybox:1.35 sleep 1d",
        engine(source)
    ))?;
    operator.says("! orchctl volume move files", &["container reader uses it"])?;
    operator.run(&format!("{} rm -f reader", engine(source)))?;

    operator.says(
        &format!("orchctl volume move files --to {to}"),
        &[&format!("files: moved to {to}")],
    )?;
    let after = inside(target, "files", LISTING)?;
    ensure!(
        after == before && before.contains("security.capability"),
        "{before}\n{after}"
    );
    ensure!(
        inside(target, "files", "du -k sparse | cut -f1")?
            .trim()
            .parse::<u64>()?
            < 100
    );
    operator.says(
        &format!("{} volume inspect files", engine(target)),
        &["\"a\": \"b\""],
    )?;
    let row = format!("files:{to}:move:files:{}", source.name());
    operator.says(
        "orchctl volume ls --format {{.Name}}:{{.Node}}:{{.Policy}}:{{.Services}}:{{.Copies}}",
        &[&row],
    )?;
    only_orchctl_deletes(operator, source, target)
}

fn only_orchctl_deletes(operator: &Operator<'_>, source: Host, target: Host) -> Result<()> {
    operator.run("orchctl service rm files")?;
    let proxied = format!(
        "docker -H unix://{}",
        target.socket(lab::Daemon::Orchd).display()
    );
    operator.will_say(
        &format!("echo $({proxied} ps -aq -f label=com.docker.swarm.task | wc -l) containers"),
        &["0 containers"],
    )?;
    operator.says(
        &format!("! {proxied} volume rm files"),
        &["orchctl volume rm files"],
    )?;
    operator.says(
        &format!("{proxied} volume prune -af; {proxied} volume ls"),
        &["local     files"],
    )?;
    operator.run("orchctl volume rm -y --old-copies files")?;
    operator.will_say(
        &format!("echo $({} volume ls -q | wc -l) volumes", engine(source)),
        &["0 volumes"],
    )?;
    operator.says(
        "orchctl volume rm files; ! orchctl volume inspect files",
        &["not found"],
    )
}

/// The writer exits if it finds another count than it has acknowledged, and is not restarted.
fn mapped_writes_survive(operator: &Operator<'_>) -> Result<()> {
    let ledger = operator.manager.state();
    operator.run(&format!(
        "{CREATE} --name mapped --restart-condition none --mount src=mapped,dst=/data \
         --label orch.volumes.mounts=prefer \
         --mount type=bind,src={},dst=/out mmap-writer:1 mmap-writer /data/map /out/ledger 1",
        ledger.display()
    ))?;
    let source = operator.owner("mapped")?;
    let (from, to) = (source.name(), other(operator, source)?.name());
    operator.run(&format!("orchctl node update --availability drain {from}"))?;
    let running =
        "orchctl service ps -f desired-state=running --format {{.Node}}:{{.CurrentState}} mapped";
    operator.will_say(running, &[&format!("{to}:Running")])?;
    let warning = format!("volume mapped stays on {to}");
    operator.says(&format!("orchctl plan drain {to}"), &[&warning])?;
    operator.run(&format!("orchctl node update --availability active {from}"))?;
    operator.owner("mapped")?;
    operator.run(&format!("orchctl volume move mapped --to {from}"))?;
    let tasks = operator.stage.cluster.tasks("mapped")?;
    ensure!(
        tasks.len() == 3 && tasks.iter().all(|task| task.error.is_empty()),
        "{tasks:?}"
    );
    operator.run("orchctl service rm mapped").map(drop)
}

/// `once` runs only on an empty volume, and is not restarted. Its first replica shares a volume
/// with `partner`, so it moves with the partner's other volume.
fn failure_on_the_target_is_reported(operator: &Operator<'_>) -> Result<()> {
    operator.run(&format!(
        "{CREATE} --name once --init --replicas 2 --restart-condition none \
         --mount 'src=once-{{{{.Task.Slot}}}},dst=/data' \
         --health-cmd 'test -e /started' --health-interval 200ms --health-retries 300 \
         busybox:1.35 sh -c 'mkdir /data/lock && touch /started && sleep 1d'"
    ))?;
    operator.owner("once-1")?;
    operator.run(&format!(
        "{CREATE} --name partner --init --mount src=once-1,dst=/shared --mount src=own,dst=/own \
         busybox:1.35 sleep 1d"
    ))?;
    operator.owner("own")?;
    operator.says(
        "orchctl volume move own 2>&1 || echo failure",
        &["its task has failed", "orchctl why once", "failure"],
    )?;
    // A replica that was down before is not this move's fault.
    operator.says("orchctl volume move own 2>&1", &["once is not restarted"])?;
    operator.run("orchctl service rm once partner").map(drop)
}

/// The link's target exists wherever the volume is read, also in rsync's sandbox.
fn symbolic_links_lead_nowhere(operator: &Operator<'_>) -> Result<()> {
    let swap = "cd /data; mkdir -p real; for n in $(seq 300); do mkdir -p real/$n; done; \
                touch real/copyright; while :; do mv real door; mv door real; \
                ln -s /usr/share/doc/rsync door; rm door; done";
    operator.run(&format!(
        "{CREATE} --name swapper --init --mount src=swapped,dst=/data busybox:1.35 sh -c '{swap}'"
    ))?;
    operator.owner("swapped")?;
    operator.run("orchctl volume move swapped")?;
    let leaked = inside(
        operator.owner("swapped")?,
        "swapped",
        "find . -type f -size +0",
    )?;
    ensure!(leaked.is_empty(), "{leaked}");
    operator.run("orchctl service rm swapper").map(drop)
}

fn missing_data_is_not_replaced(operator: &Operator<'_>) -> Result<()> {
    operator.run(&format!(
        "{CREATE} --name kv --init --label orch.volumes=wait --mount src=kv,dst=/data busybox:1.35 sleep 1d"
    ))?;
    let owner = operator.owner("kv")?;
    operator.run("orchctl service scale kv=0")?;
    operator.destroy(owner, "kv")?;
    operator.run("orchctl service scale -d kv=1")?;
    operator.will_say(
        "orchctl why kv",
        &["its data is missing", "orchctl volume forget kv"],
    )?;
    ensure!(
        operator
            .stage
            .cluster
            .tasks("kv")?
            .iter()
            .all(|task| task.container.is_empty())
    );
    operator.run("orchctl volume forget kv")?;
    operator.stage.running("kv", 1).map(drop)
}
