//! Benchmarks that need no lab: they run only orchd's core, in a process of its own.

use anyhow::Result;
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::results::Results;
use super::table::Table;

/// `cargo xtask bench dispatch`: one manager sends updates to ten thousand hosts, in virtual time.
pub fn dispatch() -> Result<Results> {
    let tables = tables("dispatch")?;
    let headline = format!(
        "with 10,000 nodes and 30,000 tasks, a task's exit costs {:.1} MB of messages to all nodes \
         in total, and a leader election {:.1} MB",
        tables[0].median("a task exits", "total MB"),
        tables[0].median("another manager leads", "total MB")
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
    let cargo = workspace::cargo().words("bench --quiet --package orch-sim --bench");
    let printed = cargo.arg(subject).limit(secs(3600)).ok()?;
    printed.trim().split("\n\n").map(Table::parse).collect()
}
