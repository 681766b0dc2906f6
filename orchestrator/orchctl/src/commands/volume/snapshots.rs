//! `volume snapshots` and `volume prune-snapshots`.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{PruneVolumeSnapshots, VolumeSnapshots};

use crate::args::{VolumePruneSnapshots, VolumeSnapshotsArgs};
use crate::client::Client;
use crate::commands::{fail_with, warn};
use crate::{input, output, view};

/// The snapshots of one volume or of all, in the repository of the secret `from`, or else in all
/// that the cluster names.
pub(super) async fn fetch(
    client: &Client,
    name: Option<&str>,
    from: Option<&str>,
) -> Result<VolumeSnapshots> {
    let call = client.get_orch("/volume-snapshots");
    let call = call.query("name", name.unwrap_or_default());
    let call = call.query("repository", from.unwrap_or_default());
    Ok(call.json().await?)
}

pub(super) async fn list(client: &Client, args: &VolumeSnapshotsArgs) -> Result<()> {
    let found = fetch(client, args.name.as_deref(), args.from.as_deref()).await?;
    let rows = view::snapshot_rows(&found.snapshots, Timestamp::now());
    output::list(&view::SNAPSHOTS.render(&rows, args.format.as_deref(), args.quiet)?)?;
    let noted = (found.snapshots.iter()).filter(|snapshot| !snapshot.note.is_empty());
    let notes = noted.map(|snapshot| format!("{}: {}", snapshot.volume, snapshot.note));
    warn(&Vec::from_iter(notes));
    if found.errors.is_empty() {
        warn(&Vec::from_iter(found.doubts.into_values()));
    }
    if found.snapshots.is_empty() && found.errors.is_empty() && args.from.is_none() {
        output::diagnostic("To read a repository that no service names, use --from SECRET.");
    }
    fail_with(found.errors)
}

pub(super) async fn prune(client: &Client, args: &VolumePruneSnapshots) -> Result<()> {
    let request = || {
        client
            .post_orch("/volume-snapshots/prune")
            .query("name", args.name.as_deref().unwrap_or_default())
            .query("repository", args.from.as_deref().unwrap_or_default())
            .query("writer", args.writer.as_deref().unwrap_or_default())
    };
    let plan: VolumeSnapshots = request().query("dry-run", "true").json().await?;
    let doomed = plan.snapshots;
    if doomed.is_empty() {
        let reason = "No snapshot can be deleted. Those that a restore would take always stay.";
        return Ok(output::line(reason)?);
    }
    let rows = view::snapshot_rows(&doomed, Timestamp::now());
    output::list(&view::SNAPSHOTS.render(&rows, None, false)?)?;
    ensure!(
        args.yes || input::agreed("Delete these snapshots for good? [y/N] ")?,
        "nothing was deleted: answer with y, or pass --yes"
    );
    let mut confirmed = PruneVolumeSnapshots::default();
    for snapshot in doomed {
        let ids = confirmed.snapshots.entry(snapshot.repository).or_default();
        ids.insert(snapshot.id);
    }
    let deleted: VolumeSnapshots = request().body(&confirmed)?.json().await?;
    output::line(&format!("Deleted snapshots: {}", deleted.snapshots.len()))?;
    if deleted.errors.is_empty() && deleted.snapshots.len() < rows.len() {
        output::diagnostic("The others are now needed for a restore, or were already gone.");
    }
    fail_with(deleted.errors)
}
