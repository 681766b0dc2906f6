//! Runs one suite of tests.

use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use anyhow::Result;
use orch_lab::{lab, releases, vm};
use xtask_base::cmd::Cmd;
use xtask_base::wait::secs;
use xtask_base::{setup, workspace};

use super::parts::Suite;
use super::programs::{self, Program};
use super::scenarios;
use super::tiers::Tier;

/// The programs that unit tests run, each with a part of the names of those tests.
const TOOLS: [(&str, &str); 5] = [
    ("xz", "volumes::released"),
    ("xz", "golden::"),
    ("rsync", "transfer::protocol::tests"),
    ("cfssl", "pki::tests"),
    ("openssl", "made_with_openssl"),
];

/// Those of [`TOOLS`] that are missing, because only root can bring them.
pub fn missing_tools() -> impl Iterator<Item = (&'static str, &'static str)> {
    TOOLS
        .into_iter()
        .filter(|(tool, _)| setup::find(tool).is_none())
}

/// Runs a suite, and passes its output to `on_line`. Returns whether all tests passed.
pub fn run(
    suite: Suite,
    built: &[Program],
    filter: Option<&str>,
    on_line: &mut dyn FnMut(&str),
) -> Result<bool> {
    let programs = Vec::from_iter(built.iter().filter(|program| suite.has(program)));
    let mut passed = true;
    match suite {
        Suite::Rustdoc | Suite::OldestKernel if filter.is_some() => {}
        Suite::Rustdoc => passed = rustdoc()?,
        Suite::OldestKernel => passed = vm::run(&files(&programs), vm::LOADS, on_line)?,
        Suite::Namespaces => {
            for program in programs {
                // Many of these tests mostly wait.
                let threads = Cmd::new("env").arg("RUST_TEST_THREADS=4");
                passed &= run_program(program, Some(threads), filter, on_line)?;
            }
        }
        Suite::Unit => passed = run_unit_tests(&programs, filter, on_line)?,
        Suite::Seeds | Suite::Packets => {
            for program in programs {
                passed &= run_program(program, None, filter, on_line)?;
            }
        }
        Suite::Simulator => {
            for program in programs::build_simulator(with_lowest_priority())? {
                passed &= run_program(&program, Some(with_lowest_priority()), filter, on_line)?;
            }
        }
        Suite::Scenarios(_) | Suite::Upgrade | Suite::Parity => {
            for program in programs {
                let mut names = program.tests(filter)?;
                if let Suite::Scenarios(tiers) = suite {
                    names.retain(|name| tiers.contains(&Tier::of(name)));
                }
                download_for(suite, &names)?;
                passed &= scenarios::play(program, names, &mut *on_line)?;
            }
        }
        Suite::Proxies => {
            lab::proxies::prepare()?;
            lab::proxies::GUNICORN.prepare()?;
            for program in programs {
                let names = program.tests(filter)?;
                download_for(suite, &names)?;
                passed &= scenarios::play_in_turn(program, &names, "proxies", &mut *on_line)?;
            }
        }
        Suite::Machines => {
            let (clusters, bpf): (Vec<&Program>, Vec<&Program>) =
                programs.iter().partition(|program| program.name == "vm");
            passed &= vm::run(&files(&bpf), filter.unwrap_or(vm::LOADS), &mut *on_line)?;
            for program in clusters {
                passed &= scenarios::play_on_machines(program, filter, &mut *on_line)?;
            }
        }
    }
    Ok(passed)
}

/// The tests of `core` only compute, and read no clock. So they run while the others wait for their
/// servers, and their output is shown last.
fn run_unit_tests(
    programs: &[&Program],
    filter: Option<&str>,
    on_line: &mut dyn FnMut(&str),
) -> Result<bool> {
    let is_core = |program: &&&Program| program.name == "orch_core";
    let (mut lines, mut passed) = (Vec::new(), true);
    let compute = || match programs.iter().find(is_core) {
        Some(core) => {
            let mut keep = |line: &str| lines.push(line.to_owned());
            run_program(core, Some(with_lowest_priority()), filter, &mut keep)
        }
        None => Ok(true),
    };
    let has_core_passed = thread::scope(|scope| {
        let core = scope.spawn(compute);
        for program in programs.iter().filter(|program| !is_core(program)) {
            passed &= run_program(program, None, filter, on_line)?;
        }
        core.join().unwrap_or_else(|why| resume_unwind(why))
    })?;
    lines.iter().for_each(|line| on_line(line));
    Ok(passed && has_core_passed)
}

fn run_program(
    program: &Program,
    starter: Option<Cmd>,
    filter: Option<&str>,
    on_line: &mut dyn FnMut(&str),
) -> Result<bool> {
    on_line(&format!("-- {}", program.name));
    let skipped = missing_tools().flat_map(|(_, tests)| ["--skip", tests]);
    let cmd = program
        .cmd(starter)
        .args(skipped)
        .args(programs::texts(filter));
    Ok(cmd.limit(secs(5400)).follow(on_line)? == 0)
}

/// Fetches what only some scenarios need. A scenario's namespace has no route to a registry.
fn download_for(suite: Suite, names: &[String]) -> Result<()> {
    let has = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
    let with_traefik = [
        "networking::https::",
        "visitors::",
        "page::project::",
        "heavy::soak::",
    ];
    if with_traefik.into_iter().any(has) {
        lab::proxies::TRAEFIK.prepare()?;
    }
    if names.iter().any(|name| name.contains("rented")) {
        lab::rented::prepare()?;
    }
    if has("real_hosts::vpn::") {
        lab::wiring::nebula::prepare()?;
    }
    let names_compose_5 = names.iter().any(|name| name.ends_with("compose_5"));
    if has("compose::keys::") || has("compose::resuming::") || names_compose_5 {
        setup::compose_5()?;
    }
    if has("compose::sidecars::") {
        lab::wiring::nebula::NEBULA.prepare()?;
    }
    if has("heavy::") {
        lab::volumes::minio()?;
        xtask_base::restic::bring()?;
    }
    if has("heavy::many_nodes::") {
        workspace::release_build().through_ok()?;
    }
    if has("heavy::patroni") {
        lab::projects::PATRONI_BASE.prepare()?;
    }
    if suite == Suite::Upgrade {
        releases::prepare()?;
    }
    Ok(())
}

/// The crates are internal, so their documentation includes private items and may link to them.
fn rustdoc() -> Result<bool> {
    let doc = workspace::cargo()
        .words("doc --quiet --workspace --no-deps --document-private-items --keep-going")
        .env(
            "RUSTDOCFLAGS",
            "-D warnings -A rustdoc::private-intra-doc-links",
        );
    Ok(doc.limit(secs(1800)).through()? == 0)
}

/// A command that runs its arguments as a program that gets almost no processor time while other
/// processes need it. The kernel may share time between sessions first (sched(7), "The autogroup
/// feature"), so the program also gets a session of its own with the lowest weight. `nice` makes
/// `/proc/stat` count its time apart. The program still ends when the command is killed.
fn with_lowest_priority() -> Cmd {
    const SCRIPT: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup
        exec nice -n 19 chrt --idle 0 "$@""#;
    let session = Cmd::new("setsid").words("--wait setpriv --pdeathsig KILL");
    session.args(["sh", "-c", SCRIPT, "sh"])
}

fn files(programs: &[&Program]) -> Vec<PathBuf> {
    programs
        .iter()
        .map(|program| program.file.clone())
        .collect()
}
