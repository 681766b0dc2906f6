//! `cargo xtask release`: runs every test suite, then builds the packages of both architectures
//! and their checksums.
//!
//! That takes hours, so each step that passes is recorded with its commit, and the next run skips
//! it. Nothing is tagged or published.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::{self, VERSION};
use xtask_base::wait::secs;
use xtask_base::{phase, workspace};

use crate::privileges;

/// Arguments of `cargo xtask`. The suites that CI does not run are the likeliest to fail, so they
/// come first, the quick ones before the slow ones.
const SUITES: [&str; 9] = [
    "test search",
    "test proxies",
    "test upgrade",
    "test parity",
    "test heavy",
    "test vm",
    "lint",
    "test",
    "test slow",
];

/// Options of `cargo xtask release`.
#[derive(Debug, Args)]
pub struct Options {
    /// Also skip suites that passed at another commit of this version, to continue after a fix
    #[arg(long)]
    keep_passed: bool,
}

/// Runs the remaining steps of the release.
pub fn run(options: &Options) -> Result<()> {
    privileges::require("release")?;
    let directory = workspace::target().join("package");
    let journal = Journal {
        file: directory.join(format!("orchd_{VERSION}.passed")),
        commit: clean_commit()?,
        keep_passed: options.keep_passed,
    };
    fs::create_dir_all(&directory)?;
    // Each step is a process of its own, because `test vm` switches the lab to release builds.
    let xtask = |step: &str| {
        println!("release: cargo xtask {step}");
        let cargo = workspace::cargo().arg("xtask").words(step);
        phase::timed(step, || cargo.limit(secs(6 * 3600)).through_ok())
            .with_context(|| format!("`{step}` failed; `cargo xtask release` continues there"))?;
        ensure!(
            clean_commit()? == journal.commit,
            "the commit changed during `{step}`: run `cargo xtask release` again"
        );
        Ok(())
    };
    journal.run_remaining(&SUITES, xtask)?;
    // Packages are never skipped: `package --debug` may have replaced them since.
    let mut files = Vec::new();
    for arch in Arch::value_variants() {
        xtask(&format!("package --arch {arch}"))?;
        files.extend(["deb", "tar.gz"].map(|kind| format!("orchd_{VERSION}_{arch}.{kind}")));
        files.push(package::client_name(*arch));
    }
    write_checksums(&directory, &files)?;
    println!(
        "release: packages and SHA256SUMS are in {}",
        directory.display()
    );
    println!(
        "release: next, run `git tag --annotate v{VERSION} {}`",
        journal.commit
    );
    Ok(())
}

fn clean_commit() -> Result<String> {
    let git = |words| Cmd::new("git").words(words).dir(workspace::root()).ok();
    let changes = git("status --porcelain")?;
    ensure!(
        changes.trim().is_empty(),
        "a release is built from a commit: commit or stash these files\n{changes}"
    );
    Ok(git("rev-parse HEAD")?.trim().to_owned())
}

fn write_checksums(directory: &Path, files: &[String]) -> Result<()> {
    let sums = Cmd::new("sha256sum").args(files).dir(directory).ok()?;
    Ok(fs::write(directory.join("SHA256SUMS"), sums)?)
}

/// The suites that have passed, as lines of the form `COMMIT SUITE`.
struct Journal {
    file: PathBuf,
    commit: String,
    keep_passed: bool,
}

impl Journal {
    /// Runs the suites that have not passed yet, up to the first failure.
    fn run_remaining(
        &self,
        suites: &[&str],
        mut run: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        let mut text = fs::read_to_string(&self.file).unwrap_or_default();
        for &suite in suites {
            let mut passes = text.lines().rev().filter_map(|line| line.split_once(' '));
            let counts = |commit| self.keep_passed || commit == self.commit;
            match passes.find(|&(commit, name)| name == suite && counts(commit)) {
                Some((commit, _)) => println!("release: `{suite}` passed at {commit}"),
                None => {
                    run(suite)?;
                    text += &format!("{} {suite}\n", self.commit);
                    fs::write(&self.file, &text)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_continues_at_the_failed_suite_and_starts_over_for_another_commit() {
        let directory = tempfile::tempdir().unwrap();
        let attempt = |commit: &str, keep_passed, failing| {
            let journal = Journal {
                file: directory.path().join("passed"),
                commit: commit.to_owned(),
                keep_passed,
            };
            let mut ran = String::new();
            let result = journal.run_remaining(&["a", "b", "c"], |suite| {
                ran += suite;
                ensure!(Some(suite) != failing);
                Ok(())
            });
            assert_eq!(result.is_err(), failing.is_some());
            ran
        };
        assert_eq!(attempt("first", false, Some("b")), "ab");
        assert_eq!(attempt("first", false, Some("c")), "bc");
        assert_eq!(attempt("fix", true, None), "c");
        assert_eq!(attempt("fix", false, None), "ab");
    }

    #[test]
    fn checksums_reveal_a_changed_package() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let check = || {
            Cmd::new("sha256sum")
                .words("--check SHA256SUMS")
                .dir(directory)
                .ok()
        };
        fs::write(directory.join("a.deb"), "one").unwrap();
        write_checksums(directory, &["a.deb".to_owned()]).unwrap();
        assert!(check().is_ok());
        fs::write(directory.join("a.deb"), "two").unwrap();
        assert!(check().is_err());
    }
}
