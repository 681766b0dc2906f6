//! `cargo xtask test`: prepares the machine, builds the tests of a part, and runs its suites.
//!
//! Cargo builds the tests of all suites together, over the whole workspace. So crates that several
//! tests use are built only once. Only the optimised simulator is built separately.

mod admission;
mod outcome;
mod parts;
mod programs;
mod scenarios;
mod search;
mod suites;
mod tiers;

use std::fs;
use std::panic::resume_unwind;
use std::thread;

use anyhow::{Result, ensure};
use orch_lab::lab;
use xtask_base::cmd::Cmd;
use xtask_base::phase::{self, timed};
use xtask_base::{ebpf, setup, workspace};

use crate::privileges;
use outcome::Outcome;
use parts::{Needs, Suite};
pub use parts::{PRIVILEGED, Part};
use programs::Program;
pub use programs::SIMULATOR;

/// Runs one part of the test suite, or by default as much of [`parts::DEFAULT`] as this process
/// may. Fails if a test fails, or if no test ran.
pub fn run(part: Option<Part>, filter: Option<&str>) -> Result<()> {
    let mut suites = part.map_or(parts::DEFAULT, Part::suites).to_vec();
    let mut omissions = Vec::new();
    if part.is_none() {
        omissions.extend(announce(&mut suites));
    } else if needs(&suites) > Needs::Compiler {
        privileges::require("test")?;
    }
    timed("set-up", || set_up(&suites))?;
    if part == Some(Part::Gate) && filter.is_none() {
        // Fails early without micromamba.
        lab::proxies::TRAEFIK.prepare()?;
    }
    if suites.contains(&Suite::Unit) {
        omissions.extend(suites::missing_tools().map(|(tool, tests)| {
            format!("the unit tests `{tests}`. They need the program {tool}.")
        }));
    }
    let programs = timed("build", || match needs(&suites) {
        Needs::Servers => lab::debian::prepare_beside(|| build(&suites)),
        Needs::Compiler | Needs::Lab => build(&suites),
    })?;
    let mut outcome = Outcome::default();
    let failed = run_suites(&suites, &programs, filter, &mut outcome)?;
    phase::print_summary();
    print!("{outcome}");
    omissions
        .iter()
        .for_each(|text| println!("Left out: {text}"));
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    ensure!(!outcome.is_empty(), "no test ran; is the filter right?");
    Ok(())
}

/// Runs the part `search`.
pub fn search(minutes: u64) -> Result<()> {
    setup::build()?;
    let mut programs = build(Part::Search.suites())?;
    programs.extend(programs::build_simulator(Cmd::new("env"))?);
    search::run(&programs, minutes)
}

/// Says what a plain `cargo xtask test` will do. Removes the suites that this process may not run,
/// and returns a sentence about them.
fn announce(suites: &mut Vec<Suite>) -> Option<String> {
    let titles = |suites: &[Suite]| Vec::from_iter(suites.iter().map(|suite| suite.title()));
    let mut omission = None;
    if let Some(need) = privileges::lacking() {
        let closed = suites.extract_if(.., |suite| suite.needs() > Needs::Compiler);
        let closed = titles(&Vec::from_iter(closed)).join(" and ");
        println!("Leaving out the {closed}. They need {need}.\n");
        omission = Some(format!("the {closed}. They need {need}."));
    }
    println!("This runs: {}.", titles(suites).join(", "));
    let minutes = if omission.is_some() { 20 } else { 25 };
    println!("On two CPUs, it takes about {minutes} minutes with the first build.");
    if omission.is_none() {
        println!("{}\n", setup::ANNOUNCEMENT);
    } else if nix::unistd::geteuid().is_root() {
        println!("It installs openssl, and unpacks rsync, cfssl and xz, if they are missing.\n");
    } else {
        println!("It installs nothing.\n");
    }
    omission
}

fn needs(suites: &[Suite]) -> Needs {
    let all = suites.iter().map(|suite| suite.needs());
    all.max().unwrap_or(Needs::Compiler)
}

fn set_up(suites: &[Suite]) -> Result<()> {
    match needs(suites) {
        Needs::Compiler if suites.contains(&Suite::Unit) && nix::unistd::geteuid().is_root() => {
            return setup::unit_tests(false);
        }
        Needs::Compiler => return setup::build(),
        Needs::Lab => setup::unit_tests(true)?,
        Needs::Servers => {
            setup::run()?;
            lab::projects::prepare()?;
        }
    }
    if suites.contains(&Suite::Namespaces) {
        setup::faults()?;
    }
    if lab::kept_logs().exists() {
        fs::remove_dir_all(lab::kept_logs())?;
    }
    lab::prepare_images()
}

/// Builds the test programs of these suites, and the programs that they run.
fn build(suites: &[Suite]) -> Result<Vec<Program>> {
    ebpf::object()?;
    let names = suites.iter().flat_map(|suite| suite.targets());
    let mut targets = String::from_iter(names.map(|name| format!("--test {name} ")));
    if needs(suites) > Needs::Compiler {
        targets.push_str(workspace::PROGRAMS);
    }
    let mut programs = Vec::new();
    if suites.contains(&Suite::Unit) {
        // A call of its own, because cargo ignores `--test NAME` beside `--tests`.
        programs = programs::build("--tests")?;
        programs.retain(|program| Suite::Unit.has(program));
    }
    if !targets.is_empty() {
        programs.extend(programs::build(&targets)?);
    }
    Ok(programs)
}

/// Runs suites and records the output of their tests. Returns the titles of those that failed.
///
/// The optimised simulator needs only CPU time and does not depend on a clock. So it is built and
/// run while the other suites wait for something, and its output is shown last.
fn run_suites(
    suites: &[Suite],
    programs: &[Program],
    filter: Option<&str>,
    outcome: &mut Outcome,
) -> Result<Vec<&'static str>> {
    let mut show = |line: &str| {
        println!("{line}");
        outcome.line(line);
    };
    let is_beside = |suite: &Suite| *suite == Suite::Simulator && suites.len() > 1;
    let simulate = || {
        let mut lines = Vec::new();
        let mut keep = |line: &str| lines.push(line.to_owned());
        suites::run(Suite::Simulator, programs, filter, &mut keep).map(|passed| (passed, lines))
    };
    thread::scope(|scope| {
        let simulator = suites.iter().any(is_beside).then(|| scope.spawn(simulate));
        let mut failed = Vec::new();
        for &suite in suites.iter().filter(|suite| !is_beside(suite)) {
            if !timed(suite.title(), || {
                suites::run(suite, programs, filter, &mut show)
            })? {
                failed.push(suite.title());
            }
        }
        if let Some(simulator) = simulator {
            let ended = timed("the rest of the simulator", || simulator.join());
            let (passed, lines) = ended.unwrap_or_else(|why| resume_unwind(why))?;
            lines.iter().for_each(|line| show(line));
            if !passed {
                failed.push(Suite::Simulator.title());
            }
        }
        Ok(failed)
    })
}
