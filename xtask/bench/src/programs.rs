//! `cargo xtask bench programs`: nanoseconds per packet of each path through the BPF programs.
//!
//! The programs are run by the bench target `programs` of the tests' crate, with the same packets
//! and contents of maps as in the BPF tests.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use xtask_base::ebpf;
use xtask_base::setup;
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::machine::Machine;
use super::plot::{self, Line};
use super::results::{self, Results};
use super::statistics::Summary;

/// The nanoseconds per packet of one path through the BPF programs in each round, as the bench
/// target prints them.
#[derive(Debug, Deserialize)]
struct Times {
    path: String,
    way: String,
    nanoseconds: Vec<f64>,
}

/// One path through the BPF programs, with its measured times and their summary.
#[derive(Debug, Serialize)]
struct Row {
    path: String,
    /// How the path was measured: `warm` for many runs in a row on one packet, `cold` for single
    /// runs, each with its own packet and with the processor's caches as other work left them.
    way: String,
    /// Nanoseconds per packet in each round.
    rounds: Vec<f64>,
    nanoseconds: Summary,
}

/// The results of a whole run: the machine, and a row for each path through the BPF programs.
#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    rows: Vec<Row>,
}

/// Builds the BPF programs and measures each path through them. Returns the results without saving
/// them.
pub fn run() -> Result<Results> {
    setup::run()?;
    ebpf::build()?;
    println!("bench: running the programs");
    let report = Report {
        machine: Machine::look(&[])?,
        rows: measure()?,
    };
    Ok(Results {
        subject: "programs",
        machine: report.machine.short(),
        headline: headline(&report.rows),
        page: report.markdown(),
        others: vec![("json", results::json(&report)?), ("svg", report.plot())],
    })
}

/// The main results as one sentence: the median nanoseconds of a packet between two tasks of one
/// host, without and with a virtual address. Fails if one of the two was not measured.
fn headline(rows: &[Row]) -> Result<String> {
    let median = |path: &str| {
        let row = rows.iter().find(|row| row.path == path);
        let row = row.with_context(|| format!("not measured: {path}"))?;
        anyhow::Ok(row.nanoseconds.median)
    };
    Ok(format!(
        "a packet between two tasks on one node takes {:.0} ns in the BPF program, \
         and {:.0} ns if it is for a virtual IP",
        median("task: to a local task, no translation")?,
        median("task: flow hit, local backend")?
    ))
}

fn measure() -> Result<Vec<Row>> {
    let printed = workspace::cargo()
        .words("bench --quiet --package orch-tests --bench programs --profile dev")
        .limit(secs(900))
        .ok()?;
    let times: Vec<Times> =
        serde_json::from_str(&printed).with_context(|| format!("it printed {printed:?}"))?;
    times.into_iter().map(Row::new).collect()
}

impl Row {
    fn new(times: Times) -> Result<Self> {
        let summary = Summary::of(times.nanoseconds.iter().copied());
        Ok(Self {
            nanoseconds: summary.with_context(|| format!("no times: {}", times.path))?,
            path: times.path,
            way: times.way,
            rounds: times.nanoseconds,
        })
    }

    fn cells(&self) -> String {
        let Summary { median, min, max } = self.nanoseconds;
        let (path, way) = (&self.path, &self.way);
        format!("| {path} | {way} | {median:.0} ({min:.0}–{max:.0}) |")
    }
}

impl Report {
    fn markdown(&self) -> String {
        let rows: Vec<String> = self.rows.iter().map(Row::cells).collect();
        format!(
            "# Programs\n\n{}\n| path | caches | ns per packet |\n\
             |---|---|---|\n{}\n\n![chart of the table](programs.svg)\n",
            self.machine.markdown(),
            rows.join("\n")
        )
    }

    fn plot(&self) -> String {
        let lines = self.rows.iter().map(|row| Line {
            label: row.path.clone(),
            span: row.nanoseconds,
            aim: None,
        });
        plot::svg("ns per packet", &lines.collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(path: &str, nanoseconds: Vec<f64>) -> Times {
        Times {
            path: path.to_owned(),
            way: "warm".to_owned(),
            nanoseconds,
        }
    }

    #[test]
    fn headline_has_the_times_of_a_packet_to_a_task_and_of_one_to_a_virtual_address() {
        let paths = [
            ("task: to a local task, no translation", 69.0),
            ("task: flow hit, local backend", 174.0),
        ];
        let rows = paths.map(|(path, median)| Row::new(times(path, vec![median])).unwrap());
        assert_eq!(
            headline(&rows).unwrap(),
            "a packet between two tasks on one node takes 69 ns in the BPF program, \
             and 174 ns if it is for a virtual IP"
        );
        assert!(headline(&rows[..1]).is_err());
    }

    #[test]
    fn row_of_a_packet_path_shows_the_median_and_the_range() {
        let slow = Row::new(times("task: flow hit", vec![90.0, 120.0, 130.0])).unwrap();
        assert_eq!(slow.cells(), "| task: flow hit | warm | 120 (90–130) |");
        assert!(Row::new(times("task: none", vec![])).is_err());
    }
}
