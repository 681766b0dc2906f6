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
        Column::new("VerifiedAt", "VERIFIED AT"),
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
        Column::new("Writer", "WRITER"),
        Column::new("Purpose", "PURPOSE"),
        Column::new("Companions", "SAVED WITH"),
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
            status(volume, now),
            size.map(|bytes| bytes.to_string()).unwrap_or_default(),
            volume
                .last_backup
                .iter()
                .map(|last| last.taken_at.as_str())
                .collect(),
            verified_at(volume).unwrap_or_default().to_owned(),
        ]
    };
    volumes.iter().map(row).collect()
}

fn verified_at(volume: &Volume) -> Option<&str> {
    Some(
        &volume
            .verification
            .as_ref()?
            .last_success
            .as_ref()?
            .verified_at,
    )
}

/// The most urgent fact.
fn status(volume: &Volume, now: Timestamp) -> String {
    let running = volume.operation.iter().map(|operation| {
        let queued = volume.queued_operations.iter();
        let queued = queued.map(|request| format!(", then a {}", request.kind));
        format!("{}{}", operation.status, String::from_iter(queued))
    });
    let verification = volume.verification.clone().unwrap_or_default();
    let facts = [
        ("", &running.collect()),
        ("", &volume.problem),
        ("", &volume.passed_over),
        ("its last backup has failed: ", &volume.backup_error),
        (
            "verifying: ",
            &verification.running.unwrap_or_default().progress,
        ),
        ("its backup cannot be read back: ", &verification.error),
        ("its old snapshots remain: ", &volume.retention_error),
        ("", &volume.backup_warning),
        (
            "verified ",
            &verified_at(volume)
                .map(|time| ago(time, now).to_lowercase())
                .unwrap_or_default(),
        ),
    ];
    let fact = facts
        .into_iter()
        .find(|(_, text): &(_, &String)| !text.is_empty());
    let text = fact.map(|(prefix, text)| format!("{prefix}{text}"));
    orch_api_types::text::printable(&text.unwrap_or_default())
}

/// One row for each snapshot.
pub fn snapshot_rows(snapshots: &[VolumeSnapshot], now: Timestamp) -> Vec<Row> {
    let row = |snapshot: &VolumeSnapshot| {
        let writer = format!("{:.12}", snapshot.writer);
        let author = match snapshot.relation.as_str() {
            "inherited" => Some(format!("inherited from {writer}")),
            "descendant" | "sibling" => Some(format!("by restored copy {writer}")),
            _ => None,
        };
        let follows_other_data = snapshots.iter().any(|other| {
            other.volume == snapshot.volume
                && other.timeline != snapshot.timeline
                && other.time < snapshot.time
        });
        let companions = Vec::from_iter(snapshot.companions.keys().map(String::as_str));
        let facts = [
            snapshot.default.then_some("default"),
            (!snapshot.complete).then_some("incomplete"),
            (snapshot.purpose == "replaced").then_some("replaced data"),
            (snapshot.started_empty && follows_other_data).then_some("started empty"),
            author.as_deref(),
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
            writer,
            snapshot.purpose.clone(),
            orch_api_types::text::printable(&companions.join(", ")),
        ]
    };
    snapshots.iter().map(row).collect()
}
