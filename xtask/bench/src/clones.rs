//! Compares `up --data-from` for 1 GB of PostgreSQL under load with an `up` on an empty volume.

use std::time::Instant;

use anyhow::{Context, Result};
use orch_lab::lab::bank::Bank;
use orch_lab::lab::projects::POSTGRES;
use orch_lab::lab::{Lab, Options};

use super::report::samples::{Aim, Metric, ORCHD, Samples, metric};
use super::report::table::Limit;
use super::run::Run;

const RSYNC: &str = "local rsync";
const ON_XFS: Metric = metric("longer `up` on XFS", "s").aim(Aim::Value(Limit::AtMost(5.0)));
const PAUSE_ON_XFS: Metric = metric("pause on XFS", "s").aim(Aim::Value(Limit::AtMost(1.0)));
const ON_EXT4: Metric =
    metric("longer `up` on ext4", "s").aim(Aim::RatioBeyond(RSYNC, 5.0, Limit::AtMost(1.5)));
const PAUSE_ON_EXT4: Metric = metric("pause on ext4", "s");
/// With its write-ahead log, that is 1 GB.
const SCALE: u32 = 35;
const UP: &str = "orchctl compose -p copy up -d --ports none";

pub fn measure(run: &mut Run) -> Result<Samples> {
    POSTGRES.prepare()?;
    let mut samples = Samples::of(ORCHD);
    for (file_system, delay, pause) in [
        ("xfs", ON_XFS, PAUSE_ON_XFS),
        ("ext4", ON_EXT4, PAUSE_ON_EXT4),
    ] {
        let lab = Lab::up(Options::swarm(2))?;
        let bank = Bank::deploy(lab.hosts()[0], lab.hosts()[1], file_system, SCALE)?;
        bank.run("pgbench -h 127.0.0.1 -U postgres -n -T 3600 -R 100 -c 2 postgres >/dev/null 2>&1 </dev/null &")?;
        for _ in run.each_round() {
            let (empty, _) = up(&bank, "")?;
            let (filled, output) = up(&bank, "--data-from bank")?;
            let line = output
                .lines()
                .find(|line| line.starts_with("Data copied"))
                .context("nothing was copied")?;
            println!("bench: {line}");
            let seconds = line
                .trim_end_matches('s')
                .rsplit(' ')
                .next()
                .unwrap_or_default();
            samples.add(delay, ORCHD, filled - empty);
            samples.add(pause, ORCHD, seconds.parse()?);
            let began = Instant::now();
            // 24 means that a file has vanished.
            bank.beside_volumes("rsync -aHAXS bank_data/_data/ by-hand || [ $? = 24 ]; sync -f .")?;
            samples.add(delay, RSYNC, began.elapsed().as_secs_f64());
            bank.beside_volumes("rm -r by-hand")?;
        }
        run.end(lab)?;
    }
    Ok(samples)
}

/// Returns the seconds that `up` takes, and its output.
fn up(bank: &Bank, flags: &str) -> Result<(f64, String)> {
    bank.run("sync")?;
    let began = Instant::now();
    let output = bank.run(&format!("{UP} {flags}"))?;
    let seconds = began.elapsed().as_secs_f64();
    bank.run("orchctl compose -p copy down -v")?;
    Ok((seconds, output))
}
