//! `volume ls`.

use jiff::Timestamp;
use orch_api_types::orch::Volume;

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
    ],
    table: "{{.Name}}\t{{.Node}}\t{{.Size}}\t{{.Policy}}\t{{.Services}}\t{{.Copies}}\t\
            {{.Backup}}\t{{.Status}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\nnode: {{.Node}}\n",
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
        vec![
            volume.name.clone(),
            nodes(true),
            size.filter(|_| copies(true).next().is_some())
                .map(decimal_size)
                .unwrap_or_default(),
            volume.policy.clone(),
            volume.services.join(", "),
            nodes(false),
            volume
                .last_backup
                .iter()
                .map(|last| ago(&last.taken_at, now))
                .collect(),
            status(volume),
        ]
    };
    volumes.iter().map(row).collect()
}

fn status(volume: &Volume) -> String {
    let text = match (&volume.operation, &volume.problem, &volume.backup_error) {
        (Some(operation), ..) => operation.status.clone(),
        (None, problem, error) if problem.is_empty() && !error.is_empty() => {
            format!("its last backup has failed: {error}")
        }
        (None, problem, _) => problem.clone(),
    };
    orch_api_types::text::printable(&text)
}
