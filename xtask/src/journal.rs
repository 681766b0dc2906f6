//! Records the suites and scenarios that have passed in `cargo xtask release`. A release takes
//! hours, so it continues where it failed or was interrupted.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use xtask_base::cmd::Cmd;
use xtask_base::package::VERSION;
use xtask_base::workspace;

/// Set in the steps of a release, to the value of `--keep-passed`.
const VARIABLE: &str = "ORCH_RELEASE_KEEP_PASSED";

/// A file with lines of the form `COMMIT NAME`.
pub struct Journal {
    file: PathBuf,
    /// The commit that is being released.
    pub commit: String,
    /// Whether passes at other commits count.
    keep_passed: bool,
}

impl Journal {
    /// The journal of this version. Fails if the checkout has uncommitted changes.
    pub fn open(keep_passed: bool) -> Result<Self> {
        Ok(Self {
            file: workspace::target().join(format!("package/orchd_{VERSION}.passed")),
            commit: clean_commit()?,
            keep_passed,
        })
    }

    /// Lets the xtask that `cmd` starts find this journal with [`Self::inherited`].
    pub fn share_with(&self, cmd: Cmd) -> Cmd {
        cmd.env(VARIABLE, self.keep_passed.to_string())
    }

    /// The journal, if this process is a step of a release.
    pub fn inherited() -> Result<Option<Self>> {
        match std::env::var(VARIABLE) {
            Ok(keep_passed) => Self::open(keep_passed == "true").map(Some),
            Err(_) => Ok(None),
        }
    }

    /// Whether a suite or scenario has passed already. If so, prints at which commit.
    pub fn skips(&self, name: &str) -> bool {
        let text = fs::read_to_string(&self.file).unwrap_or_default();
        for (commit, passed) in text.lines().rev().filter_map(|line| line.split_once(' ')) {
            if passed == name && (self.keep_passed || commit == self.commit) {
                println!("release: `{name}` passed at {commit}");
                return true;
            }
        }
        false
    }

    /// Notes that a suite or scenario has passed.
    pub fn record(&self, name: &str) -> Result<()> {
        let text = fs::read_to_string(&self.file).unwrap_or_default();
        fs::write(&self.file, format!("{text}{} {name}\n", self.commit))
            .with_context(|| format!("cannot write {}", self.file.display()))
    }
}

/// The hash of the checkout's commit. Fails if there are uncommitted changes.
pub fn clean_commit() -> Result<String> {
    let git = |words| Cmd::new("git").words(words).dir(workspace::root()).ok();
    let changes = git("status --porcelain")?;
    ensure!(
        changes.trim().is_empty(),
        "a release is built from a commit: commit or stash these files\n{changes}"
    );
    Ok(git("rev-parse HEAD")?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_at_another_commit_counts_only_with_keep_passed() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let journal = |commit: &str, keep_passed| Journal {
            file: directory.path().join("passed"),
            commit: commit.to_owned(),
            keep_passed,
        };
        let skipped =
            |journal: Journal| ["test vm", "a::b", "test"].map(|name| journal.skips(name));
        assert_eq!(skipped(journal("first", true)), [false; 3]);
        journal("first", false).record("test vm")?;
        journal("fix", true).record("a::b")?;
        assert_eq!(skipped(journal("first", false)), [true, false, false]);
        assert_eq!(skipped(journal("fix", false)), [false, true, false]);
        assert_eq!(skipped(journal("fix", true)), [true, true, false]);
        Ok(())
    }
}
