//! `cargo xtask test search`: the random tests with fresh seeds. CI keeps fixed ones, so that a
//! commit passes or fails the same way everywhere.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use anyhow::{Result, ensure};
use xtask_base::wait::secs;

use super::programs::Program;

/// The libraries that have property tests.
const WITH_PROPERTIES: [&str; 4] = [
    "orch_core",
    "orchd_api",
    "orch_dataplane",
    "orchd_wireguard",
];
/// The property tests get one part in this many of the time, and the simulator the rest.
const PROPERTY_SHARE: u64 = 4;
/// From this many seeds on, the simulator fails if one of its checks has never applied.
const LEAST_SEEDS: &str = "300";

/// Fails at the first violation. The output names its seed.
pub fn run(programs: &[Program], minutes: u64) -> Result<()> {
    let end = Instant::now() + secs(minutes * 60 / PROPERTY_SHARE);
    let mut chosen = Vec::from_iter(programs);
    chosen.retain(|program| WITH_PROPERTIES.contains(&program.name.as_str()));
    ensure!(
        chosen.len() == WITH_PROPERTIES.len(),
        "not all of {WITH_PROPERTIES:?} exist"
    );
    for (round, program) in chosen.iter().cycle().enumerate() {
        if round >= chosen.len() && Instant::now() >= end {
            break;
        }
        let (name, seed) = (&program.name, fresh_seed().to_string());
        println!("== {name} with PROPTEST_RNG_SEED={seed}");
        let cmd = program.cmd(None).env("PROPTEST_RNG_SEED", &seed);
        let cmd = cmd.env("ORCH_HISTORIES", "48");
        let cmd = cmd.arg("--quiet").limit(secs(3600));
        let status = cmd.follow(|line| println!("{line}"))?;
        ensure!(status == 0, "{name} fails with PROPTEST_RNG_SEED={seed}");
    }
    let simulator = programs.iter().find(|program| program.name == "sim");
    let Some(simulator) = simulator else {
        anyhow::bail!("the simulator was not built");
    };
    let (seed, left) = (fresh_seed(), minutes - minutes / PROPERTY_SHARE);
    println!("== the simulator, from seed {seed} on");
    let cmd = simulator.cmd(None).words("--nocapture clusters");
    let cmd = cmd.env("ORCH_SIM_SEED", seed.to_string());
    let cmd = cmd.env("ORCH_SIM_SEEDS", LEAST_SEEDS);
    let cmd = cmd.env("ORCH_SIM_MINUTES", left.to_string());
    let status = cmd
        .limit(secs(left * 60 + 1800))
        .follow(|line| println!("{line}"))?;
    ensure!(status == 0, "a simulated cluster failed");
    Ok(())
}

/// Short enough to type.
fn fresh_seed() -> u32 {
    RandomState::new().hash_one(()) as u32
}
