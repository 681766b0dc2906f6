//! `volume restore`. It says how old the backup is before it replaces any data.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Volume, VolumeSnapshot};

use super::{act, get, operation, snapshots};
use crate::args::VolumeRestore;
use crate::client::Client;
use crate::{input, output, view};

pub(super) fn confirm(question: &str, yes: bool) -> Result<()> {
    ensure!(
        yes || input::agreed(&format!("{question} [y/N] "))?,
        "nothing was restored: answer with y, or pass --yes"
    );
    Ok(())
}

pub(super) fn node_of(volume: &Volume) -> Option<&str> {
    volume
        .copies
        .iter()
        .find(|copy| copy.current)
        .map(|copy| copy.node.as_str())
}

/// The age of the snapshot that a restore takes, and any doubt about it.
pub(super) fn describe_snapshot(snapshot: &VolumeSnapshot) -> String {
    let VolumeSnapshot { volume, time, .. } = snapshot;
    let ago = view::ago(time, Timestamp::now()).to_lowercase();
    let age = format!("{volume}: the last backup is from {ago} ({time:.19}Z)");
    match snapshot.note.as_str() {
        "" => age,
        note => format!("{age}\n{volume}: {note}"),
    }
}

/// `None` if that cannot be told here. The node that restores it then chooses, or says why not.
async fn default_snapshot(client: &Client, args: &VolumeRestore) -> Option<VolumeSnapshot> {
    let listed = snapshots::fetch(client, Some(&args.name), args.from.as_deref());
    let listed = listed.await.ok().filter(|listed| listed.errors.is_empty());
    let mut snapshots = listed?.snapshots.into_iter();
    snapshots.find(|snapshot| snapshot.default)
}

async fn find(client: &Client, name: &str) -> Result<Option<Volume>> {
    match get(client, name).query("live", "true").json().await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

pub(super) async fn restore(client: &Client, args: &VolumeRestore) -> Result<()> {
    let target = args.new_name.as_ref().unwrap_or(&args.name);
    let (mut repository, mut snapshot) = (args.from.clone(), args.snapshot.clone());
    if let Some(node) = find(client, target).await?.as_ref().and_then(node_of) {
        // It is named in the request, so that a backup that ends meanwhile does not take its place.
        if snapshot.is_none()
            && let Some(chosen) = default_snapshot(client, args).await
        {
            output::line(&describe_snapshot(&chosen))?;
            (repository, snapshot) = (Some(chosen.repository), Some(chosen.id));
        }
        let question = format!(
            "Replace volume {target} on {node}? Its tasks restart, and its present data is kept as \
             an old copy. If it changes its node, the other volumes of its tasks are restored too."
        );
        confirm(&question, args.yes)?;
    }
    let given = [
        ("repository", &repository),
        ("snapshot", &snapshot),
        ("node", &args.to),
        ("as", &args.new_name),
    ];
    let call = given
        .into_iter()
        .fold(act(client, &args.name, "restore"), |call, (key, value)| {
            call.query(key, value.as_deref().unwrap_or_default())
        });
    operation::run(client, target, call, &args.wait).await
}
