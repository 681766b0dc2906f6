//! `compose backup ls`, and what `compose restore` shows before it asks.

use jiff::tz::TimeZone;
use orch_api_types::orch::{RestoredVolume, SavedDeployment, StackBackup};

use super::local_time;
use crate::format::{Column, Listing, Row};

/// The columns of `compose backup ls`.
pub const PROJECT_BACKUPS: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Name", "NAME"),
        Column::new("Time", "TIME"),
        Column::new("Volumes", "VOLUMES"),
        Column::new("Deployment", "DEPLOYMENT"),
        Column::new("Status", "STATUS"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Time}}\t{{.Volumes}}\t{{.Deployment}}\t{{.Status}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nname: {{.Name}}\n",
};

/// The columns of `compose restore`.
pub const RESTORED_VOLUMES: Listing = Listing {
    columns: &[
        Column::new("Volume", "VOLUME"),
        Column::new("Snapshot", "SNAPSHOT"),
        Column::new("Time", "TIME"),
        Column::new("Deployment", "DEPLOYMENT"),
    ],
    table: "{{.Volume}}\t{{.Snapshot}}\t{{.Time}}\t{{.Deployment}}",
    quiet: "{{.Volume}}",
    raw: "volume: {{.Volume}}\n",
};

fn deployment(saved: Option<&SavedDeployment>) -> String {
    match saved.map(|saved| (saved.number, &saved.commit)) {
        Some((number, Some(commit))) => format!("{number} ({commit})"),
        Some((number, None)) => number.to_string(),
        None => "-".to_owned(),
    }
}

/// A row of [`PROJECT_BACKUPS`].
pub fn project_backup_row(backup: &StackBackup, zone: &TimeZone) -> Row {
    let status = if backup.complete {
        "complete"
    } else {
        "incomplete"
    };
    let author = if !backup.kept_on.is_empty() {
        let upload = if backup.unsaved { ", not uploaded" } else { "" };
        format!(
            ", replaced data on {}{upload}",
            backup.kept_on.join(" and ")
        )
    } else if backup.replaced {
        ", replaced data".to_owned()
    } else if backup.volumes.is_empty() && !backup.complete {
        ", with no data in the repository".to_owned()
    } else if !backup.own {
        ", by another writer".to_owned()
    } else if backup.removed {
        ", of removed volumes".to_owned()
    } else {
        String::new()
    };
    vec![
        format!("{:.12}", backup.id),
        backup.name.clone().unwrap_or_default(),
        local_time(&backup.time, zone),
        backup.volumes.len().to_string(),
        deployment(backup.deployment.as_ref()),
        format!("{status}{author}"),
    ]
}

/// A row of [`RESTORED_VOLUMES`].
pub fn restored_volume_row(volume: &RestoredVolume, zone: &TimeZone) -> Row {
    let snapshot = volume.snapshot.as_ref().map(|id| format!("{id:.8}"));
    vec![
        volume.name.clone(),
        snapshot.unwrap_or_else(|| "(kept copy)".to_owned()),
        local_time(&volume.time, zone),
        deployment(volume.deployment.as_ref()),
    ]
}
