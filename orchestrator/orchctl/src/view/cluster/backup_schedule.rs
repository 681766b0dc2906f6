//! The output of `swarm backup-schedule` and `swarm restore --from`.

use std::path::Path;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use orch_api_types::orch::{
    BackupSchedule, ListedSwarmSnapshot, SwarmSnapshot, SwarmSnapshotOwner,
};
use orch_api_types::text::printable;

use crate::format::{Column, Listing, Row};
use crate::view::schedule::local_time;
use crate::view::volume::ago;

/// The last line of `swarm restore --from`.
pub const AFTER_RESTORE: &str =
    "When the nodes have joined, bring back the volumes:\n\n    orchctl volume recover --all\n";
/// For a restored swarm with autolock.
pub const STILL_LOCKED: &str = "This swarm has autolock: after a restart, this manager needs the \
     key that \"orchctl swarm unlock-key\" shows.\n";

/// The columns of `swarm backup-schedule snapshots`.
pub const SWARM_SNAPSHOTS: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Time", "TIME"),
        Column::new("Writer", "WRITER"),
        Column::new("Manager", "MANAGER"),
        Column::new("Purpose", "PURPOSE"),
        Column::new("Status", "STATUS"),
    ],
    table: "{{.ID}}\t{{.Time}}\t{{.Writer}}\t{{.Manager}}\t{{.Purpose}}\t{{.Status}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nwriter: {{.Writer}}\n",
};

/// One row for each snapshot.
pub fn swarm_snapshot_rows(snapshots: &[ListedSwarmSnapshot]) -> Vec<Row> {
    let row = |snapshot: &ListedSwarmSnapshot| {
        let owner = match snapshot.owner {
            SwarmSnapshotOwner::Own => "own",
            SwarmSnapshotOwner::Inherited => "inherited",
            SwarmSnapshotOwner::OtherCopy => "other copy",
            SwarmSnapshotOwner::OtherSwarm => "other swarm",
        };
        let flaw = if snapshot.complete {
            ""
        } else {
            ", incomplete"
        };
        vec![
            format!("{:.8}", snapshot.id),
            format!("{:.19}Z", snapshot.taken_at),
            format!("{:.12}", snapshot.writer),
            printable(&snapshot.manager),
            snapshot.purpose.clone(),
            format!("{owner}{flaw}"),
        ]
    };
    snapshots.iter().map(row).collect()
}

/// A snapshot's ID as restic shows it.
pub fn short_snapshot(snapshot: &SwarmSnapshot) -> &str {
    snapshot.id.get(..8).unwrap_or(&snapshot.id)
}

/// A snapshot's ID, time and age.
pub fn swarm_snapshot(snapshot: &SwarmSnapshot, now: Timestamp) -> String {
    let time = local_time(&snapshot.taken_at, &TimeZone::system());
    let age = ago(&snapshot.taken_at, now).to_lowercase();
    format!("{} of {time} ({age})", short_snapshot(snapshot))
}

/// The warning about a snapshot that lacks images or files.
pub fn missing_artifacts(snapshot: &SwarmSnapshot) -> Option<String> {
    (!snapshot.missing.is_empty()).then(|| {
        format!(
            "Warning: the snapshot lacks {}. Bring back a node that has them, or push them again.",
            snapshot.missing.join(", ")
        )
    })
}

/// The advice after `swarm backup-schedule set`.
pub fn keep_repository_file(file: &Path) -> String {
    let file = file.display();
    format!(
        "Keep {file} in a safe place outside the swarm: it gives root on every node. If all \
         managers are lost, run the following command on an empty node:\n\n    orchctl swarm \
         restore --from {file}\n"
    )
}

/// The output of `swarm backup-schedule show`.
pub fn backup_schedule(schedule: &BackupSchedule, now: Timestamp) -> String {
    let running = schedule.running_since.as_ref();
    let running = running.map(|since| format!("began {}", ago(since, now).to_lowercase()));
    let Some(last) = &schedule.last else {
        return match running {
            Some(running) => format!("The first backup {running}.\n"),
            None => "This swarm has no backup schedule.\n".to_owned(),
        };
    };
    let rules = schedule.keep.iter();
    let rules = Vec::from_iter(rules.map(|(period, count)| format!("{period}={count}")));
    let or = |text: String, otherwise: &str| match text.is_empty() {
        true => otherwise.to_owned(),
        false => text,
    };
    let next = schedule.next_at.as_deref().unwrap_or_default();
    let lines = [
        ("Status:", or(schedule.problem.clone(), "ok")),
        ("Schedule:", schedule.schedule.clone()),
        ("Keep:", or(rules.join(","), "all snapshots")),
        ("Last backup:", swarm_snapshot(last, now)),
        ("Missing:", last.missing.join(", ")),
        ("In progress:", running.unwrap_or_default()),
        ("Next backup:", local_time(next, &TimeZone::system())),
        ("Error:", schedule.error.clone()),
        ("Retention:", schedule.retention_error.clone()),
    ];
    let shown = lines.iter().filter(|(_, value)| !value.is_empty());
    shown
        .map(|(name, value)| format!("{name:<13}{value}\n"))
        .collect()
}
