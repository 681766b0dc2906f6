//! Benchmarks that need no lab: they run only orchd's core, in a process of its own.

use anyhow::{Context, Result};
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::machine::Machine;
use super::results::Results;

/// `cargo xtask bench dispatch`: one manager sends updates to ten thousand hosts, in virtual time.
pub fn dispatch() -> Result<Results> {
    println!("bench: building, then running a manager with ten thousand nodes");
    let title = "Updates from a manager to its nodes";
    run("dispatch", title, dispatch_headline)
}

/// `cargo xtask bench scheduler`: assigns up to a million waiting tasks to hosts.
pub fn scheduler() -> Result<Results> {
    println!("bench: building, then assigning a million tasks to ten thousand nodes");
    run("scheduler", "Speed of the scheduler", scheduler_headline)
}

/// Runs a benchmark of the crate `orch-sim`. `headline` makes the main results from the text that
/// the benchmark prints.
fn run(
    subject: &'static str,
    title: &str,
    headline: fn(&str) -> Result<String>,
) -> Result<Results> {
    let machine = Machine::look(&[])?;
    let printed = output(subject)?;
    Ok(Results {
        subject,
        machine: machine.short(),
        headline: headline(&printed),
        page: format!("# {title}\n\n{}\n{printed}", machine.markdown()),
        others: Vec::new(),
    })
}

/// Builds and runs a benchmark of the crate `orch-sim`, and returns the text that it prints.
pub fn output(subject: &str) -> Result<String> {
    workspace::cargo()
        .words(&format!(
            "bench --quiet --package orch-sim --bench {subject}"
        ))
        .limit(secs(3600))
        .ok()
}

fn dispatch_headline(printed: &str) -> Result<String> {
    let size = printed.lines().next().unwrap_or_default();
    let megabytes = cell(printed, "| a task exits |", 3)?;
    Ok(format!(
        "one manager, {size}: a task's exit costs {megabytes} MB of messages to all nodes in total"
    ))
}

fn scheduler_headline(printed: &str) -> Result<String> {
    let speed: f64 = cell(printed, "| 10000 | 1000000 | none |", 0)?.parse()?;
    Ok(format!(
        "{:.0} thousand tasks are scheduled per second, with a million tasks on 10,000 nodes",
        speed / 1e3
    ))
}

/// Finds the table's row that begins with the text `first`, and returns one of the cells after that
/// text. `index` 0 is the first of them.
fn cell<'a>(table: &'a str, first: &str, index: usize) -> Result<&'a str> {
    let row = table.lines().find_map(|line| line.strip_prefix(first));
    let cell = row.and_then(|row| row.split('|').nth(index));
    cell.map(str::trim)
        .with_context(|| format!("no cell {index} after {first:?} in {table:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dispatch_headline_has_the_clusters_size_and_the_megabytes_sent_when_a_task_ends() {
        let printed = "\
10000 nodes, 30000 tasks

| event | s | log entries | messages | total MB | largest message, KB |
|---|---|---|---|---|---|
| nodes join | 0.23 | 20 | 10000 | 1053.7 | 105.4 |
| a task exits | 4.32 | 5 | 30001 | 8.5 | 2.4 |
";
        assert_eq!(
            dispatch_headline(printed).unwrap(),
            "one manager, 10000 nodes, 30000 tasks: a task's exit costs 8.5 MB of messages to \
             all nodes in total"
        );
        assert!(dispatch_headline("10000 nodes, 30000 tasks\n").is_err());
    }

    #[test]
    fn scheduler_headline_has_the_rate_measured_with_a_million_tasks_without_a_constraint() {
        let printed = "\
| 10000 | 100000 | none | 344418 | 329 MB |
| 10000 | 1000000 | none | 198065 | 3021 MB |
| 10000 | 1000000 | a third of the nodes | 206837 | 3081 MB |
";
        assert_eq!(
            scheduler_headline(printed).unwrap(),
            "198 thousand tasks are scheduled per second, with a million tasks on 10,000 nodes"
        );
    }
}
