//! Checks orchd's logs when a lab ends. A panic or an error fails the scenario, unless the scenario
//! causes it on purpose and has named it.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::{Daemon, Host, STATE};

/// Has one text in each line.
fn allowlist() -> PathBuf {
    Path::new(STATE).join("expected-errors")
}

/// Allows errors that contain `text`, on all hosts of the lab that is up.
pub fn expect_error(text: &str) -> Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.create(true).append(true).open(allowlist())?;
    Ok(writeln!(file, "{text}")?)
}

/// Fails with the lines that no call of [`expect_error`] has allowed.
pub(super) fn check(hosts: &[Host]) -> Result<()> {
    let expected = read(&allowlist())?;
    let mut found = Vec::new();
    for host in hosts {
        let log = read(&host.log(Daemon::Orchd))?;
        let lines = unexpected(&log, &expected);
        found.extend(lines.map(|line| format!("orchd on {}: {line}", host.name())));
    }
    ensure!(found.is_empty(), "{}", found.join("\n"));
    Ok(())
}

fn unexpected<'a>(log: &'a str, expected: &'a str) -> impl Iterator<Item = &'a str> {
    log.lines()
        .filter(|line| line.contains(" ERROR ") || line.contains("panicked at"))
        .filter(|line| !expected.lines().any(|text| line.contains(text)))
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
        let log = "1  WARN a: slow\n2 ERROR a: disk full\n3 ERROR a: lost\nthread panicked at a.rs";
        let found = Vec::from_iter(unexpected(log, "disk full\n"));
        assert_eq!(found, ["3 ERROR a: lost", "thread panicked at a.rs"]);
    }
}
