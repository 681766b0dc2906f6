//! `cargo xtask bench programs`: nanoseconds per packet of each path through the BPF programs.
//!
//! The programs are run by the bench target `programs` of the tests' crate, with the same packets
//! and contents of maps as in the BPF tests.

use anyhow::{Context, Result};
use serde::Deserialize;
use xtask_base::ebpf;
use xtask_base::setup;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::report::plot::{self, Line};
use crate::report::results::Results;
use crate::report::statistics::Summary;
use crate::report::table::{Row, Table};

const UNIT: &str = "ns per packet";

/// The nanoseconds per packet of one path through the BPF programs in each round, as the bench
/// target prints them.
#[derive(Debug, Deserialize)]
struct Times {
    path: String,
    way: String,
    nanoseconds: Vec<f64>,
}

/// Builds the BPF programs and measures each path through them. Returns the results without saving
/// them.
pub fn run() -> Result<Results> {
    setup::run()?;
    ebpf::build()?;
    println!("bench: running the programs");
    let printed = workspace::cargo()
        .words("bench --quiet --workspace --bench programs --profile dev")
        .limit(secs(3600))
        .ok()?;
    let times: Vec<Times> =
        serde_json::from_str(&printed).with_context(|| format!("it printed {printed:?}"))?;
    let table = Table(Vec::from_iter(times.iter().map(|times| {
        let row = Row::default()
            .text("path", &times.path)
            .text("caches", &times.way);
        row.samples(UNIT, &times.nanoseconds, None)
    })));
    let lines = Vec::from_iter(times.into_iter().map(|times| Line {
        label: times.path,
        span: Summary::of(times.nanoseconds),
        aim: None,
    }));
    let headline = format!(
        "a packet between two tasks on one node takes {:.0} ns in the BPF program, and {:.0} ns if \
         it is for a virtual IP",
        table.median("task: to a local task, no translation", UNIT),
        table.median("task: flow hit, local backend", UNIT)
    );
    Ok(Results::new("BPF programs", headline)
        .table("", table)
        .chart(plot::svg(UNIT, &lines)))
}
