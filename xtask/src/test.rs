//! `cargo xtask test`: runs the parts of the test suite, one after the other.
//!
//! Before that, cargo builds the tests of all parts together, over the whole workspace. So crates
//! that several tests use are built only once. Only the simulator is built separately.

mod outcome;
mod programs;
mod scenarios;

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::ValueEnum;

use crate::ebpf;
use crate::lab;
use crate::releases;
use crate::setup;
use crate::vm;
use crate::wait::secs;
use crate::workspace;
use outcome::Outcome;
use programs::Program;

/// A part of the test suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Unit and property tests, and the integration tests that belong to no other part
    Unit,
    /// Simulated clusters
    Sim,
    /// BPF programs in the kernel, with single packets and between namespaces; needs root
    Bpf,
    /// Scenarios in the lab: several hosts with Docker Engines; needs root
    E2e,
    /// BPF programs on Linux 6.1, and clusters of machines with Debian 13 and their own kernel;
    /// emulated, needs root
    Vm,
    /// Upgrades of hosts from each earlier release to today's build, and back; needs root
    Upgrade,
}

/// Arguments with which cargo builds the simulator. The simulator contains planted faults that its
/// tests can switch on. No other program may contain these faults, so it is built separately. It is
/// also optimised. Optimising all other programs would take minutes.
pub const SIMULATOR: &str = "--features orch-tests/planted \
     --config profile.dev.package.orch-core.opt-level=1 \
     --config profile.dev.package.orch-tests.opt-level=1";
/// Names of the integration tests that belong to the part `sim`. [`BPF`], [`E2E`], [`VM`] and
/// [`UPGRADE`] are such lists for other parts. Tests that are in no list belong to the part `unit`.
const SIM: &[&str] = &["sim", "planted"];
const BPF: &[&str] = &["bpf", "namespaces"];
const E2E: &[&str] = &["e2e"];
const VM: &[&str] = &["vm"];
const UPGRADE: &[&str] = &["upgrade"];

/// Runs one part of the test suite. If `part` is `None`, runs all parts except for `vm` and
/// `upgrade`. Fails if a test fails, or if no test ran.
pub fn run(part: Option<Part>, filter: Option<&str>) -> Result<()> {
    let parts: &[Part] = match &part {
        Some(part) => std::slice::from_ref(part),
        // The parts `vm` and `upgrade` are left out, because they take longer than all others. They
        // emulate machines and build earlier releases.
        None => &[Part::Unit, Part::Sim, Part::Bpf, Part::E2e],
    };
    let needs_lab = parts
        .iter()
        .any(|part| matches!(part, Part::E2e | Part::Vm | Part::Upgrade));
    if (needs_lab || parts.contains(&Part::Bpf)) && !nix::unistd::geteuid().is_root() {
        bail!(
            "the parts bpf, e2e, vm and upgrade load BPF programs and run engines: run them as root"
        );
    }
    if needs_lab {
        setup::run()?;
    } else {
        setup::build()?;
    }
    ebpf::object()?;
    let programs = if needs_lab {
        lab::debian::prepare_beside(|| {
            workspace::build()?;
            build_tests(parts)
        })?
    } else {
        build_tests(parts)?
    };
    let mut outcome = Outcome::default();
    let mut broken = Vec::new();
    for &part in parts {
        println!("== {part:?}");
        let own: Vec<&Program> = programs
            .iter()
            .filter(|program| part.has(program))
            .collect();
        if !run_part(part, &own, filter, &mut outcome)? {
            broken.push(format!("{part:?}").to_lowercase());
        }
    }
    print!("{outcome}");
    if !broken.is_empty() {
        bail!("failed: {}", broken.join(", "));
    }
    if outcome.is_empty() {
        bail!("no test ran; is the filter right?");
    }
    Ok(())
}

/// Builds the test programs that belong to these parts of the test suite.
fn build_tests(parts: &[Part]) -> Result<Vec<Program>> {
    let words: Vec<String> = parts
        .iter()
        .map(|&part| targets(part))
        .collect::<Result<Vec<_>>>()?
        .concat();
    let mut programs = programs::build(&words)?;
    if parts.contains(&Part::Sim) {
        let targets = SIM.iter().map(|name| format!("--test {name}"));
        let words = [SIMULATOR.to_owned()].into_iter().chain(targets);
        programs.extend(programs::build(&words.collect::<Vec<_>>())?);
    }
    Ok(programs)
}

/// Runs one part of the test suite and records the output of its tests. Returns whether all tests
/// passed.
fn run_part(
    part: Part,
    programs: &[&Program],
    filter: Option<&str>,
    outcome: &mut Outcome,
) -> Result<bool> {
    let mut on_line = |line: &str| {
        println!("{line}");
        outcome.line(line);
    };
    let mut held = true;
    match part {
        Part::Unit | Part::Sim | Part::Bpf => {
            for program in programs {
                held &= run_program(program, filter, &mut on_line)?;
            }
            if part == Part::Bpf && filter.is_none() {
                // Also loads the BPF programs on the oldest kernel that orchd supports, in an
                // emulated machine. The verifier of that kernel rejects some programs that newer
                // kernels accept.
                held &= vm::run(&files(programs), vm::LOADS, &mut on_line)?;
            }
        }
        Part::E2e | Part::Upgrade => {
            if part == Part::Upgrade {
                releases::FIRST.prepare()?;
                releases::SECOND.prepare()?;
            }
            for program in programs {
                held &= scenarios::play(program, filter, &mut on_line)?;
            }
        }
        Part::Vm => {
            let (bpf, scenarios): (Vec<&Program>, Vec<&Program>) =
                programs.iter().partition(|program| Part::Bpf.has(program));
            held &= vm::run(&files(&bpf), filter.unwrap_or(vm::LOADS), &mut on_line)?;
            for program in scenarios {
                held &= scenarios::play_on_machines(program, filter, &mut on_line)?;
            }
        }
    }
    Ok(held)
}

fn files(programs: &[&Program]) -> Vec<PathBuf> {
    programs
        .iter()
        .map(|program| program.file.clone())
        .collect()
}

fn run_program(program: &Program, filter: Option<&str>, on_line: impl FnMut(&str)) -> Result<bool> {
    println!("-- {}", program.name);
    let status = program
        .cmd(None)
        .args(filter)
        .limit(secs(3000))
        .follow(on_line)?;
    Ok(status == 0)
}

impl Part {
    /// Whether a test program belongs to this part of the test suite.
    fn has(self, program: &Program) -> bool {
        let is = |names: &[&str]| program.integration && names.contains(&program.name.as_str());
        match self {
            Self::Sim => is(SIM),
            Self::Bpf => is(BPF),
            Self::E2e => is(E2E),
            Self::Vm => is(BPF) || is(VM),
            Self::Upgrade => is(UPGRADE),
            Self::Unit => ![SIM, BPF, E2E, VM, UPGRADE].into_iter().any(is),
        }
    }
}

/// Arguments for cargo that select the test programs of a part.
fn targets(part: Part) -> Result<Vec<String>> {
    let test = |name: &str| format!("--test {name}");
    let chosen = |names: &[&str]| names.iter().copied().map(test).collect();
    Ok(match part {
        // No arguments: the simulator needs its own call of cargo, with [`SIMULATOR`], so that the
        // bugs that are built into it on purpose get into no other program.
        Part::Sim => Vec::new(),
        Part::Bpf => chosen(BPF),
        Part::E2e => chosen(E2E),
        Part::Vm => chosen(&[BPF, VM].concat()),
        Part::Upgrade => chosen(UPGRADE),
        Part::Unit => {
            let own = [SIM, BPF, E2E, VM, UPGRADE].concat();
            let all = programs::integration_tests()?;
            let others = all.iter().filter(|name| !own.contains(&name.as_str()));
            let units = ["--lib", "--bins"].map(str::to_owned);
            units
                .into_iter()
                .chain(others.map(|name| test(name)))
                .collect()
        }
    })
}
