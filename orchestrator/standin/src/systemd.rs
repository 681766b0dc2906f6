//! Reports to systemd and its journal, and questions to it (sd_notify(3), systemctl(1)).

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use tokio::process::Command;

/// orchd's own unit.
const UNIT: &str = "orchd.service";
/// This folder exists if systemd runs the host (sd_booted(3)).
const BOOTED: &str = "/run/systemd/system";
/// Time between two questions to systemd.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);
/// The properties of a unit that say why it does not run.
const PROPERTIES: &str = "LoadState,ActiveState,SubState,Result,ExecMainStatus,StatusText,\
                          WatchdogTimestampMonotonic";
/// The socket of the journal's native protocol.
const JOURNAL: &str = "/run/systemd/journal/socket";
/// The longest time between two signs of life to systemd, well below [`SILENCE_LIMIT`].
const REPORT_PAUSE: Duration = Duration::from_secs(5);
/// A service whose last sign of life is older than this hangs.
const SILENCE_LIMIT: Duration = Duration::from_secs(15);
/// The reason for an orchd that runs and does nothing.
pub(crate) const HANGS: &str = "it hangs, and is restarted within a minute";

/// Reports the state of this service, as `READY=1` or `STATUS=...`. Does nothing without systemd.
pub fn notify(state: &str) {
    // Without systemd there is no other place for the report.
    drop(send(state));
}

fn send(state: &str) -> io::Result<()> {
    let Some(path) = env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match path.to_string_lossy().strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

/// Reports to systemd that this process goes on, for as long as the runtime runs its tasks. systemd
/// restarts a service that does not (`WatchdogSec` in its unit). Never ends.
pub async fn report_life() {
    let limit = env::var("WATCHDOG_USEC").ok();
    let Some(limit) = limit.and_then(|limit| limit.parse().ok()) else {
        return std::future::pending().await;
    };
    loop {
        notify("WATCHDOG=1");
        tokio::time::sleep(REPORT_PAUSE.min(Duration::from_micros(limit) / 4)).await;
    }
}

/// The priority of a line in the journal (syslog(3)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A fault begins.
    Error = 3,
    /// A fault has ended.
    Info = 6,
}

/// Writes one line that `systemctl status orchd` and `journalctl -u orchd` show among orchd's own
/// (`OBJECT_SYSTEMD_UNIT` in systemd.journal-fields(7)). Does nothing unless this process is a
/// service of systemd.
pub fn log_about_orchd(priority: Priority, line: &str) {
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let priority = priority as u8;
    let entry = format!("PRIORITY={priority}\nOBJECT_SYSTEMD_UNIT={UNIT}\nMESSAGE={line}\n");
    // The line is dropped if the journal does not take it, because the engine must not wait.
    drop(UnixDatagram::unbound().and_then(|socket| {
        socket.set_nonblocking(true)?;
        socket.send_to(entry.as_bytes(), JOURNAL)
    }));
}

/// Why orchd does not run on this host. Asks systemd again and again, at most for `limit`: systemd
/// keeps the reason only for the second between two starts (`RestartSec`), and forgets it during a
/// start.
pub async fn why_orchd_is_down(limit: Duration) -> String {
    search(limit, ask_systemd).await
}

/// Calls `ask` for the properties of orchd's unit until they have a reason.
async fn search<F: Future<Output = Option<String>>>(
    limit: Duration,
    mut ask: impl FnMut() -> F,
) -> String {
    let search = async {
        loop {
            let now = clock_gettime(ClockId::CLOCK_MONOTONIC).ok()?;
            if let Some(reason) = reason(&ask().await?, now.into()) {
                return Some(reason);
            }
            tokio::time::sleep(SEARCH_PAUSE).await;
        }
    };
    let found = tokio::time::timeout(limit, search).await.ok().flatten();
    found.unwrap_or_else(|| "it does not answer: `journalctl -u orchd` says more".to_owned())
}

/// The properties of orchd's unit; `None` on a host without systemd.
async fn ask_systemd() -> Option<String> {
    if !Path::new(BOOTED).exists() {
        return None;
    }
    let show = Command::new("systemctl")
        .args(["show", "--property", PROPERTIES, UNIT])
        .kill_on_drop(true)
        .output();
    Some(String::from_utf8_lossy(&show.await.ok()?.stdout).into_owned())
}

/// The reason in the properties of orchd's unit. `now` is the time of the monotonic clock.
fn reason(properties: &str, now: Duration) -> Option<String> {
    let property = |name: &str| {
        let mut lines = properties.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
    };
    let known = |name: &str| property(name).unwrap_or_default();
    Some(match (known("LoadState"), known("ActiveState")) {
        // systemctl has failed.
        ("", _) => return None,
        ("masked", _) => format!("{UNIT} is masked: `systemctl unmask {UNIT}`"),
        ("not-found", _) => "it is not installed, or not completely".to_owned(),
        (_, "inactive") => format!("it is stopped: `systemctl start {UNIT}`"),
        // The status text of an orchd that runs is no reason.
        (_, "active") => {
            let microseconds = known("WatchdogTimestampMonotonic").parse().ok();
            let last_sign = Duration::from_micros(microseconds.filter(|&time| time > 0)?);
            (now.saturating_sub(last_sign) > SILENCE_LIMIT).then(|| HANGS.to_owned())?
        }
        // Between two starts the unit is in the sub-state "auto-restart".
        (_, "activating") if known("SubState").starts_with("start") => return None,
        _ if known("ExecMainStatus") == "203" => {
            "it cannot be executed: is its program missing?".to_owned()
        }
        _ if !known("StatusText").is_empty() => known("StatusText").to_owned(),
        _ => format!(
            "{UNIT} is in state {} ({})",
            known("SubState"),
            known("Result")
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn search_goes_on_while_orchd_starts_and_after_systemctl_has_failed() {
        let mut answers = [
            "LoadState=loaded\nActiveState=active",
            "",
            "LoadState=loaded\nActiveState=activating\nStatusText=wrong option",
        ]
        .into_iter();
        let ask = || std::future::ready(answers.next().map(str::to_owned));
        assert_eq!(search(Duration::MAX, ask).await, "wrong option");
    }

    #[tokio::test]
    async fn search_does_not_wait_for_its_limit_on_a_host_without_systemd() {
        let reason = search(Duration::MAX, || async { None }).await;
        assert!(reason.contains("does not answer"), "{reason}");
    }

    #[test]
    fn running_orchd_hangs_if_its_last_sign_of_life_is_old() {
        let last_sign_at = |microseconds: u64| {
            let properties = format!(
                "LoadState=loaded\nActiveState=active\nWatchdogTimestampMonotonic={microseconds}"
            );
            reason(&properties, Duration::from_secs(100))
        };
        assert_eq!(last_sign_at(84_000_000).as_deref(), Some(HANGS));
        assert_eq!(last_sign_at(85_000_000), None);
        assert_eq!(last_sign_at(101_000_000), None);
        // systemd shows 0 for a unit without a watchdog.
        assert_eq!(last_sign_at(0), None);
    }

    #[test]
    fn reason_why_orchd_is_down_is_read_from_its_systemd_unit() {
        let cases = [
            (
                "LoadState=masked\nActiveState=inactive",
                Some("unmask orchd.service"),
            ),
            (
                "LoadState=not-found\nActiveState=inactive",
                Some("not installed"),
            ),
            (
                "LoadState=loaded\nActiveState=inactive\nStatusText=old",
                Some("systemctl start orchd.service"),
            ),
            (
                "LoadState=loaded\nActiveState=activating\nExecMainStatus=203\nStatusText=",
                Some("program missing"),
            ),
            (
                "LoadState=loaded\nActiveState=activating\nExecMainStatus=2\nStatusText=a=b",
                Some("a=b"),
            ),
            (
                "LoadState=loaded\nActiveState=activating\nSubState=auto-restart\nResult=signal",
                Some("auto-restart (signal)"),
            ),
            (
                "LoadState=loaded\nActiveState=activating\nSubState=start\nResult=success",
                None,
            ),
            (
                "LoadState=loaded\nActiveState=active\nStatusText=worker of a swarm",
                None,
            ),
            ("", None),
        ];
        for (properties, expected) in cases {
            let reason = reason(properties, Duration::from_secs(100));
            let fits = match (&reason, expected) {
                (Some(reason), Some(expected)) => reason.contains(expected),
                (None, None) => true,
                _ => false,
            };
            assert!(fits, "{reason:?} is not {expected:?}");
        }
    }
}
