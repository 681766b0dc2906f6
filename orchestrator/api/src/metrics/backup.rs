//! The leader's metrics of the cluster's own backups. They have no series without a schedule.

use orch_core::base::time::Timestamp;
use orch_core::cluster::cluster_backup;
use orch_core::store::State;

use super::sheet::{Labels, Sheet};

pub fn describe(state: &State, sheet: &mut Sheet) {
    let last = cluster_backup::record(state).and_then(|record| record.last.as_ref());
    let seconds = |time: Timestamp| time.since(Timestamp::default()).as_secs();
    let mut gauge = |name, help, value: Option<u64>| {
        sheet.gauge(name, help, value.map(|value| (Labels::new(), value)));
    };
    gauge(
        "orchd_swarm_last_backup_timestamp_seconds",
        "When the last successful backup of the swarm began.",
        last.map(|saved| seconds(saved.taken_at)),
    );
    gauge(
        "orchd_swarm_backup_deadline_timestamp_seconds",
        "When the last successful backup is too old for the swarm's schedule.",
        cluster_backup::deadline(state).map(seconds),
    );
    gauge(
        "orchd_swarm_backup_missing_artifacts",
        "The images and archives of files that the last backup of the swarm lacks.",
        last.map(|saved| saved.missing.len() as u64),
    );
}
