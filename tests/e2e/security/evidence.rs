//! Logs of failed tasks outlive the task history, and audit records outlive their manager.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group::three_managers;
use crate::support::harness::in_lab_with;

/// Fails four times, after 300 lines, and then stays up.
const CRASH: &str = "echo >>/data/runs; run=$(wc -l </data/runs); seq 300; echo run $run; \
                     [ $run -gt 4 ] && exec sleep 100000; exit 3";

#[test]
fn crash_logs_and_audit_records_outlive_their_task_and_their_manager() -> Result<()> {
    in_lab_with(three_managers(), &[Fault::MembershipChange], |stage| {
        crashes_stay_readable(stage)?;
        changes_stay_on_record(stage)
    })
}

fn crashes_stay_readable(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "swarm update --task-history-limit 1")?;
    let create = "service create -d --name crash --restart-delay 100ms --stop-grace-period 0s \
                  --constraint node.hostname==n2 --mount src=runs,dst=/data busybox:1.35 sh -c";
    lab::orchctl(n1).words(create).args([CRASH]).ok()?;
    stage.orchctl_until(
        n1,
        "service logs --tail 1 crash",
        "the fifth task runs",
        |log| contains(log, &["run 5"]),
    )?;
    let read = |flags: &str| {
        let output = lab::orchctl(n1)
            .words(&format!("service logs -t {flags} crash"))
            .output()?;
        ensure!(output.success(), "{}", output.shown());
        let runs = output.stdout.lines().filter(|line| line.contains("| run "));
        Ok((Vec::from_iter(runs.map(str::to_owned)), output.stderr))
    };
    let (runs, notes) = read("--since 1d")?;
    ensure!(
        runs.iter()
            .filter_map(|line| line.chars().last())
            .eq("12345".chars()),
        "{runs:?}"
    );
    contains(&runs[0], &["crash.1.", "@n2"])?;
    contains(
        &notes,
        &[
            "exit code 3; only its last lines",
            "may be incomplete: the task history begins",
        ],
    )?;
    let second = runs[1].split(' ').next().unwrap_or_default();
    let (earlier, _) = read(&format!("--until {second}"))?;
    ensure!(earlier == runs[..2], "{earlier:?}");
    let mut follower = lab::orchctl(n1)
        .words("service logs --follow --raw --since 1d --tail 1 crash")
        .background()?;
    ensure!(follower.line()?.as_deref() == Some("run 1"));
    let create =
        "service create -d -t --name terminal --restart-condition none busybox:1.35 echo hi";
    stage.orchctl(n1, create)?;
    stage.orchctl_until(
        n1,
        "service logs --until 2100-01-01 terminal",
        "a terminal's log has no prefixes",
        |log| {
            ensure!(log.trim() == "hi", "{log}");
            Ok(())
        },
    )?;
    Ok(())
}

/// Waits until a manager's copies have the record about a network exactly once.
fn await_copy(host: Host, network: &str) -> Result<()> {
    let copies = host.state().join("orchd/audit/copies");
    let count = format!("cat {}/*/*/* | grep -c {network}", copies.display());
    wait::until("the copy of a record", SOON, || {
        let count = lab::shell(host, &count).ok()?;
        ensure!(count.trim() == "1", "{count} copies");
        Ok(())
    })
}

/// n3 is away while n1 makes its last change, so it must get that record from n2.
fn changes_stay_on_record(stage: &Stage) -> Result<()> {
    let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
    let audit = |flags: &str| {
        let words = "audit --action network.create --format {{.Node}},{{.Object}}";
        stage.orchctl(n3, &format!("{words} {flags}"))
    };
    stage.orchctl(n1, "network create -d overlay first")?;
    await_copy(n3, "first")?;
    ensure!(audit("")? == "n1,first\n");
    n3.kill(Daemon::Orchd)?;
    stage.orchctl(n1, "network create -d overlay second")?;
    await_copy(n2, "second")?;
    n1.kill(Daemon::Orchd)?;
    lab::start(n3, Daemon::Orchd)?;
    await_copy(n3, "second")?;
    await_copy(n3, "first")?;
    stage.orchctl(n2, "node demote n1")?;
    wait::until("n1 to leave the managers", SOON, || {
        stage.orchctl(n2, "node rm --force n1")
    })?;
    for flags in ["", "--node n1"] {
        let log = audit(flags)?;
        ensure!(log == "n1,first\nn1,second\n", "{log}");
    }
    Ok(())
}
