//! `cargo xtask test`: runs the parts of the test suite, one after the other. Only the simulator
//! runs beside the others.
//!
//! Before that, cargo builds the tests of all parts together, over the whole workspace. So crates
//! that several tests use are built only once. Only the simulator is built separately.

mod outcome;
mod programs;
mod scenarios;
mod search;
mod tiers;

use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use anyhow::{Result, bail};
use clap::ValueEnum;
use orch_lab::lab;
use orch_lab::releases;
use orch_lab::vm;
use xtask_base::cmd::Cmd;
use xtask_base::ebpf;
use xtask_base::phase::{self, timed};
use xtask_base::setup;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::privileges;
use outcome::Outcome;
use programs::Program;
use tiers::Tier;

/// A part of the test suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Unit and property tests, and the integration tests that belong to no other part
    Unit,
    /// Simulated clusters
    Sim,
    /// The simulator and the property tests with fresh seeds, for --minutes
    Search,
    /// BPF programs in the kernel, with single packets and between namespaces; needs root
    Bpf,
    /// The main scenario of each feature, on hosts with Docker Engines; needs root
    Smoke,
    /// The other scenarios that CI runs; needs root
    Slow,
    /// The scenarios of smoke and slow together; needs root
    E2e,
    /// Scenarios with gigabyte transfers and kill matrices; needs root
    Heavy,
    /// BPF programs on Linux 6.1, and clusters of machines with Debian 13 and their own kernel;
    /// emulated, needs root
    Vm,
    /// Upgrades of hosts from each earlier release to today's build, and back; needs root
    Upgrade,
    /// The real Traefik and HAProxy in front of services that change; needs root and micromamba
    Proxies,
    /// The same faults on Docker's own Swarm and on orchd, which must not do worse, and generated
    /// projects on Docker Compose and on orchd; needs root
    Parity,
}

/// Arguments with which cargo builds the simulator. The simulator contains planted faults that its
/// tests can switch on. No other program may contain these faults, so it is built separately. It is
/// also optimised. Optimising all other programs would take minutes.
pub const SIMULATOR: &str = "--package orch-sim --features planted --profile simulator";
/// Names of the integration tests that belong to the part `sim`. [`BPF`], [`E2E`], [`VM`],
/// [`UPGRADE`], [`PROXIES`] and [`PARITY`] are such lists for other parts. Tests that are in no
/// list belong to the part `unit`.
const SIM: &[&str] = &["sim", "planted"];
const BPF: &[&str] = &["bpf", "namespaces"];
const E2E: &[&str] = &["e2e"];
const VM: &[&str] = &["vm"];
const UPGRADE: &[&str] = &["upgrade"];
const PROXIES: &[&str] = &["proxies"];
const PARITY: &[&str] = &["parity"];
/// The integration tests that need root. Their manifests hide them from a plain `cargo test`, and
/// thereby from `--all-targets`.
pub const PRIVILEGED: [&[&str]; 6] = [BPF, E2E, VM, UPGRADE, PROXIES, PARITY];
/// Not a test: tells users of a plain `cargo test` how to run the rest.
const HINT: &[&str] = &["hint"];

/// Runs one part of the test suite. If `part` is `None`, runs `unit`, `sim`, `bpf` and `smoke`.
/// Fails if a test fails, or if no test ran.
pub fn run(part: Option<Part>, filter: Option<&str>) -> Result<()> {
    let parts: &[Part] = match &part {
        Some(part) => std::slice::from_ref(part),
        None => &[Part::Unit, Part::Sim, Part::Bpf, Part::Smoke],
    };
    let needs_lab = parts
        .iter()
        .any(|part| !matches!(part, Part::Unit | Part::Sim | Part::Bpf));
    let is_privileged = needs_lab || parts.contains(&Part::Bpf);
    if is_privileged {
        privileges::require("test")?;
    }
    timed("set-up", if needs_lab { setup::run } else { setup::build })?;
    ebpf::object()?;
    let build = || {
        if is_privileged {
            timed("build the programs", workspace::build)?;
        }
        build_tests(parts)
    };
    let programs = match needs_lab {
        true => lab::debian::prepare_beside(build)?,
        false => build()?,
    };
    let mut outcome = Outcome::default();
    let broken = run_parts(parts, &programs, filter, &mut outcome)?;
    phase::print_summary();
    print!("{outcome}");
    if !broken.is_empty() {
        bail!("failed: {broken:?}");
    }
    if outcome.is_empty() {
        bail!("no test ran; is the filter right?");
    }
    Ok(())
}

/// Runs the part `search`.
pub fn search(minutes: u64) -> Result<()> {
    setup::build()?;
    ebpf::object()?;
    search::run(&build_tests(&[Part::Unit, Part::Sim])?, minutes)
}

/// Builds the test programs that belong to these parts of the test suite.
fn build_tests(parts: &[Part]) -> Result<Vec<Program>> {
    let words: Vec<String> = parts
        .iter()
        .map(|&part| targets(part))
        .collect::<Result<Vec<_>>>()?
        .concat();
    let mut programs = timed("build the tests", || programs::build("--workspace", &words))?;
    if parts.contains(&Part::Sim) {
        let targets = SIM.iter().map(|name| format!("--test {name}"));
        let targets = Vec::from_iter(targets);
        let build = || programs::build(SIMULATOR, &targets);
        programs.extend(timed("build the simulator", build)?);
    }
    Ok(programs)
}

/// Runs parts of the test suite and records the output of their tests. Returns the parts in which a
/// test failed.
///
/// The simulator needs only processor time and does not depend on a clock. So it runs while the
/// other parts wait for something, and its output is shown last.
fn run_parts(
    parts: &[Part],
    programs: &[Program],
    filter: Option<&str>,
    outcome: &mut Outcome,
) -> Result<Vec<Part>> {
    let mut show = |line: &str| {
        println!("{line}");
        outcome.line(line);
    };
    let is_beside = |part: &Part| *part == Part::Sim && parts.len() > 1;
    let simulate = || {
        let mut lines = Vec::new();
        let keep = |line: &str| lines.push(line.to_owned());
        run_part(Part::Sim, programs, filter, keep).map(|held| (held, lines))
    };
    thread::scope(|scope| {
        let simulator = parts.iter().any(is_beside).then(|| scope.spawn(simulate));
        let mut broken = Vec::new();
        for &part in parts.iter().filter(|part| !is_beside(part)) {
            let name = format!("{part:?}").to_lowercase();
            if !timed(&name, || run_part(part, programs, filter, &mut show))? {
                broken.push(part);
            }
        }
        if let Some(simulator) = simulator {
            let ended = timed("the rest of sim", || simulator.join());
            let (held, lines) = ended.unwrap_or_else(|why| resume_unwind(why))?;
            lines.iter().for_each(|line| show(line));
            broken.extend((!held).then_some(Part::Sim));
        }
        Ok(broken)
    })
}

/// Runs one part of the test suite, and passes its output to `on_line`. Returns whether all tests
/// passed.
fn run_part(
    part: Part,
    programs: &[Program],
    filter: Option<&str>,
    mut on_line: impl FnMut(&str),
) -> Result<bool> {
    on_line(&format!("== {part:?}"));
    let own = programs.iter().filter(|program| part.has(program));
    let programs: &[&Program] = &own.collect::<Vec<_>>();
    let mut held = true;
    match part {
        Part::Unit | Part::Sim | Part::Bpf => {
            for program in programs {
                let starter = (part == Part::Sim).then(with_lowest_priority);
                on_line(&format!("-- {}", program.name));
                let cmd = program.cmd(starter).args(filter).limit(secs(5400));
                held &= cmd.follow(&mut on_line)? == 0;
            }
            if part == Part::Bpf && filter.is_none() {
                // Without a filter, the part `bpf` also loads the BPF programs on the oldest kernel
                // that orchd supports, in an emulated machine. The verifier of that kernel rejects
                // some programs that newer kernels accept.
                held &= vm::run(&files(programs), vm::LOADS, &mut on_line)?;
            }
        }
        Part::Smoke | Part::Slow | Part::E2e | Part::Heavy | Part::Upgrade | Part::Parity => {
            // A scenario's namespace has no route to a registry.
            if part == Part::Heavy {
                orch_lab::lab::volumes::minio()?;
                xtask_base::restic::bring()?;
            }
            for program in programs {
                let mut names = program.tests(filter)?;
                names.retain(|name| part.selects(program, name));
                if names.iter().any(|name| name.starts_with("heavy::patroni")) {
                    lab::projects::PATRONI_BASE.prepare()?;
                    lab::debian::prepare()?;
                }
                if part == Part::Upgrade {
                    releases::prepare_for(&names)?;
                }
                held &= scenarios::play(program, names, &mut on_line)?;
            }
        }
        Part::Search => bail!("the search has no tests of its own"),
        Part::Proxies => {
            lab::prepare_images()?;
            lab::proxies::prepare()?;
            for program in programs {
                let names = program.tests(filter)?;
                held &= scenarios::play_in_turn(program, &names, "proxies", &mut on_line)?;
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

/// A command that runs its arguments as a program that gets almost no processor time while other
/// processes need it. The kernel may share time between sessions first (sched(7), "The autogroup
/// feature"), so the program also gets a session of its own with the lowest weight. The program
/// still ends when the command is killed.
fn with_lowest_priority() -> Cmd {
    const SCRIPT: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@""#;
    let session = Cmd::new("setsid").words("--wait setpriv --pdeathsig KILL");
    session.args(["sh", "-c", SCRIPT, "sh"])
}

fn files(programs: &[&Program]) -> Vec<PathBuf> {
    programs
        .iter()
        .map(|program| program.file.clone())
        .collect()
}

impl Part {
    /// Whether a test program belongs to this part of the test suite.
    fn has(self, program: &Program) -> bool {
        let is = |names: &[&str]| program.integration && names.contains(&program.name.as_str());
        match self {
            Self::Sim => is(SIM),
            Self::Search => false,
            Self::Bpf => is(BPF),
            Self::Smoke | Self::Slow | Self::E2e | Self::Heavy => is(E2E),
            Self::Vm => is(BPF) || is(VM),
            Self::Upgrade => is(UPGRADE),
            Self::Proxies => is(PROXIES),
            Self::Parity => is(PARITY) || is(E2E),
            Self::Unit => !is(SIM) && !PRIVILEGED.into_iter().any(is),
        }
    }

    /// Whether this part runs a scenario of its test programs.
    fn selects(self, program: &Program, scenario: &str) -> bool {
        if !Self::E2e.has(program) {
            return true;
        }
        match Tier::of(scenario) {
            Tier::Smoke => matches!(self, Self::Smoke | Self::E2e),
            Tier::Slow => matches!(self, Self::Slow | Self::E2e),
            Tier::Heavy => self == Self::Heavy,
            Tier::Parity => self == Self::Parity,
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
        Part::Sim | Part::Search => Vec::new(),
        Part::Bpf => chosen(BPF),
        Part::Smoke | Part::Slow | Part::E2e | Part::Heavy => chosen(E2E),
        Part::Vm => chosen(&[BPF, VM].concat()),
        Part::Upgrade => chosen(UPGRADE),
        Part::Proxies => chosen(PROXIES),
        Part::Parity => chosen(&[PARITY, E2E].concat()),
        Part::Unit => {
            let own = [SIM, HINT, &PRIVILEGED.concat()].concat();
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
