//! Finds and stops the processes of a hook: those with its token, their descendants, and the
//! members of the sessions that any of them leads.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::{Instant, sleep};

use crate::volumes::on_disk;

/// Time between SIGTERM and SIGKILL, in which a hook can release what it has locked.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

struct Process {
    pid: i32,
    parent: i32,
    session: i32,
    has_token: bool,
}

impl Process {
    /// `None` if it has ended.
    fn read(pid: i32, token: &str) -> Option<Self> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        if fields.next()? == "Z" {
            return None;
        }
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        let mut variables = environment.split(|byte| *byte == 0);
        Some(Self {
            pid,
            parent: fields.next()?.parse().ok()?,
            session: fields.nth(1)?.parse().ok()?,
            has_token: variables.any(|variable| variable == token.as_bytes()),
        })
    }
}

/// Returns when the hook with this `NAME=VALUE` in its environment has no process left.
pub(super) async fn stop(token: &str) -> Result<()> {
    let (began, mut sessions, mut is_warned) = (Instant::now(), BTreeSet::new(), false);
    loop {
        let token = token.to_owned();
        let all = on_disk(move || read_all(&token)).await?;
        let members = members(&all, &mut sessions);
        let Some(first) = members.first() else {
            return Ok(());
        };
        ensure!(
            began.elapsed() < STOP_TIMEOUT,
            "process {first} of an earlier hook does not end on {}: check its disks and mounts",
            crate::host::name()
        );
        let signal = match is_warned {
            false => Some(Signal::SIGTERM),
            true => (began.elapsed() >= GRACE_PERIOD).then_some(Signal::SIGKILL),
        };
        for pid in members {
            // It may have ended meanwhile.
            kill(Pid::from_raw(pid), signal).unwrap_or_default();
        }
        is_warned = true;
        sleep(POLL_INTERVAL).await;
    }
}

fn read_all(token: &str) -> io::Result<Vec<Process>> {
    let entries = fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(pids.filter_map(|pid| Process::read(pid, token)).collect())
}

/// `sessions` remembers the hook's sessions, which can outlive their leaders.
fn members(all: &[Process], sessions: &mut BTreeSet<i32>) -> BTreeSet<i32> {
    sessions.retain(|session| all.iter().any(|process| process.session == *session));
    let mut members = BTreeSet::new();
    loop {
        let known = members.len();
        for process in all {
            let is_related =
                members.contains(&process.parent) || sessions.contains(&process.session);
            if process.has_token || is_related {
                members.insert(process.pid);
                if process.session == process.pid {
                    sessions.insert(process.session);
                }
            }
        }
        if members.len() == known {
            return members;
        }
    }
}
