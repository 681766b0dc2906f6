//! Checks orchd's logs when a lab ends. A panic, an error or an exit of the daemon fails the
//! scenario, unless the scenario causes it on purpose and has named it. So does a missing log.
//!
//! A daemon that is killed cannot log that. systemd does, and thin hosts write the same line.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::host::{Daemon, Host};
use super::layout::STATE;

const STARTS: &str = "orchd starts";
const STOPS: &str = "orchd stops";
const KILLED: &str = "Main process exited, code=killed, status=9/KILL";
/// systemd kills a daemon that is slow to stop, such as one that waits for an emulated verifier.
const STOP_TIMED_OUT: &str = "State 'stop-sigterm' timed out";
const FAILURES: [&str; 4] = [
    " ERROR ",
    r#""level":"ERROR""#,
    "panicked at",
    "Main process exited",
];

/// Has one text in each line.
fn allowlist() -> PathBuf {
    Path::new(STATE).join("expected-errors")
}

/// Allows errors that contain `text`, on all hosts of the lab that is up.
pub fn expect_error(text: &str) -> Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.create(true).append(true).open(allowlist())?;
    Ok(file.write_all(format!("{text}\n").as_bytes())?)
}

/// Allows that orchd exits with this status, on all hosts of the lab that is up. The reason that it
/// logs needs [`expect_error`].
pub fn expect_exit(status: u8) -> Result<()> {
    expect_error(&format!("code=exited, status={status}/"))
}

/// What a scenario causes on purpose on one host.
#[derive(Debug, Default)]
pub(crate) struct Expected<'a> {
    /// Parts of the lines to allow.
    pub errors: &'a [&'a str],
    /// How often orchd gets SIGKILL.
    pub kills: usize,
}

/// Fails with everything that the scenario has not named.
pub(super) fn check(hosts: &[Host]) -> Result<()> {
    let errors = read(&allowlist())?;
    let errors = &Vec::from_iter(errors.lines());
    let mut found = Vec::new();
    for host in hosts {
        let log = read(&host.log(Daemon::Orchd))?;
        if host.has_run_orchd() || log.contains(STARTS) {
            let kills = read(&host.expected_kills())?.lines().count();
            let lines = unexpected(&log, &Expected { errors, kills }).into_iter();
            found.extend(lines.map(|line| format!("orchd on {}: {line}", host.name())));
        }
    }
    ensure!(
        found.is_empty(),
        "{}\nIf the scenario causes this on purpose, name it with `lab::expect_error`, \
         `lab::expect_exit` or `Host::expect_kill`.",
        found.join("\n")
    );
    Ok(())
}

/// What is wrong in the log of a host on which orchd was started.
pub(crate) fn unexpected<'a>(log: &'a str, expected: &Expected<'_>) -> Vec<&'a str> {
    let mut found = Vec::new();
    let mut kills_left = expected.kills;
    let mut was_told_to_stop = false;
    for line in log.lines() {
        if line.contains(KILLED) && kills_left > 0 {
            kills_left -= 1;
        } else if line.starts_with("orchd: ")
            || FAILURES.iter().any(|text| line.contains(text))
            || (line.contains(STOPS) && !was_told_to_stop)
        {
            found.push(line);
        } else if line.contains(STOP_TIMED_OUT) {
            kills_left += 1;
        } else if line.contains(STOPS) {
            was_told_to_stop = false;
        } else if line.contains("SIGTERM") || line.contains("SIGINT") {
            was_told_to_stop = true;
        }
    }
    found.retain(|line| !expected.errors.iter().any(|text| line.contains(text)));
    if !log.contains(STARTS) {
        found.push("its log is missing, or shows no start");
    }
    found
}

/// A missing file is empty. A full disk can cut a line in the middle of a character.
fn read(file: &Path) -> Result<String> {
    match fs::read(file) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_panics_are_found_unless_they_are_named() {
        let log = "0  INFO orchd: orchd starts\n1  WARN a: slow\n2 ERROR a: disk full\n\
                   3 ERROR a: lost\nthread panicked at a.rs";
        let expected = Expected {
            errors: &["disk full"],
            kills: 0,
        };
        let found = unexpected(log, &expected);
        assert_eq!(found, ["3 ERROR a: lost", "thread panicked at a.rs"]);
    }

    #[test]
    fn exit_is_found_although_the_daemon_starts_again() {
        for exit in [
            "orchd: cannot lock the state directory",
            r#"{"level":"ERROR","message":"cannot lock the state directory"}"#,
            "orchd.service: Main process exited, code=dumped, status=6/ABRT",
            KILLED,
            STOPS,
        ] {
            let log = [STARTS, "SIGTERM", STOPS, STARTS, exit, STARTS].join("\n");
            assert_eq!(unexpected(&log, &Expected::default()), [exit]);
        }
    }

    #[test]
    fn each_kill_excuses_one_death() {
        let log = [STARTS, KILLED, STOP_TIMED_OUT, KILLED, KILLED].join("\n");
        let found = |kills| unexpected(&log, &Expected { errors: &[], kills }).len();
        assert_eq!([0, 1, 2].map(found), [2, 1, 0]);
    }

    #[test]
    fn missing_log_is_found() {
        assert_eq!(unexpected("", &Expected::default()).len(), 1);
    }
}
