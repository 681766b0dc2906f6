//! The test programs of the workspace. Cargo builds all of them at once, except for the simulator.
//! They then run directly, without cargo.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use xtask_base::cmd::Cmd;
use xtask_base::wait::secs;
use xtask_base::workspace;

/// Arguments with which cargo builds the simulator. The simulator contains planted faults that its
/// tests can switch on. No other program may contain these faults, so it is built separately. It is
/// also optimised. Optimising all other programs would take minutes.
pub const SIMULATOR: &str = "--package orch-sim --features planted --profile simulator";

/// A test program. It contains the tests of one target of a Rust package.
#[derive(Debug)]
pub struct Program {
    /// The name of the cargo target whose tests the program contains, such as a library or an
    /// integration test.
    pub name: String,
    /// Whether the program is an integration test.
    pub integration: bool,
    /// Path of the program's file.
    pub file: PathBuf,
    /// The folder of the Rust package. The program runs in this folder, as with `cargo test`.
    folder: PathBuf,
}

impl Program {
    /// Reads one of the messages that cargo prints during a build. Returns `None` if the message is
    /// not about a test program.
    fn of_message(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        if message["profile"]["test"] != true {
            return None;
        }
        let manifest = Path::new(message["manifest_path"].as_str()?);
        Some(Self {
            name: message["target"]["name"].as_str()?.to_owned(),
            integration: message["target"]["kind"][0] == "test",
            file: message["executable"].as_str()?.into(),
            folder: manifest.parent()?.into(),
        })
    }

    /// The command that runs this test program. If `starter` is given, the program becomes an
    /// argument of that command, which runs it in namespaces of its own or with a low priority.
    /// Each test also prints the time that it took, which needs an unstable option of the runner.
    pub fn cmd(&self, starter: Option<Cmd>) -> Cmd {
        let cmd = match starter {
            Some(cmd) => cmd.arg(&self.file),
            None => Cmd::new(&self.file),
        };
        // Backtraces are turned off. The log shows only the last lines of a failed test, and with a
        // backtrace at the end, the error message would not be among them.
        cmd.env("RUST_BACKTRACE", "0")
            .env("RUSTC_BOOTSTRAP", "1")
            .words("-Z unstable-options --report-time")
            .dir(&self.folder)
    }

    /// The names of this program's tests. If there is a filter, only the names that match it.
    pub fn tests(&self, filter: Option<&str>) -> Result<Vec<String>> {
        let list = Cmd::new(&self.file)
            .arg("--list")
            .args(texts(filter))
            .ok()?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }
}

/// Builds the workspace's targets that these arguments for cargo select, and returns the tests.
pub fn build(targets: &str) -> Result<Vec<Program>> {
    collect(workspace::cargo().words("build --workspace").words(targets))
}

/// Builds the tests of the optimised simulator. Cargo becomes an argument of `starter`.
pub fn build_simulator(starter: Cmd) -> Result<Vec<Program>> {
    let cargo = workspace::cargo_under(starter).words("test --no-run --quiet");
    collect(cargo.words(SIMULATOR).words("--test sim --test planted"))
}

fn collect(cargo: Cmd) -> Result<Vec<Program>> {
    let mut programs = Vec::new();
    let status = cargo
        .words("--message-format json-render-diagnostics")
        .limit(secs(5400))
        .follow(|line| programs.extend(Program::of_message(line)))?;
    ensure!(status == 0, "the tests do not build");
    Ok(programs)
}

/// The parts of a filter. A test matches it if its name contains one of them.
pub fn texts(filter: Option<&str>) -> impl Iterator<Item = &str> {
    filter.into_iter().flat_map(|filter| filter.split(','))
}
