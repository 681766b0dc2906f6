//! Turns models into the text that docker prints. Pure: the current time is a parameter.

mod artifact;
mod cluster;
mod context;
mod file;
pub mod http;
mod networking;
mod processes;
mod project_data;
mod services;
mod stats;
mod time;
mod top;
mod usage;
mod volume;

use cluster::{access, backup_schedule, doctor, info, node, node_pretty, notify, swarm};
use networking::{address, ban, flows, net, network, ports, trace};
use services::{plan, project, schedule, service, service_pretty, sleep, stack, task, waiting};

use orch_api_types::{failure, image};

pub use access::{AUDIT, TOKENS, audit_row, remote_api, token_rows};
pub use address::{ADDRESSES, address_rows};
pub use artifact::{IMAGES, image_rows};
pub use backup_schedule::{
    AFTER_RESTORE, STILL_LOCKED, SWARM_SNAPSHOTS, backup_schedule, keep_repository_file,
    missing_artifacts, short_snapshot, swarm_snapshot, swarm_snapshot_rows,
};
pub use ban::{ban_listing, ban_rows};
pub use context::{CONTEXTS, context_rows};
pub use doctor::{CHECKS, check_row, doctor};
pub use failure::in_short;
pub use file::{CONFIGS, SECRETS, config_pretty, file_rows, secret_pretty};
pub use flows::{COUNTERS, FLOWS, counter_rows, flow_heading, flow_line, flow_row};
pub use info::{client_version, info, server_version};
pub use net::{DROPS, ENTRIES, MAPS, difference, drop_rows, entry_rows, map_rows};
pub use network::{encrypt_command, network_listing, network_rows, plain_networks};
pub use node::{NODES, node_rows};
pub use node_pretty::node_pretty;
pub use notify::{RECEIVERS, receiver_rows};
pub use plan::{planned_changes, problems, reasons, stack_reasons};
pub use ports::published_line;
pub use processes::processes;
pub use project::{PROJECTS, REPLICAS, Replica, replica_name, task_error};
pub use project_data::{
    PROJECT_BACKUPS, RESTORED_VOLUMES, project_backup_row, restored_volume_row,
};
pub use schedule::{local_time, schedule_summary};
pub use service::{mode_name, service_list};
pub use service_pretty::service_pretty;
pub use services::history::{DEPLOYMENTS, deployment_row};
pub use services::node_loss::node_loss;
pub use sleep::{sleep_state, sleep_status, sleeping_memory};
pub use stack::stack_list;
pub use stats::{STATS, stats_row};
pub use swarm::{
    backed_up, initialized, join_command, rehearsal_notice, rehearsal_restored, restored,
    unlock_instructions,
};
pub use task::{TASKS, TaskNames, task_rows};
pub use time::seconds_since;
pub use top::{Answer, Look, Table, TableRow, top};
pub use trace::trace;
pub use usage::{NODE_USAGE, TASK_USAGE, node_usage_rows, planned_memory, task_usage_rows};
pub use volume::{SNAPSHOTS, VOLUMES, ago, snapshot_rows, volume_rows};
pub use waiting::waits_for;

use std::cmp::Ordering;

/// Orders texts with numbers in them as people do: `node2` before `node10`.
pub fn natural_order(a: &str, b: &str) -> Ordering {
    let (mut a, mut b) = (a, b);
    loop {
        let (text_a, rest_a) = split_at_digits(a);
        let (text_b, rest_b) = split_at_digits(b);
        if text_a != text_b || rest_a.is_empty() || rest_b.is_empty() {
            return a.cmp(b);
        }
        let (number_a, after_a) = split_number(rest_a);
        let (number_b, after_b) = split_number(rest_b);
        let key = |digits: &str| digits.trim_start_matches('0').to_owned();
        let (key_a, key_b) = (key(number_a), key(number_b));
        let order = key_a.len().cmp(&key_b.len()).then(key_a.cmp(&key_b));
        if order != Ordering::Equal {
            return order;
        }
        if number_a.len() != number_b.len() {
            return number_a.len().cmp(&number_b.len());
        }
        (a, b) = (after_a, after_b);
    }
}

fn split_at_digits(text: &str) -> (&str, &str) {
    text.split_at(
        text.find(|c: char| c.is_ascii_digit())
            .unwrap_or(text.len()),
    )
}

fn split_number(text: &str) -> (&str, &str) {
    text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    )
}

/// An id as lists show it.
fn short_id(id: &str, truncate: bool) -> String {
    if truncate {
        id.chars().take(12).collect()
    } else {
        id.to_owned()
    }
}

/// `ready` → `Ready`.
fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(chars).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_numbers_are_sorted_by_value() {
        let mut names = ["n10", "n2", "n1", "m", "n2b"];
        names.sort_by(|a, b| natural_order(a, b));
        assert_eq!(names, ["m", "n1", "n2", "n2b", "n10"]);
    }
}
