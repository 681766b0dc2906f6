//! Failures in a swarm of several managers while clients write. Clients may notice a failure only
//! by a delay, or by an answer that leaves open whether their write has succeeded.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::SystemTime;

use anyhow::{Context, Error, Result, anyhow, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{self, SOON, Stage};
use serde_json::{Value, json};
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait;

use crate::cluster::clients::{self, Progress};
use crate::support::faults::Fault;
use crate::support::group::{await_managers, leader, three_managers};
use crate::support::harness::{in_lab, in_lab_with};

/// Number of writes that each manager must acknowledge before the next failure.
const SOME: usize = 20;
/// Size of the disk that a manager's state is on, in MiB.
const DISK: u32 = 160;
/// Free space that is left on a nearly full disk, in MiB. orchd needs more to accept changes.
const LEFT: u32 = 16;
/// Mounts a small disk ($2 MiB) in place of a folder ($1), with a copy of the folder's content.
pub const MOVE: &str = "mkdir $1.disk && mount -t tmpfs -o size=$2m tmpfs $1.disk \
                    && cp -a $1/. $1.disk && mount --move $1.disk $1";
/// Fills the disk that a folder ($1) is on, except for $2 MiB.
const FILL: &str = "free=$(df --output=avail --block-size=1M $1 | tail -n 1) \
                    && fallocate -l $((free - $2))M $1/filler";

pub fn script(host: Host, script: &str, size: u32) -> Result<()> {
    lab::expect_error("No space left on device")?;
    let state = host.state().join("orchd");
    let sh = host.cmd("sh")?.args(["-e", "-c", script, "sh"]);
    sh.arg(state).arg(size.to_string()).ok().map(drop)
}

/// The file with the offset of orchd's clock on a host, in seconds. It has an effect only on an
/// orchd that `lab::start_by_clock` has started.
pub fn clock(host: Host) -> PathBuf {
    host.state().join("clock")
}

pub fn set_clock(host: Host, offset: &str) -> Result<()> {
    let clock = clock(host);
    fs::write(&clock, offset).with_context(|| format!("{}", clock.display()))
}

/// Kills the managers one at a time, the leader first. Starts each again with a small disk, and
/// with a clock that the test can set.
fn kill_each(stage: &Stage, all: &[Host], clients: &Progress) -> Result<()> {
    let first = leader(stage, all[0])?;
    let rest = all.iter().copied().filter(|host| *host != first);
    for killed in [first].into_iter().chain(rest) {
        killed.kill(Daemon::Orchd)?;
        let others: Vec<Host> = all.iter().copied().filter(|host| *host != killed).collect();
        clients.more(&others, SOME)?;
        let led = leader(stage, others[0])?;
        script(killed, MOVE, DISK)?;
        set_clock(killed, "+0")?;
        lab::start_by_clock(killed, &clock(killed))?;
        clients.more(all, SOME)?;
        let still = leader(stage, others[0])?;
        ensure!(
            still == led,
            "{} returned, and {} leads",
            killed.name(),
            still.name()
        );
    }
    Ok(())
}

fn cut_each(stage: &Stage, all: &[Host], clients: &Progress) -> Result<()> {
    for cut in all {
        lab::host::set_link(*cut, false)?;
        let others: Vec<Host> = all.iter().copied().filter(|host| host != cut).collect();
        clients.more(&others, SOME)?;
        lab::host::set_link(*cut, true)?;
        clients.more(all, SOME)?;
    }
    await_managers(stage, all[0], all)
}

/// Seconds by which a leader's clock is ahead, according to the creation time of a new network.
fn ahead(led: Host) -> Result<i64> {
    let network = json!({ "Name": "clock", "Driver": "overlay" }).to_string();
    let api = led.api(Daemon::Orchd);
    // An earlier attempt that failed may have left this network.
    let _ = api.request("DELETE", "/networks/clock", "")?;
    let (status, answer) = api.post("/networks/create", &network)?;
    ensure!(status == 201, "{answer}");
    let created = api.want("/networks/clock")?["Created"].clone();
    let (status, answer) = api.request("DELETE", "/networks/clock", "")?;
    ensure!(status == 204, "{answer}");
    let date = Cmd::new("date").args(["+%s", "--date"]).hide();
    let written: i64 = date
        .arg(created.as_str().context("a time")?)
        .ok()?
        .trim()
        .parse()?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok(written - i64::try_from(now.as_secs())?)
}

/// Sets the wall clock that the leader's orchd sees forward and back. This manager must remain the
/// leader.
fn move_clock(stage: &Stage, all: &[Host], clients: &Progress) -> Result<()> {
    let led = leader(stage, all[0])?;
    for offset in ["+7200", "-1800", "+0"] {
        set_clock(led, offset)?;
        let wanted: i64 = offset.parse()?;
        let held = wait::until("it", SOON, || {
            let ahead = ahead(led)?;
            ensure!((ahead - wanted).abs() < 60, "{ahead} s");
            Ok(())
        });
        stage.holds(
            &format!("the clock of {} is off by {offset} s", led.name()),
            held,
        )?;
        clients.more(all, SOME)?;
    }
    let still = leader(stage, all[0])?;
    ensure!(still == led, "{} leads now", still.name());
    Ok(())
}

/// Nearly fills the leader's disk: another manager with enough free space must become the leader.
fn fill_disk(stage: &Stage, all: &[Host], clients: &Progress) -> Result<()> {
    let full = leader(stage, all[0])?;
    script(full, FILL, LEFT)?;
    clients.more(all, SOME)?;
    let led = leader(stage, all[0])?;
    ensure!(led != full, "{} leads with a full disk", full.name());
    script(full, "rm $1/filler", 0)?;
    clients.more(all, SOME)
}

#[test]
fn acknowledged_writes_survive_a_hosts_kill_isolation_wrong_clock_and_nearly_full_disk()
-> Result<()> {
    in_lab_with(three_managers(), &[Fault::CutLink], |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        for host in all {
            await_managers(stage, host, &all)?;
        }
        clients::during(stage, &all, |clients| {
            clients.more(&all, SOME)?;
            stage.holds(
                "writes continue while managers are killed",
                kill_each(stage, &all, clients),
            )?;
            stage.holds(
                "writes continue while hosts are cut off",
                cut_each(stage, &all, clients),
            )?;
            stage.holds(
                "writes continue while the leader's clock is set",
                move_clock(stage, &all, clients),
            )?;
            stage.holds(
                "writes continue while the leader's disk is full",
                fill_disk(stage, &all, clients),
            )
        })
    })
}

/// Starts processes that use all processor time that they can get, two for each processor.
fn keep_busy() -> Result<Vec<Background>> {
    let processors = thread::available_parallelism()?.get();
    let busy = || {
        Cmd::new("sh")
            .args(["-c", "while :; do :; done"])
            .background()
    };
    (0..2 * processors).map(|_| busy()).collect()
}

/// Number of messages in the managers' logs about raft's leadership or a change of a node's health.
fn alarms(all: &[Host]) -> Result<usize> {
    let words = ["raft leadership", "the health of a node changed"];
    let mut count = 0;
    for host in all {
        let text = fs::read_to_string(host.log(Daemon::Orchd))?;
        count += words
            .map(|words| text.matches(words).count())
            .iter()
            .sum::<usize>();
    }
    Ok(count)
}

#[test]
fn managers_on_a_busy_machine_hold_no_election_and_count_no_host_as_lost() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        for host in all {
            await_managers(stage, host, &all)?;
        }
        clients::during(stage, &all, |clients| {
            let before = alarms(&all)?;
            let busy = keep_busy()?;
            clients.more(&all, 10 * SOME)?;
            drop(busy);
            let new = alarms(&all)? - before;
            ensure!(new == 0, "{new} elections or lost hosts");
            Ok(())
        })
    })
}

/// Creates a service whose 2,000 tasks wait for a host, and six configs of almost 1 MB.
const LONG_LISTS: &str = "
    set -e
    orchctl service create --detach --name many --replicas 2000 \
        --constraint node.labels.missing==yes busybox:1.35 true
    for number in 1 2 3 4 5 6; do
        head -c 990000 /dev/urandom | orchctl config create c$number -
    done";
/// Number of clients that read long lists at the same time.
const READERS: usize = 8;

#[test]
fn managers_keep_their_leader_while_clients_read_long_lists() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        for host in all {
            await_managers(stage, host, &all)?;
        }
        lab::shell(all[0], LONG_LISTS).ok()?;
        let led = leader(stage, all[0])?;
        let read = |path: &str| -> Result<()> {
            let list = led.api(Daemon::Orchd).want(path)?;
            let count = list.as_array().map_or(0, Vec::len);
            ensure!(count >= 6, "{path} has only {count} entries");
            Ok(())
        };
        clients::during(stage, &all, |clients| {
            let before = alarms(&all)?;
            thread::scope(|scope| {
                let readers = (0..READERS).map(|_| {
                    scope.spawn(|| (0..2).try_for_each(|_| read("/tasks").and(read("/configs"))))
                });
                let readers: Vec<_> = readers.collect();
                clients.more(&all, SOME)?;
                for reader in readers {
                    reader.join().map_err(|_| anyhow!("a reader panicked"))??;
                }
                Ok::<_, Error>(())
            })?;
            let new = alarms(&all)? - before;
            ensure!(new == 0, "{new} elections or lost hosts");
            Ok(())
        })?;
        answers_completely_after_a_restart(stage, led)
    })
}

/// Restarts a manager's orchd, whose first list of tasks must be complete. Until orchd has read its
/// raft log again, it must refuse requests for the list.
fn answers_completely_after_a_restart(stage: &Stage, manager: Host) -> Result<()> {
    let list = || manager.api(Daemon::Orchd).request("GET", "/tasks", "");
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let before = count(&list()?.1);
    manager.kill(Daemon::Orchd)?;
    lab::start(manager, Daemon::Orchd)?;
    let first = wait::until("a list", SOON, || {
        let (status, list) = list()?;
        ensure!(status == 200, "{status}: {list}");
        Ok(list)
    })?;
    let after = count(&first);
    let verdict = stage::ensure(after == before, format!("{after} of {before} tasks"));
    stage.holds("the first list after a restart is complete", verdict)
}

#[test]
fn five_managers_accept_changes_without_two_of_them_but_not_without_three() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(5)
    };
    in_lab(options, |stage| {
        let all: Vec<Host> = (1..=5)
            .map(|number| stage.host(number))
            .collect::<Result<_>>()?;
        stage.orchctl(all[1], "node promote n4 n5")?;
        for host in &all {
            await_managers(stage, *host, &all)?;
        }
        clients::during(stage, &all, |clients| {
            let first = leader(stage, all[0])?;
            let mut others = all.iter().copied().filter(|host| *host != first);
            let second = others.next().context("five hosts")?;
            let left: Vec<Host> = others.collect();
            for killed in [first, second] {
                killed.kill(Daemon::Orchd)?;
                clients.more(&left, SOME)?;
            }
            let needed = format!("node demote {}", left[0].name());
            let refused = stage.refused(left[1], &needed)?;
            stage.says(
                "none of the three remaining managers can be demoted",
                &refused,
                &["loss of quorum"],
            )?;
            left[0].kill(Daemon::Orchd)?;
            let refused = stage.refused(left[1], "node update --label-add no=quorum n1")?;
            let why = ["does not have a leader"];
            stage.says(
                "two of five managers refuse changes with their reason",
                &refused,
                &why,
            )?;
            let listed = lab::orchctl(left[2]).words("node ls").output()?.shown();
            let marked = ["n1", "may be old"];
            stage.says(
                "their answers are marked as possibly stale",
                &listed,
                &marked,
            )?;
            lab::start(left[0], Daemon::Orchd)?;
            clients.more(&left, SOME)?;
            for killed in [first, second] {
                lab::start(killed, Daemon::Orchd)?;
            }
            clients.more(&all, SOME)
        })?;
        let led = leader(stage, all[0])?;
        let (mut left, mut leaving): (Vec<Host>, Vec<Host>) = all.iter().partition(|h| **h != led);
        leaving.extend(left.pop());
        let names: Vec<String> = leaving.iter().map(|host| host.name()).collect();
        stage.orchctl(left[0], &format!("node demote {}", names.join(" ")))?;
        await_managers(stage, left[0], &left)
    })
}
