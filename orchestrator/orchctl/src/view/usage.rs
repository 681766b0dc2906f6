//! CPU and memory: `node usage`, `stats` of the cluster, and the figures of `why` and `plan`.

use orch_api_types::orch::{Fit, NodeMemory, NodeUsage, TaskMemory, TaskUsage};

use super::{natural_order, short_id};
use crate::format::{Column, Listing, Row, align, bytes_size, decimal_size};

/// What docker shows for a figure that is unknown.
const UNKNOWN: &str = "--";

/// The columns of `node usage`.
pub const NODE_USAGE: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Hostname", "HOSTNAME"),
        Column::new("Tasks", "TASKS"),
        Column::new("CPUs", "CPUS USED"),
        Column::new("MemUsage", "MEM USAGE"),
        Column::new("MemPerc", "MEM %"),
        Column::new("MemReserved", "RESERVED"),
        Column::new("CPUPressure", "CPU PRESSURE"),
        Column::new("MemPressure", "MEM PRESSURE"),
        Column::new("IOPressure", "I/O PRESSURE"),
        Column::new("OOMKills", "OOM KILLS"),
        Column::new("DiskUsage", "DISK USAGE"),
        Column::new("DiskPerc", "DISK %"),
        Column::new("Largest", "LARGEST SERVICE"),
    ],
    table: "{{.Hostname}}\t{{.Tasks}}\t{{.CPUs}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.MemReserved}}\t\
            {{.MemPressure}}\t{{.OOMKills}}\t{{.DiskPerc}}\t{{.Largest}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nhostname: {{.Hostname}}\n",
};

/// The columns of `stats` for the cluster or a service: those for named tasks, and more.
pub const TASK_USAGE: Listing = Listing {
    columns: &[
        Column::new("Container", "TASK"),
        Column::new("ID", "CONTAINER ID"),
        Column::new("Name", "NAME"),
        Column::new("CPUPerc", "CPU %"),
        Column::new("MemUsage", "MEM USAGE / LIMIT"),
        Column::new("MemPerc", "MEM %"),
        Column::new("NetIO", "NET I/O"),
        Column::new("BlockIO", "BLOCK I/O"),
        Column::new("PIDs", "PIDS"),
        Column::new("Node", "NODE"),
        Column::new("MemPressure", "MEM PRESSURE"),
        Column::new("OOMKills", "OOM KILLS"),
    ],
    table: "{{.Container}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t\
            {{.BlockIO}}\t{{.PIDs}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nname: {{.Name}}\n",
};

fn known<T>(figure: Option<T>, show: impl FnOnce(T) -> String) -> String {
    figure.map_or_else(|| UNKNOWN.to_owned(), show)
}

/// Bytes in binary units.
pub(super) fn size(bytes: Option<u64>) -> String {
    known(bytes, |bytes| {
        bytes_size(bytes.try_into().unwrap_or(i64::MAX))
    })
}

/// Billionths of a CPU as CPUs.
pub(super) fn cpus(nanos: Option<u64>) -> String {
    known(nanos, |nanos| format!("{:.2}", nanos as f64 / 1e9))
}

/// `part` in percent of `whole`, with this many decimals.
pub(super) fn percent(part: Option<u64>, whole: Option<u64>, decimals: usize) -> String {
    known(
        part.zip(whole.filter(|whole| *whole > 0)),
        |(part, whole)| format!("{:.decimals$}%", part as f64 / whole as f64 * 100.0),
    )
}

fn stalls(percent: Option<f64>) -> String {
    known(percent, |percent| format!("{percent:.1}%"))
}

fn count(number: Option<u64>) -> String {
    known(number, |number| number.to_string())
}

/// The rows of `node usage`.
pub fn node_usage_rows(mut nodes: Vec<NodeUsage>) -> Vec<Row> {
    nodes.sort_by(|a, b| natural_order(&a.name, &b.name));
    let rows = nodes.into_iter().map(|node| {
        let largest = node.largest_service.as_ref();
        let largest = largest.map(|name| format!("{name} ({})", size(node.largest_service_memory)));
        let total_cpus = known(node.cpu_total, |nanos| (nanos as f64 / 1e9).to_string());
        vec![
            node.id,
            node.name,
            node.tasks.to_string(),
            format!("{} / {total_cpus}", cpus(node.cpu)),
            format!("{} / {}", size(node.memory), size(node.memory_total)),
            percent(node.memory, node.memory_total, 0),
            size(Some(node.memory_reserved)),
            stalls(node.cpu_pressure),
            stalls(node.memory_pressure),
            stalls(node.io_pressure),
            count(node.oom_kills),
            format!("{} / {}", size(node.disk), size(node.disk_total)),
            percent(node.disk, node.disk_total, 0),
            largest.unwrap_or_default(),
        ]
    });
    rows.collect()
}

/// The rows of `stats`.
pub fn task_usage_rows(mut tasks: Vec<TaskUsage>, truncate: bool) -> Vec<Row> {
    tasks.sort_by(|a, b| natural_order(&a.name, &b.name));
    let both = |input, output| {
        format!(
            "{} / {}",
            known(input, decimal_size),
            known(output, decimal_size)
        )
    };
    let rows = tasks.into_iter().map(|task| {
        vec![
            task.name,
            short_id(&task.container_id, truncate),
            task.container_name,
            percent(task.cpu, Some(1_000_000_000), 2),
            format!("{} / {}", size(task.memory), size(task.memory_limit)),
            percent(task.memory, task.memory_limit, 2),
            both(task.network_received, task.network_sent),
            both(task.disk_read, task.disk_written),
            count(task.pids),
            task.node,
            stalls(task.memory_pressure),
            count(task.oom_kills),
        ]
    });
    rows.collect()
}

/// For `why`: what a new task counts for, and where it fits.
pub fn task_memory(task: &TaskMemory) -> String {
    let figures = [
        ("recent peak", task.peak),
        ("reservation", task.reservation),
        ("limit", task.limit),
    ];
    let figures = figures.into_iter().filter(|(_, bytes)| bytes.is_some());
    let figures = Vec::from_iter(figures.map(|(name, bytes)| format!("{name} {}", size(bytes))));
    let expected = task
        .expected
        .map_or("unknown".to_owned(), |bytes| size(Some(bytes)));
    let basis = match figures.is_empty() {
        true => "no peak yet".to_owned(),
        false => figures.join(", "),
    };
    let table = nodes_table("NEW TASK", &task.nodes, |node| match node.fit {
        Fit::Good if node.taken.is_none() => "not measured",
        Fit::Good => "fits",
        Fit::Tight | Fit::Short if node.is_under_pressure => "avoided: under memory pressure",
        Fit::Tight => "avoided: would be nearly full",
        Fit::Short => "avoided: does not fit",
    });
    format!("\nExpected memory of a new task: {expected} ({basis})\n{table}")
}

/// For `plan`: how full the nodes would be. Nothing if no node is measured.
pub fn planned_memory(nodes: &[NodeMemory]) -> String {
    if nodes.iter().all(|node| node.taken.is_none()) {
        return String::new();
    }
    let table = nodes_table("AFTERWARDS", nodes, |node| match node.fit {
        Fit::Good if node.taken.is_none() => "not measured",
        Fit::Good => "has room",
        Fit::Tight => "nearly full",
        Fit::Short => "out of memory",
    });
    let missing: u64 = (nodes.iter())
        .filter_map(|of| of.taken?.checked_sub(of.total))
        .sum();
    let unknown: u64 = nodes.iter().map(|node| node.unknown_tasks).sum();
    let verdict = match (missing, unknown) {
        (1.., _) => format!("would not fit: {} would be missing", size(Some(missing))),
        _ if nodes.iter().any(|node| node.taken.is_none()) => {
            "would fit on the measured nodes".to_owned()
        }
        (0, 0) => "would fit".to_owned(),
        (0, _) => format!("would fit, not counting {unknown} whose memory is not known yet"),
    };
    format!("\n{table}\nThe tasks that get a node {verdict}\n")
}

fn nodes_table(
    heading: &str,
    nodes: &[NodeMemory],
    verdict: fn(&NodeMemory) -> &'static str,
) -> String {
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by(|a, b| natural_order(&a.name, &b.name));
    let mut lines = vec![format!("NODE\tUSED OR RESERVED\tFREE\t{heading}")];
    lines.extend(nodes.into_iter().map(|node| {
        let (taken, total) = (size(node.taken), size(Some(node.total)));
        let free = size(node.taken.map(|taken| node.total.saturating_sub(taken)));
        format!(
            "{}\t{taken} / {total}\t{free}\t{}",
            node.name,
            verdict(node)
        )
    }));
    align(&lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_figures_are_not_shown_as_zero() {
        let node = NodeUsage {
            name: "n1".to_owned(),
            memory_total: Some(1 << 30),
            ..NodeUsage::default()
        };
        let row = node_usage_rows(vec![node]).concat().join("|");
        assert_eq!(row, "|n1|0|-- / --|-- / 1GiB|--|0B|--|--|--|--|-- / --|--|");
        let row = task_usage_rows(vec![TaskUsage::default()], true)
            .concat()
            .join("|");
        assert_eq!(row, "|||--|-- / --|--|-- / --|-- / --|--||--|--");
    }

    #[test]
    fn plan_says_how_much_memory_would_be_missing() {
        let node = |taken: u64, fit| NodeMemory {
            total: 1 << 30,
            taken: Some(taken << 20),
            fit,
            ..NodeMemory::default()
        };
        let text = planned_memory(&[node(100, Fit::Good), node(1124, Fit::Short)]);
        assert!(
            text.ends_with("would not fit: 100MiB would be missing\n"),
            "{text}"
        );
        assert!(planned_memory(&[node(1024, Fit::Tight)]).ends_with("would fit\n"));
        assert_eq!(planned_memory(&[NodeMemory::default()]), "");
    }
}
