//! The leader's metrics of CPU and memory. A figure that is unknown has no series.

use orch_api_types::orch::{NodeUsage, ServiceUsage};
use orch_core::usage::Usage;

use super::sheet::{Labels, Sheet, label};
use crate::convert::usage::summary;

pub fn describe(usage: &Usage, sheet: &mut Sheet) {
    let all = summary(usage);
    nodes(&sheet.bounded("measured_nodes", all.nodes), sheet);
    services(&sheet.bounded("measured_services", all.services), sheet);
    let help = "Memory that the other nodes would lack for the tasks of the largest node.";
    let shortfall = all.failover_shortfall.map(|bytes| (Labels::new(), bytes));
    sheet.gauge("orchd_failover_shortfall_bytes", help, shortfall);
}

fn nodes(nodes: &[NodeUsage], sheet: &mut Sheet) {
    let each = |value: fn(&NodeUsage) -> Option<u64>| {
        nodes.iter().filter_map(move |node| {
            let labels = [label("node", &node.name), label("node_id", &node.id)].concat();
            Some((labels, value(node)?))
        })
    };
    sheet.fraction(
        "orchd_node_cpus",
        "CPUs of a node.",
        each(|of| of.cpu_total),
    );
    sheet.fraction(
        "orchd_node_cpus_used",
        "CPUs that a node uses.",
        each(|of| of.cpu),
    );
    let help = "Memory of a node, or the limit of its cgroup.";
    sheet.gauge("orchd_node_memory_bytes", help, each(|of| of.memory_total));
    let help = "Memory that a node uses, without reclaimable cache.";
    sheet.gauge("orchd_node_memory_used_bytes", help, each(|of| of.memory));
    let help = "Memory that the tasks on a node reserve.";
    let reserved = each(|of| Some(of.memory_reserved));
    sheet.gauge("orchd_node_memory_reserved_bytes", help, reserved);
    let help = "Size of the file system with the engine's data.";
    sheet.gauge("orchd_node_disk_bytes", help, each(|of| of.disk_total));
    let help = "Used space of that file system.";
    sheet.gauge("orchd_node_disk_used_bytes", help, each(|of| of.disk));
    let help = "Processes on a node that the OOM killer has ended.";
    sheet.counter("orchd_node_oom_kills", help, each(|of| of.oom_kills));
    let stalls = nodes.iter().flat_map(|of| {
        let resources = [
            ("cpu", of.cpu_pressure),
            ("memory", of.memory_pressure),
            ("io", of.io_pressure),
        ];
        resources.into_iter().filter_map(|(resource, percent)| {
            let node = [
                label("node", &of.name),
                label("node_id", &of.id),
                label("resource", resource),
            ];
            Some((node.concat(), (percent? * 1e7).round() as u64))
        })
    });
    let help = "Share of the last 10 s in which a process waited for a resource.";
    sheet.fraction("orchd_node_pressure_ratio", help, stalls);
}

fn services(services: &[ServiceUsage], sheet: &mut Sheet) {
    let each = |value: fn(&ServiceUsage) -> Option<u64>| {
        (services.iter()).filter_map(move |of| Some((label("service", &of.name), value(of)?)))
    };
    let help = "CPUs that the tasks of a service use together.";
    sheet.fraction("orchd_service_cpus_used", help, each(|of| of.cpu));
    let help = "Memory that the tasks of a service use together.";
    sheet.gauge(
        "orchd_service_memory_used_bytes",
        help,
        each(|of| of.memory),
    );
    let help = "The most memory that one task of a service has used recently.";
    sheet.gauge(
        "orchd_service_memory_peak_bytes",
        help,
        each(|of| of.peak_memory),
    );
    let help = "Tasks of a service that have ended by themselves, and were replaced.";
    sheet.counter("orchd_service_restarts", help, each(|of| of.restarts));
    let help = "Tasks of a service that the OOM killer has ended.";
    sheet.counter("orchd_service_oom_kills", help, each(|of| of.oom_kills));
}
