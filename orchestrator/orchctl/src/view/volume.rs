//! `volume ls` and `volume snapshots`.

use jiff::Timestamp;
use orch_api_types::orch::{Volume, VolumeSnapshot};

use super::seconds_since;
use crate::format::{Column, Listing, Row, decimal_size, human_duration};

/// The columns of `volume ls`.
pub const VOLUMES: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("Node", "NODE"),
        Column::new("Size", "SIZE"),
        Column::new("Policy", "POLICY"),
        Column::new("Services", "SERVICES"),
        Column::new("Copies", "OTHER COPIES"),
        Column::new("Backup", "LAST BACKUP"),
        Column::new("Status", "STATUS"),
        Column::new("SizeBytes", "BYTES"),
        Column::new("BackupAt", "BACKUP AT"),
    ],
    table: "{{.Name}}\t{{.Node}}\t{{.Size}}\t{{.Policy}}\t{{.Services}}\t{{.Copies}}\t\
            {{.Backup}}\t{{.Status}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\nnode: {{.Node}}\n",
};

/// The columns of `volume snapshots`.
pub const SNAPSHOTS: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Volume", "VOLUME"),
        Column::new("Time", "TIME"),
        Column::new("Age", "AGE"),
        Column::new("Size", "SIZE"),
        Column::new("Cluster", "CLUSTER"),
        Column::new("Timeline", "TIMELINE"),
        Column::new("Repository", "REPOSITORY"),
        Column::new("Status", "STATUS"),
        Column::new("SizeBytes", "BYTES"),
    ],
    table: "{{.ID}}\t{{.Volume}}\t{{.Time}}\t{{.Size}}\t{{.Cluster}}\t{{.Timeline}}\t\
            {{.Repository}}\t{{.Status}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nvolume: {{.Volume}}\n",
};

/// `5 minutes ago`, for a time in RFC 3339.
pub fn ago(time: &str, now: Timestamp) -> String {
    format!("{} ago", human_duration(seconds_since(time, now)))
}

/// One row for each name.
pub fn volume_rows(volumes: &[Volume], now: Timestamp) -> Vec<Row> {
    let row = |volume: &Volume| {
        let copies = |current| volume.copies.iter().filter(move |of| of.current == current);
        let nodes = |current| Vec::from_iter(copies(current).map(|of| of.node.as_str())).join(", ");
        let size: Option<u64> = copies(true).map(|copy| copy.size).sum();
        let size = size.filter(|_| copies(true).next().is_some());
        vec![
            volume.name.clone(),
            nodes(true),
            size.map(decimal_size).unwrap_or_default(),
            volume.policy.clone(),
            volume.services.join(", "),
            nodes(false),
            volume
                .last_backup
                .iter()
                .map(|last| ago(&last.taken_at, now))
                .collect(),
            status(volume),
            size.map(|bytes| bytes.to_string()).unwrap_or_default(),
            volume
                .last_backup
                .iter()
                .map(|last| last.taken_at.as_str())
                .collect(),
        ]
    };
    volumes.iter().map(row).collect()
}

fn status(volume: &Volume) -> String {
    let text = match (&volume.operation, &volume.problem, &volume.backup_error) {
        (Some(operation), ..) => {
            let queued = volume.queued_operations.iter();
            let queued = queued.map(|request| format!(", then a {}", request.kind));
            [operation.status.clone()]
                .into_iter()
                .chain(queued)
                .collect()
        }
        (None, problem, error) if problem.is_empty() && !error.is_empty() => {
            format!("its last backup has failed: {error}")
        }
        (None, problem, _) if problem.is_empty() && !volume.retention_error.is_empty() => {
            format!("its old snapshots remain: {}", volume.retention_error)
        }
        (None, problem, _) if problem.is_empty() => volume.backup_warning.clone(),
        (None, problem, _) => problem.clone(),
    };
    orch_api_types::text::printable(&text)
}

/// One row for each snapshot.
pub fn snapshot_rows(snapshots: &[VolumeSnapshot], now: Timestamp) -> Vec<Row> {
    let row = |snapshot: &VolumeSnapshot| {
        let facts = [
            snapshot.default.then_some("default"),
            (!snapshot.complete).then_some("incomplete"),
            snapshot.started_empty.then_some("started empty"),
        ];
        vec![
            format!("{:.8}", snapshot.id),
            orch_api_types::text::printable(&snapshot.volume),
            format!("{:.19}Z", snapshot.time),
            ago(&snapshot.time, now),
            snapshot.size.map(decimal_size).unwrap_or_default(),
            format!("{:.12}", snapshot.cluster),
            format!("{:.12}", snapshot.timeline),
            snapshot.repository.clone(),
            Vec::from_iter(facts.into_iter().flatten()).join(", "),
            snapshot
                .size
                .map(|bytes| bytes.to_string())
                .unwrap_or_default(),
        ]
    };
    snapshots.iter().map(row).collect()
}
