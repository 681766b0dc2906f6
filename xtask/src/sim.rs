//! `cargo xtask sim`: runs simulated clusters, one for each seed. It runs a certain number of them,
//! or continues for some minutes.

use anyhow::{Result, ensure};
use clap::Args;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::test::SIMULATOR;

/// Options of `cargo xtask sim`.
#[derive(Debug, Clone, Copy, Args)]
pub struct Options {
    /// First seed [default: 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Number of seeds [default: 300, or 1 with --seed]
    #[arg(long, value_name = "N")]
    runs: Option<u64>,
    /// Run one seed after the other for this number of minutes, instead of a fixed number of seeds
    #[arg(long, value_name = "N", conflicts_with = "runs", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: Option<u64>,
    /// Print this number of the last events before a seed's failure [default: 60]
    #[arg(long, value_name = "N")]
    trace: Option<u64>,
}

/// Runs the simulated clusters. Fails if a cluster violates an invariant.
pub fn run(options: Options) -> Result<()> {
    let variables = [
        ("ORCH_SIM_SEED", options.seed),
        ("ORCH_SIM_SEEDS", options.runs),
        ("ORCH_SIM_MINUTES", options.minutes),
        ("ORCH_SIM_TRACE", options.trace),
    ];
    let cargo = workspace::cargo()
        .env("RUST_BACKTRACE", "0")
        .words("test --quiet --test sim")
        .words(SIMULATOR)
        .words("-- --nocapture clusters");
    let cargo = variables
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .fold(cargo, |cargo, (name, value)| {
            cargo.env(name, value.to_string())
        });
    let limit = options.minutes.unwrap_or(60) * 60 + 3600;
    let status = cargo.limit(secs(limit)).follow(|line| println!("{line}"))?;
    ensure!(status == 0, "a simulated cluster failed");
    Ok(())
}
