//! The metrics that every host has.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use orch_core::objects::Level;
use orch_dataplane::{DataPlane, ServiceCounters};
use orchd_daemon::{Member, Membership};
use orchd_loops::{Statuses, panics};
use orchd_node::netplane::NetPlane;

use super::sheet::{Sheet, label};
use crate::context::Api;

/// Time that the engine and the data plane have to answer. One that hangs must not hide the other
/// metrics.
const PATIENCE: Duration = Duration::from_secs(2);

pub async fn describe(api: &Api, sheet: &mut Sheet) {
    let build = vec![
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("level", Level::CURRENT.0.to_string()),
    ];
    sheet.gauge("orchd_build_info", "The version of orchd.", [(build, 1)]);
    membership(&api.daemon.membership(), sheet);
    loops(&orchd_loops::statuses(), sheet);
    let help = "Open connections to the API.";
    sheet.value("orchd_api_connections", help, api.places.count());
    let help = "Open exec and attach streams to other nodes.";
    sheet.value("orchd_remote_shells", help, api.shells.count());
    let plane = async {
        if let Some(plane) = api.daemon.plane() {
            let ejected = tokio::time::timeout(PATIENCE, failures(&plane));
            if let (Ok(Some(failures)), ()) = tokio::join!(ejected, data_plane(&plane, sheet)) {
                let help = "Task ports that this node avoids after failed connections.";
                sheet.value("orchd_ejected_ports", help, failures.ejected);
                let help = "Times that this node has ejected a task port.";
                sheet.counter("orchd_ejections", help, [(Vec::new(), failures.ejections)]);
                let help = "Connections that this node has retried on another task.";
                sheet.counter(
                    "orchd_retried_connections",
                    help,
                    [(Vec::new(), failures.retried)],
                );
            }
        }
    };
    let ping = tokio::time::timeout(PATIENCE, api.upstream.stream("/_ping"));
    let (ping, ()) = tokio::join!(ping, plane);
    let help = "Whether the container engine responds.";
    sheet.value("orchd_engine_up", help, matches!(ping, Ok(Ok(_))));
}

fn loops(statuses: &Statuses, sheet: &mut Sheet) {
    let help = "Internal errors of this process.";
    sheet.counter("orchd_panics", help, [(Vec::new(), panics::so_far().count)]);
    let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).ok();
    let each = || {
        statuses
            .iter()
            .map(|(name, status)| (label("loop", *name), status))
    };
    let restarts = each().map(|(name, status)| (name, status.restarts));
    let help = "Times that a background loop was started again after a panic.";
    sheet.counter("orchd_loop_restarts", help, restarts);
    let periods = each().filter_map(|(name, status)| Some((name, nanos(status.period?)?)));
    let help = "Time between the rounds of a periodic background loop.";
    sheet.fraction("orchd_loop_period_seconds", help, periods);
    let failing = each().map(|(name, status)| (name, u64::from(status.failing_for.is_some())));
    sheet.gauge(
        "orchd_loop_failing",
        "Whether a background loop keeps panicking.",
        failing,
    );
    let healthy = each().map(|(name, status)| (name, u64::from(status.is_healthy())));
    let help = "0 while a background loop hangs, or has not recovered from a panic.";
    sheet.gauge("orchd_loop_healthy", help, healthy);
    let rounds = || each().filter_map(|(name, status)| Some((name, status.last_round?)));
    let ends = rounds().filter_map(|(name, round)| {
        let end = round.ended_at.duration_since(UNIX_EPOCH).ok()?;
        Some((name, end.as_secs()))
    });
    let help = "When the last round of a background loop ended.";
    sheet.gauge("orchd_loop_last_round_timestamp_seconds", help, ends);
    let durations = rounds().filter_map(|(name, round)| Some((name, nanos(round.duration)?)));
    let help = "How long the last round of a background loop took.";
    sheet.fraction("orchd_loop_last_round_duration_seconds", help, durations);
}

fn membership(membership: &Membership, sheet: &mut Sheet) {
    let current = match membership {
        Membership::Inactive => "inactive",
        Membership::Pending => "pending",
        Membership::Locked => "locked",
        Membership::Error(_) => "error",
        Membership::Member(_) => "active",
    };
    let states = ["inactive", "pending", "locked", "error", "active"];
    let states = states.map(|state| (label("state", state), u64::from(state == current)));
    sheet.gauge(
        "orchd_membership",
        "This host's swarm membership state.",
        states,
    );
    if let Membership::Member(member) = membership {
        of_member(member, sheet);
    }
}

fn of_member(member: &Member, sheet: &mut Sheet) {
    let help = "Whether this node is a manager.";
    sheet.value("swarm_node_manager", help, member.manager.is_some());
    let Some(credentials) = member.credentials.as_ref().map(|own| own.borrow().clone()) else {
        return;
    };
    let ids = vec![
        ("swarm_id", credentials.identity().cluster.to_string()),
        ("node_id", member.node_id.to_string()),
    ];
    sheet.gauge(
        "swarm_node_info",
        "The ids of this node and its swarm.",
        [(ids, 1)],
    );
    if let Ok(lifetime) = credentials.lifetime() {
        let seconds = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let help = "When this node's certificate became valid.";
        sheet.value(
            "orchd_certificate_start_timestamp_seconds",
            help,
            seconds(lifetime.start),
        );
        let help = "When this node's certificate expires.";
        sheet.value(
            "orchd_certificate_expiry_timestamp_seconds",
            help,
            seconds(lifetime.end),
        );
    }
}

/// What the load balancer has done about tasks that accept no connections.
struct Failures {
    /// The ejections in force.
    ejected: u64,
    ejections: u64,
    retried: u64,
}

async fn failures(plane: &NetPlane) -> Option<Failures> {
    let mut current = plane.ejections().await.ok()?;
    current.retain(|ejection| !ejection.remaining.is_zero());
    Some(Failures {
        ejected: current.len() as u64,
        ejections: plane.ejections_total().await.ok()?,
        retried: plane.retried_total().await.ok()?,
    })
}

async fn data_plane(plane: &NetPlane, sheet: &mut Sheet) {
    let read =
        |plane: &mut DataPlane| Ok((plane.drops()?, plane.fill()?, plane.service_counters()?));
    let Ok(Ok((drops, tables, services))) = tokio::time::timeout(PATIENCE, plane.look(read)).await
    else {
        tracing::debug!("the data plane gives no metrics");
        return;
    };
    let drops = drops
        .into_iter()
        .map(|(why, count)| (label("reason", why.name()), count));
    sheet.counter(
        "orchd_dropped_packets",
        "Packets that this host has dropped.",
        drops,
    );
    let table = |name: &str| label("table", name.to_lowercase());
    let entries = tables.iter().map(|fill| (table(fill.name), fill.entries));
    sheet.gauge(
        "orchd_table_entries",
        "Entries in a data plane table.",
        entries,
    );
    let room = tables.iter().map(|fill| (table(fill.name), fill.capacity));
    sheet.gauge(
        "orchd_table_capacity_entries",
        "Capacity of a data plane table.",
        room,
    );
    let services = sheet.bounded("counters", services);
    let mut counter = |name, help, value: fn(&ServiceCounters) -> u64| {
        let series = services
            .iter()
            .map(|(name, of)| (label("service", name), value(of)));
        sheet.counter(name, help, series);
    };
    let help = "Connections that this node has load-balanced to a service.";
    counter("orchd_service_connections", help, |of| of.flows);
    let help = "Packets of these connections, in both directions.";
    counter("orchd_service_packets", help, |of| of.packets);
    counter("orchd_service_bytes", "Bytes of these packets.", |of| {
        of.bytes
    });
    let help = "Packets refused because the service had no backend or denied the client.";
    counter("orchd_service_refused_packets", help, |of| of.refused);
}
