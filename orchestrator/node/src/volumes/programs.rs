//! The versions of rsync and restic on this node, and what `doctor` says about them.

use std::fmt;
use std::process::Stdio;
use std::time::Duration;

use orch_core::objects::Volume;
use orch_core::objects::options::volumes::{Policy, REPOSITORY};
use orch_core::objects::volume::Backups;
use orch_core::store::State;
use orch_dataplane::Check;

use super::Volumes;
use super::sandbox::{self, Sandbox};
use crate::options::Options;

pub(super) const OLDEST_RESTIC: Version = Version::new(0, 14);
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The first two numbers of a program's version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    pub(super) const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// Reads `rsync  version 3.2.7  protocol version 32`, or `restic 0.14.0 compiled with ...`.
    pub(super) fn parse(output: &str) -> Option<Self> {
        let mut words = output.lines().next()?.split_whitespace();
        let version = words.find(|word| word.contains('.'))?;
        let mut numbers = version.trim_start_matches('v').split('.');
        let major = numbers.next()?.parse().ok()?;
        Some(Self::new(major, numbers.next()?.parse().ok()?))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// A program that volumes need.
pub(super) struct Requirement {
    program: &'static str,
    /// Makes it print its version.
    argument: &'static str,
    oldest: Version,
    purpose: &'static str,
    fix: &'static str,
}

pub(super) const RSYNC: Requirement = Requirement {
    program: "rsync",
    argument: "--version",
    oldest: Version::new(3, 2),
    purpose: "moves of volumes, and backups with pause or stop",
    fix: "install the package rsync",
};

const RESTIC: Requirement = Requirement {
    program: "restic",
    argument: "version",
    oldest: OLDEST_RESTIC,
    purpose: "backups and restores of volumes",
    fix: "install the package restic; if that is too old, put a release from https://restic.net \
          into /usr/local/bin",
};

impl Requirement {
    /// The version that operations would run, or why that is unknown.
    pub(super) async fn installed(&self, options: &Options) -> Result<Version, &'static str> {
        sandbox::require(self.program).map_err(|_| "not installed")?;
        let mut command = Sandbox::open(options, None).command(self.program);
        command.arg(self.argument).stdout(Stdio::piped());
        let running = command.kill_on_drop(true).output();
        let Ok(Ok(output)) = tokio::time::timeout(VERSION_TIMEOUT, running).await else {
            return Err("it does not run");
        };
        Version::parse(&String::from_utf8_lossy(&output.stdout)).ok_or("it prints no version")
    }

    /// A lack is a warning only if the program is needed.
    fn check(&self, installed: Result<Version, &str>, is_needed: bool) -> Check {
        let lack = match installed {
            Ok(version) if version >= self.oldest => {
                return Check::new(self.program, Ok(format!("version {version}")), "");
            }
            Ok(version) => format!("version {version} is too old"),
            Err(reason) => reason.to_owned(),
        };
        let detail = format!("{lack}; {} need {} or newer", self.purpose, self.oldest);
        let found = if is_needed { Err(detail) } else { Ok(detail) };
        Check::new(self.program, found, self.fix).at_most_warning()
    }
}

/// Checks rsync and restic. A worker knows only its own volumes, and a manager has the `state`.
pub async fn check_programs(
    options: &Options,
    volumes: Option<&Volumes>,
    state: Option<&State>,
) -> [Check; 2] {
    let (rsync, restic) = tokio::join!(RSYNC.installed(options), RESTIC.installed(options));
    let assignment = volumes.map(Volumes::assignment).unwrap_or_default();
    let of_cluster = state.into_iter().flat_map(State::volumes);
    let known = assignment.volumes.values().chain(of_cluster);
    let known: Vec<&Volume> = known.map(AsRef::as_ref).collect();
    let mut services = state.into_iter().flat_map(State::services);
    let has_moves = known.iter().any(|volume| volume.policy == Policy::Move);
    let has_backups = known
        .iter()
        .any(|volume| volume.backups != Backups::default())
        || services.any(|service| service.spec.labels.contains_key(REPOSITORY));
    [
        RSYNC.check(rsync, has_moves || has_backups),
        RESTIC.check(restic, has_backups),
    ]
}

#[cfg(test)]
mod tests {
    use orch_dataplane::Severity;

    use super::*;

    #[test]
    fn versions_are_read_from_the_first_line() {
        for (output, version) in [
            ("rsync  version 3.2.7  protocol version 32\n", Some("3.2")),
            ("rsync  version v3.2.3  protocol version 31", Some("3.2")),
            ("restic 0.12.1 compiled with go1.18.1", Some("0.12")),
            ("restic 0.18.0-dev (compiled manually)", Some("0.18")),
            ("unknown command\nsee 1.2", None),
            ("restic unknown compiled with go1.19.8", None),
            ("", None),
        ] {
            let parsed = Version::parse(output).map(|version| version.to_string());
            assert_eq!(parsed.as_deref(), version, "{output}");
        }
    }

    #[test]
    fn missing_or_old_program_is_a_warning_only_where_it_is_needed() {
        for (installed, detail, if_needed) in [
            (Err("not installed"), "not installed", Severity::Warning),
            (Ok(Version::new(0, 9)), "0.9 is too old", Severity::Warning),
            (Ok(Version::new(0, 14)), "version 0.14", Severity::Ok),
            (Ok(Version::new(1, 0)), "version 1.0", Severity::Ok),
        ] {
            let [needed, unneeded] = [true, false].map(|needs| RESTIC.check(installed, needs));
            assert_eq!(
                [needed.severity, unneeded.severity],
                [if_needed, Severity::Ok]
            );
            assert!(needed.detail.contains(detail), "{needed}");
        }
    }
}
