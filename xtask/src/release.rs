//! `cargo xtask release`: runs every test suite, then builds the site, the packages of both
//! architectures and their checksums.
//!
//! The next run skips what has passed, see [`Journal`]. Nothing is tagged or published.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::{self, VERSION};
use xtask_base::wait::secs;
use xtask_base::{phase, workspace};

use crate::journal::{Journal, clean_commit};
use crate::privileges;

/// Arguments of `cargo xtask`. The suites that CI does not run are the likeliest to fail, so they
/// come first, the quick ones before the slow ones.
const SUITES: [&str; 10] = [
    "test search",
    "test proxies",
    "test upgrade",
    "test parity",
    "test heavy",
    "test vm",
    "lint",
    "test",
    "test gate",
    "test slow",
];

/// Options of `cargo xtask release`.
#[derive(Debug, Args)]
pub struct Options {
    /// Also skip tests that passed at another commit of this version, to continue after a fix
    #[arg(long)]
    keep_passed: bool,
    /// Run only this suite and build no packages, to spread a release over several runs; can be
    /// repeated
    #[arg(long, value_name = "SUITE", value_parser = SUITES)]
    only: Vec<String>,
}

impl Options {
    /// The suites to run, in order.
    fn suites(&self) -> Vec<&str> {
        if self.only.is_empty() {
            return SUITES.to_vec();
        }
        self.only.iter().map(String::as_str).collect()
    }
}

/// Runs the remaining steps of the release.
pub fn run(options: &Options) -> Result<()> {
    privileges::require("release")?;
    let directory = workspace::target().join("package");
    let journal = Journal::open(options.keep_passed)?;
    fs::create_dir_all(&directory)?;
    // Each step is a process of its own, because `test vm` switches the lab to release builds.
    let xtask = |step: &str| {
        println!("release: cargo xtask {step}");
        let cargo = journal.share_with(workspace::cargo().arg("xtask").words(step));
        phase::timed(step, || cargo.limit(secs(6 * 3600)).through_ok())
            .with_context(|| format!("`{step}` failed; `cargo xtask release` continues there"))?;
        ensure!(
            clean_commit()? == journal.commit,
            "the commit changed during `{step}`: run `cargo xtask release` again"
        );
        Ok(())
    };
    for suite in options.suites() {
        if !journal.skips(suite) {
            xtask(suite)?;
            journal.record(suite)?;
        }
    }
    if !options.only.is_empty() {
        println!("release: run `cargo xtask release` for the other suites and the packages");
        return Ok(());
    }
    // What is built is never skipped: `package --debug` may have replaced a package since.
    xtask("site")?;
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

fn write_checksums(directory: &Path, files: &[String]) -> Result<()> {
    let sums = Cmd::new("sha256sum").args(files).dir(directory).ok()?;
    Ok(fs::write(directory.join("SHA256SUMS"), sums)?)
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn only_selects_known_suites_in_the_given_order() {
        let parse = |arguments: &[&str]| {
            let command = Options::augment_args(Command::new("release").no_binary_name(true));
            Options::from_arg_matches(&command.try_get_matches_from(arguments)?)
        };
        assert_eq!(parse(&[]).unwrap().suites(), SUITES);
        let chosen = parse(&["--only", "lint", "--only", "test vm"]).unwrap();
        assert_eq!(chosen.suites(), ["lint", "test vm"]);
        assert!(parse(&["--only", "test vm reboot"]).is_err());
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
