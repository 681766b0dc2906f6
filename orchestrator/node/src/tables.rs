//! Decides the sizes of this node's BPF tables, and reports how full they are.

use std::fs;
use std::time::Duration;

use anyhow::{Context, bail};
use orch_core::usage::{Fill, FullTable};
use orch_dataplane::{Allocation, Check, DataPlane, TableFill, TableSizes, allocation};
use orch_units::decimal_size;
use orchd_trust::durable;
use tokio::task::spawn_blocking;

use crate::netplane::NetPlane;
use crate::options::Options;

/// The file in the state directory that says how this installation sizes its tables. The package's
/// systemd generator reads it too.
const FILE: &str = "table-sizes";
const BY_MEMORY: &str = "by-memory";
const FULL: &str = "full";
/// The data plane's owner may be busy, and a sample must not wait for it.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How an installation sizes its tables, unless an option says otherwise.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sizing {
    ByMemory,
    Full,
}

/// Records how this installation sizes its tables, unless that is known.
pub(crate) fn record_sizing(options: &Options, sizing: Sizing) {
    let path = options.state_dir.join(FILE);
    if path.exists() {
        return;
    }
    let sizing = match sizing {
        Sizing::ByMemory => BY_MEMORY,
        Sizing::Full => FULL,
    };
    if let Err(error) = durable::write(&path, format!("{sizing}\n").as_bytes()) {
        let path = path.display();
        tracing::warn!(%error, "cannot write {path}; the BPF tables get their full sizes");
    }
}

/// The sizes for a node with this much `memory`, as the flags and the record decide them.
pub(crate) fn sizes(options: &Options, memory: Option<u64>) -> TableSizes {
    let mut sizes = options.table_sizes();
    let record = fs::read_to_string(options.state_dir.join(FILE));
    if record.is_ok_and(|record| record.trim() == BY_MEMORY) {
        sizes.memory = sizes.memory.or(memory);
    }
    sizes
}

/// Fails if the tables would take most of the node's `memory`. The kernel would find that out only
/// after it has pressed everything else out of it, at each attempt.
pub(crate) async fn ensure_fit(sizes: TableSizes, memory: Option<u64>) -> anyhow::Result<()> {
    const MOST_PERCENT: u64 = 75;
    let named = [sizes.flows, sizes.opening, sizes.affinity, sizes.fragments];
    let Some(memory) = memory else {
        return Ok(());
    };
    // Other sizes are small, and computing them would delay each start.
    if named.iter().all(Option::is_none) {
        return Ok(());
    }
    let allocation = spawn_blocking(move || allocation(&sizes)).await??;
    if allocation.bytes > memory / 100 * MOST_PERCENT {
        bail!(
            "the BPF tables would take {}, which is over {MOST_PERCENT} % of the node's {} of \
             memory: restart orchd with a smaller --flow-table-size, --opening-table-size, \
             --affinity-table-size or --fragment-table-size",
            describe(&allocation),
            decimal_size(memory)
        );
    }
    Ok(())
}

/// The tables that are nearly full.
pub(crate) async fn nearly_full(plane: &NetPlane) -> anyhow::Result<Vec<FullTable>> {
    let look =
        |plane: &mut DataPlane| Ok((plane.fill()?, plane.affinity_table(), plane.table_sizes()));
    let looked = tokio::time::timeout(TIMEOUT, plane.look(look)).await;
    let (mut tables, affinity, sizes) = looked.context("the data plane is busy")??;
    tables.push(spawn_blocking(move || affinity.fill()).await??);
    let full = tables.iter().filter_map(|table| as_full(table, &sizes));
    Ok(full.collect())
}

fn as_full(table: &TableFill, sizes: &TableSizes) -> Option<FullTable> {
    let fill = Fill {
        used: table.entries,
        total: table.capacity,
    };
    let flag = match table.name {
        "FLOWS" => Some("--flow-table-size"),
        "AFFINITY" => Some("--affinity-table-size"),
        name if sizes.reduces(name) => Some("--size-tables-for"),
        _ => None,
    };
    FullTable::is_reached_by(fill).then(|| FullTable {
        name: table.name.to_lowercase(),
        fill,
        flag: flag.map(str::to_owned),
    })
}

/// The check for `doctor`: the sizes of the tables, or without a `plane` those that they will get.
pub(crate) async fn check(
    options: &Options,
    memory: Option<u64>,
    plane: Option<&NetPlane>,
) -> Check {
    let sizes = sizes(options, memory);
    if let Err(error) = ensure_fit(sizes, memory).await {
        return Check::new(
            "BPF tables",
            Err("too large".to_owned()),
            &error.to_string(),
        );
    }
    let check = |found, fix: &str| Check::new("BPF tables", found, fix).at_most_warning();
    let read = async {
        let (sizes, full) = match plane {
            Some(plane) => {
                let sizes = plane.look(|plane| Ok(plane.table_sizes())).await?;
                (sizes, nearly_full(plane).await?)
            }
            None => (sizes, Vec::new()),
        };
        let allocation = spawn_blocking(move || allocation(&sizes)).await??;
        anyhow::Ok((describe(&allocation), full))
    };
    match read.await {
        Ok((sizes, full)) if full.is_empty() => check(Ok(sizes), ""),
        Ok((sizes, full)) => {
            let full = Vec::from_iter(full.iter().map(ToString::to_string));
            check(Err(sizes), &full.join("; "))
        }
        Err(error) => check(Err(format!("{error:#}")), "see `journalctl -u orchd`"),
    }
}

fn describe(allocation: &Allocation) -> String {
    format!(
        "{} with {} flow, {} opening, {} affinity and {} fragment entries",
        decimal_size(allocation.bytes),
        allocation.flows,
        allocation.opening,
        allocation.affinity,
        allocation.fragments
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser;

    use super::*;

    const GIB: u64 = 1 << 30;

    /// The memory for which a daemon on a host with 1 GiB sizes its tables.
    fn start(state: &Path, sizing: Sizing, flags: &[&str]) -> Option<u64> {
        let daemon = ["orchd", "--state-dir", state.to_str().unwrap()];
        let options = Options::parse_from([&daemon[..], flags].concat());
        record_sizing(&options, sizing);
        sizes(&options, Some(GIB)).memory
    }

    #[test]
    fn option_overrides_the_record() {
        for (sizing, recorded) in [(Sizing::ByMemory, Some(GIB)), (Sizing::Full, None)] {
            let state = tempfile::tempdir().unwrap();
            assert_eq!(start(state.path(), sizing, &[]), recorded);
            let flags = ["--size-tables-for", "2g"];
            assert_eq!(start(state.path(), sizing, &flags), Some(2 * GIB));
        }
    }

    #[tokio::test]
    async fn table_that_does_not_fit_into_the_memory_fails_the_check() {
        let state = tempfile::tempdir().unwrap();
        let daemon = ["orchd", "--state-dir", state.path().to_str().unwrap()];
        let flags = ["--flow-table-size", "6000000"];
        let options = Options::parse_from([&daemon[..], &flags].concat());
        let small = check(&options, Some(GIB), None).await;
        assert!(small.fix.contains("smaller --flow-table-size"), "{small:?}");
        assert_eq!(check(&options, Some(4 * GIB), None).await.fix, "");
    }

    #[test]
    fn damaged_record_shrinks_nothing() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join(FILE), [0xff]).unwrap();
        assert_eq!(start(state.path(), Sizing::ByMemory, &[]), None);
    }

    #[test]
    fn full_table_names_only_a_flag_that_enlarges_it() {
        let flag = |name, memory| {
            let table = TableFill {
                name,
                entries: 9,
                capacity: 10,
            };
            let sizes = TableSizes {
                memory: Some(memory),
                ..TableSizes::default()
            };
            as_full(&table, &sizes).unwrap().flag
        };
        assert_eq!(flag("FLOWS", GIB).unwrap(), "--flow-table-size");
        assert_eq!(flag("BACKENDS", GIB).unwrap(), "--size-tables-for");
        assert_eq!(flag("BACKENDS", 8 * GIB), None);
        assert_eq!(flag("NAMES", GIB), None);
    }
}
