//! `stats`: docker's columns, computed from the engine's counters.

use super::short_id;
use crate::{
    format::{Column, Listing, Row, bytes_size, decimal_size},
    model::Usage,
};

/// The columns of `stats`.
pub const STATS: Listing = Listing {
    columns: &[
        Column::new("Container", "CONTAINER"),
        Column::new("ID", "CONTAINER ID"),
        Column::new("Name", "NAME"),
        Column::new("CPUPerc", "CPU %"),
        Column::new("MemUsage", "MEM USAGE / LIMIT"),
        Column::new("MemPerc", "MEM %"),
        Column::new("NetIO", "NET I/O"),
        Column::new("BlockIO", "BLOCK I/O"),
        Column::new("PIDs", "PIDS"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t\
            {{.BlockIO}}\t{{.PIDs}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nname: {{.Name}}\n",
};

/// The row of the task that the user has named `typed`.
pub fn stats_row(typed: &str, usage: &Usage, truncate: bool) -> Row {
    let (used, limit) = (memory(usage), usage.memory_stats.limit);
    let binary = |bytes: u64| bytes_size(bytes.try_into().unwrap_or(i64::MAX));
    let interfaces = || usage.networks.values();
    let disks = |operation: &'static str| {
        let all = usage.blkio_stats.io_service_bytes_recursive.iter();
        let matching = all.filter(|bytes| bytes.op.eq_ignore_ascii_case(operation));
        total(matching.map(|bytes| bytes.value))
    };
    vec![
        typed.to_owned(),
        short_id(&usage.id, truncate),
        usage.name.trim_start_matches('/').to_owned(),
        format!("{:.2}%", processor_percent(usage)),
        format!("{} / {}", binary(used), binary(limit)),
        format!("{:.2}%", percent(used, limit)),
        format!(
            "{} / {}",
            total(interfaces().map(|interface| interface.rx_bytes)),
            total(interfaces().map(|interface| interface.tx_bytes))
        ),
        format!("{} / {}", disks("read"), disks("write")),
        usage.pids_stats.current.to_string(),
    ]
}

fn total(amounts: impl Iterator<Item = u64>) -> String {
    decimal_size(amounts.fold(0, u64::saturating_add))
}

fn percent(part: u64, whole: u64) -> f64 {
    match whole {
        0 => 0.0,
        _ => part as f64 / whole as f64 * 100.0,
    }
}

/// The use since the sample before; 100 is one whole processor.
fn processor_percent(usage: &Usage) -> f64 {
    let (now, before) = (&usage.cpu_stats, &usage.precpu_stats);
    let own = now
        .cpu_usage
        .total_usage
        .saturating_sub(before.cpu_usage.total_usage);
    let all = now.system_cpu_usage.saturating_sub(before.system_cpu_usage);
    let processors = match now.online_cpus {
        0 => now.cpu_usage.percpu_usage.len(),
        online => online,
    };
    percent(own, all) * processors as f64
}

/// The memory without the cache that the kernel can take back. cgroup v1 has both counters of that
/// cache, and only the first includes child groups.
fn memory(usage: &Usage) -> u64 {
    let memory = &usage.memory_stats;
    let counters = ["total_inactive_file", "inactive_file"].into_iter();
    let mut caches = counters.filter_map(|name| memory.stats.get(name));
    memory.usage - caches.find(|cache| **cache < memory.usage).unwrap_or(&0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::from_value;

    fn row(sample: Value) -> String {
        stats_row("web", &from_value(sample).unwrap(), true).join("|")
    }

    #[test]
    fn stats_row_has_differences_of_processor_time_and_sums_of_devices() {
        let sample = json!({
            "id": "0123456789abcdef", "name": "/web.1.x",
            "cpu_stats": {
                "cpu_usage": {"total_usage": 400}, "system_cpu_usage": 2000, "online_cpus": 4
            },
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 3072, "limit": 8192, "stats": {"inactive_file": 1024}},
            "networks": {"a": {"rx_bytes": 1000, "tx_bytes": 1}, "b": {"rx_bytes": 234}},
            "blkio_stats": {"io_service_bytes_recursive": [
                {"op": "Read", "value": 2_000_000},
                {"op": "read", "value": 500_000},
                {"op": "write", "value": 12_345},
                {"op": "Total", "value": 9}
            ]},
            "pids_stats": {"current": 3}
        });
        assert_eq!(
            row(sample),
            "web|0123456789ab|web.1.x|120.00%|2KiB / 8KiB|25.00%|1.23kB / 1B|2.5MB / 12.3kB|3"
        );
    }

    #[test]
    fn stats_row_of_a_stopped_container_has_zeros() {
        let sample = json!({
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"stats": {"total_inactive_file": 1}},
            "blkio_stats": {"io_service_bytes_recursive": null}
        });
        assert_eq!(row(sample), "web|||0.00%|0B / 0B|0.00%|0B / 0B|0B / 0B|0");
    }
}
