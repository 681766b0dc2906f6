//! `image ls`.

use jiff::Timestamp;
use orch_api_types::orch::{Artifact, ArtifactCopy, CopyState};

use super::seconds_since;
use crate::format::{Column, Listing, Row, decimal_size, human_duration};

/// The columns of `image ls`.
pub const IMAGES: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("ID", "IMAGE ID"),
        Column::new("Platform", "PLATFORM"),
        Column::new("Pushed", "PUSHED"),
        Column::new("Size", "SIZE"),
        Column::new("Copies", "COPIES"),
        Column::new("Loaded", "LOADED ON"),
        Column::new("SizeBytes", "BYTES"),
        Column::new("PushedAt", "PUSHED AT"),
    ],
    table: "{{.Name}}\t{{.ID}}\t{{.Platform}}\t{{.Pushed}}\t{{.Size}}\t{{.Copies}}\t{{.Loaded}}",
    quiet: "{{.ID}}",
    raw: "name: {{.Name}}\nimage_id: {{.ID}}\n",
};

/// One row for each name. With `all`, also one for each artifact without a name.
pub fn image_rows(artifacts: &[Artifact], all: bool, now: Timestamp) -> Vec<Row> {
    let mut rows = Vec::new();
    for artifact in artifacts {
        let unnamed = if artifact.platform.is_empty() {
            "<files>"
        } else {
            "<none>"
        };
        let unnamed = (all && artifact.names.is_empty()).then_some(unnamed);
        rows.extend(
            artifact
                .names
                .iter()
                .map(String::as_str)
                .chain(unnamed)
                .map(|name| {
                    vec![
                        name.to_owned(),
                        artifact.id.short(),
                        artifact.platform.clone(),
                        format!(
                            "{} ago",
                            human_duration(seconds_since(&artifact.created_at, now))
                        ),
                        decimal_size(artifact.size),
                        Vec::from_iter(artifact.copies.iter().map(copy)).join(", "),
                        artifact.loaded.join(", "),
                        artifact.size.to_string(),
                        artifact.created_at.clone(),
                    ]
                }),
        );
    }
    rows.sort();
    rows
}

fn copy(ArtifactCopy { node, state, .. }: &ArtifactCopy) -> String {
    match state {
        CopyState::Stored => node.clone(),
        CopyState::Pending => format!("{node} (pending)"),
        CopyState::Failed => format!("{node} (failed)"),
        CopyState::Down => format!("{node} (down)"),
    }
}
