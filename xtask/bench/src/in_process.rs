//! Benchmarks that need no lab: they run only orchd's core, in a process of its own.

use anyhow::Result;
use xtask_base::package::{UNIT, environment};
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::report::results::Results;
use super::report::table::Table;

/// `cargo xtask bench dispatch`: one manager sends updates to ten thousand hosts, in virtual time.
pub fn dispatch() -> Result<Results> {
    let tables = tables("dispatch")?;
    let resumed = |column| tables[1].median("resumed sessions", column);
    let headline = format!(
        "with 10,000 nodes and 30,000 tasks, a task's exit costs {:.1} MB of messages to all nodes \
         in total, and a leader election {:.0} MB, sent and received together",
        tables[0].median("a task exits", "total MB"),
        resumed("MB to nodes") + resumed("MB from nodes")
    );
    Ok(Results::new("Updates from a manager to its nodes", headline).tables("", tables))
}

/// `cargo xtask bench scheduler`: assigns up to a million waiting tasks to hosts.
pub fn scheduler() -> Result<Results> {
    let tables = tables("scheduler")?;
    let headline = format!(
        "{:.0} thousand tasks are scheduled per second, with a million tasks on 10,000 nodes",
        tables[0].median("10000 nodes, 1000000 tasks", "tasks per s") / 1e3
    );
    Ok(Results::new("Scheduler throughput", headline).tables("", tables))
}

/// Builds and runs a benchmark of the crate `orch-sim`. Returns at least one table.
pub fn tables(subject: &str) -> Result<Vec<Table>> {
    println!("bench: building and running the simulation");
    let mut cargo = workspace::cargo().words("bench --quiet --package orch-sim --bench");
    // The unit has the allocator's settings.
    let unit = std::fs::read_to_string(workspace::root().join(UNIT))?;
    for (name, value) in environment(&unit).filter_map(|variable| variable.split_once('=')) {
        cargo = cargo.env(name, value);
    }
    let printed = cargo.arg(subject).limit(secs(3600)).ok()?;
    printed.trim().split("\n\n").map(Table::parse).collect()
}
