//! Automatic recovery, and the lease that keeps a cut-off owner from acknowledging writes.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::isolation::REPORT;
use orch_lab::lab::volumes::inside;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, contains};
use xtask_base::cmd::Cmd;
use xtask_base::wait;

use super::Operator;
use crate::support::faults::Fault;
use crate::support::group;
use crate::support::harness::in_lab_with;

const LEASE: Duration = Duration::from_secs(20);
/// Appends the query of each request to a file, and then acknowledges it.
const SERVER: &str = r##"mkdir -p /www/cgi-bin; cd /www
    printf "#!/bin/sh\necho \$QUERY_STRING >>/data/rows && echo && echo stored" >cgi-bin/add
    chmod +x cgi-bin/add; exec httpd -f"##;

/// Records each acknowledged row with its time.
#[derive(Default)]
struct Client {
    sent: u64,
    acknowledged: Vec<(String, SystemTime)>,
}

impl Client {
    /// Adds a row through the published port, from a process on `host`.
    fn write(&mut self, host: Host) -> Result<()> {
        self.sent += 1;
        let url = format!("127.0.0.1:8080/cgi-bin/add?{}", self.sent);
        let response = host
            .cmd("curl")?
            .words("-sS --noproxy * -m 2")
            .arg(url)
            .ok()?;
        ensure!(response.contains("stored"), "{response}");
        self.acknowledged
            .push((self.sent.to_string(), SystemTime::now()));
        Ok(())
    }

    fn await_service(&mut self, host: Host) -> Result<()> {
        wait::until("a row to be acknowledged", SOON, || self.write(host))
    }
}

#[test]
fn cut_off_owner_acknowledges_nothing_after_an_automatic_recovery() -> Result<()> {
    let faults = &[Fault::CutLink, Fault::Drops(DropReason::LeaseExpired)];
    in_lab_with(group::three_managers(), faults, |stage| {
        let manager = stage.host(1)?;
        let (operator, client) = (&Operator { stage, manager }, &mut Client::default());
        group::await_managers(stage, manager, stage.cluster.hosts())?;
        operator.add_repository(
            &manager.state().join("repository").display().to_string(),
            "",
        )?;
        let create = format!(
            "orchctl service create -q --name db --init -p 8080:80 --mount src=db,dst=/data \
             --constraint node.hostname!=n1 --label orch.volumes.backup=@yearly \
             --label orch.volumes.backup.to=offsite --label orch.volumes.recover.max-loss=1h \
             --label orch.volumes.recover.after={LEASE:?} busybox:1.35 sh -c '{SERVER}'"
        );
        operator.says(&create, &["go silent", "paused VM"])?;
        let owner = operator.owner("db")?;
        client.await_service(owner)?;
        operator.run("orchctl volume backup db")?;
        task_is_silent_while_its_daemon_hangs(operator, client, owner)?;
        operator.run("orchctl volume backup db")?;
        cut_off(operator, client, owner)?;
        loss_is_as_reported(operator, client)?;

        // A new daemon has only the old assignment, and must not lift the fence.
        owner.kill(Daemon::Orchd)?;
        lab::start(owner, Daemon::Orchd)?;
        operator
            .stage
            .orchctl_until(owner, "net ls", "the data plane is open", |maps| {
                contains(maps, &["ATTACHMENTS"])
            })?;
        ensure!(
            client.write(owner).is_err(),
            "a restart has lifted the fence"
        );
        links::heal(&owner.name())?;
        let old_rows = std::mem::take(&mut client.acknowledged);
        client.await_service(owner)?;
        has_rows(operator.owner("db")?, client.acknowledged.iter())?;
        has_rows(owner, old_rows.iter()).context("the old copy")
    })
}

fn task_is_silent_while_its_daemon_hangs(
    operator: &Operator<'_>,
    client: &mut Client,
    owner: Host,
) -> Result<()> {
    let task = operator.stage.cluster.only("db")?;
    owner.signal(Daemon::Orchd, "STOP")?;
    let stopped_at = Instant::now();
    wait::until("the task to go silent", SOON, || {
        ensure!(client.write(owner).is_err() && stopped_at.elapsed() > LEASE);
        Ok(())
    })?;
    operator.will_say(
        "orchctl why db",
        &["automatic recovery waits", "still answers probes"],
    )?;
    owner.signal(Daemon::Orchd, "CONT")?;
    client.await_service(owner)?;
    ensure!(
        operator.stage.cluster.only("db")?.id == task.id,
        "the task was restarted"
    );
    Ok(())
}

fn cut_off(operator: &Operator<'_>, local: &mut Client, owner: Host) -> Result<()> {
    owner.signal(Daemon::Orchd, "STOP")?;
    links::cut(&owner.name())?;
    let cut_at = Instant::now();
    local
        .await_service(owner)
        .context("the lease outlasts the cut")?;
    let mut remote = Client {
        sent: 1_000_000,
        ..Client::default()
    };
    let downtime = std::thread::scope(|scope| {
        let manager = operator.manager;
        let waiting = scope.spawn(move || remote.await_service(manager).map(|()| cut_at.elapsed()));
        while !waiting.is_finished() {
            local.write(owner).ok();
        }
        waiting
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    operator.says(
        "orchctl why db",
        &["was recovered from a backup", "may be lost"],
    )?;
    println!(
        "{REPORT}first write {:.1?} after the cut, with a lease of {LEASE:?}",
        downtime?
    );
    ensure!(
        local.write(owner).is_err(),
        "the old owner acknowledges a row"
    );
    Ok(())
}

fn loss_is_as_reported(operator: &Operator<'_>, client: &Client) -> Result<()> {
    let recovery = &operator.volume("db")?["Recovery"];
    let time = |field: &str| -> Result<SystemTime> {
        let text = recovery[field]
            .as_str()
            .context("no recovery is reported")?;
        let nanos = Cmd::new("date").words("+%s%N -d").arg(text).ok()?;
        Ok(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos.trim().parse()?))
    };
    let (from, until) = (time("LostFrom")?, time("LostUntil")?);
    let rows = || client.acknowledged.iter();
    ensure!(
        until < time("Time")? && rows().all(|(_, at)| *at < until),
        "{recovery}"
    );
    has_rows(operator.owner("db")?, rows().filter(|(_, at)| *at < from))
}

fn has_rows<'a>(host: Host, rows: impl Iterator<Item = &'a (String, SystemTime)>) -> Result<()> {
    let stored = inside(host, "db", "cat rows")?;
    let (found, missing): (Vec<_>, Vec<_>) =
        rows.partition(|(row, _)| stored.lines().any(|line| line == row));
    ensure!(
        !found.is_empty() && missing.is_empty(),
        "{} lacks {missing:?}",
        host.name()
    );
    Ok(())
}
