//! `volume restore`. It says how old the backup is before it replaces any data.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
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
    let which = if snapshot.default { "last" } else { "chosen" };
    let age = format!("{volume}: the {which} backup is from {ago} ({time:.19}Z)");
    match snapshot.note.as_str() {
        "" => age,
        note => format!("{age}\n{volume}: {note}"),
    }
}

/// The value of the parameter `with`.
pub(super) fn encode_companions(companions: &BTreeMap<String, String>) -> String {
    Vec::from_iter(companions.iter().map(|(name, id)| format!("{name}={id}"))).join(",")
}

/// `None` if that cannot be told here. The node that restores it then chooses, or says why not.
async fn choose(client: &Client, args: &VolumeRestore) -> Result<Option<VolumeSnapshot>> {
    let name = &args.name;
    // Only the listing says which volumes must come along.
    let listed = match snapshots::fetch(client, Some(name), args.from.as_deref()).await {
        Err(_) if args.new_name.is_some() => return Ok(None),
        listed => listed?,
    };
    let mut matching = listed.snapshots.clone();
    match (&args.snapshot, listed.doubts.get(name)) {
        (Some(id), _) => matching.retain(|own| own.id.starts_with(&id.to_ascii_lowercase())),
        (None, Some(doubt)) => bail!("cannot restore {name}: {doubt}"),
        (None, None) => matching.retain(|own| own.default && listed.errors.is_empty()),
    }
    match (&matching[..], listed.errors.first(), &args.snapshot) {
        ([only], ..) => Ok(Some(only.clone())),
        (_, Some(error), _) if args.new_name.is_none() => bail!("cannot restore {name}: {error}"),
        ([], None, _) if listed.snapshots.is_empty() && args.from.is_some() => {
            bail!("the repository has no snapshot of volume {name}")
        }
        ([], None, Some(id)) if !listed.snapshots.is_empty() => bail!(
            "the repository has no snapshot {id} of volume {name}: see \"orchctl volume snapshots \
             {name}\""
        ),
        _ => Ok(None),
    }
}

/// The snapshots of the volumes that were saved with the chosen one.
fn companions(name: &str, chosen: &VolumeSnapshot) -> Result<BTreeMap<String, String>> {
    if let Some((other, _)) = chosen.companions.iter().find(|(_, id)| id.is_empty()) {
        bail!(
            "{name} was saved together with {other}, whose snapshot is missing: choose another \
             backup with --snapshot, or fetch it alone with --as"
        );
    }
    Ok(chosen.companions.clone())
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
    let chosen = choose(client, args).await?;
    let companions = match &chosen {
        Some(chosen) if args.new_name.is_none() => companions(&args.name, chosen)?,
        Some(_) | None => BTreeMap::new(),
    };
    let mut replaced = Vec::new();
    for name in [target].into_iter().chain(companions.keys()) {
        let volume = find(client, name).await?;
        replaced.extend(
            volume
                .as_ref()
                .and_then(node_of)
                .map(|node| format!("{name} on {node}")),
        );
    }
    // It is named in the request, so that a backup that ends meanwhile does not take its place.
    if let Some(chosen) = chosen {
        if !replaced.is_empty() && args.snapshot.is_none() {
            output::line(&describe_snapshot(&chosen))?;
        }
        (repository, snapshot) = (Some(chosen.repository), Some(chosen.id));
    }
    if !replaced.is_empty() {
        let question = format!(
            "Replace volume {}? Its tasks restart, and its present data is kept as an old copy.",
            replaced.join(" and volume ")
        );
        confirm(&question, args.yes)?;
    }
    let given = [
        ("repository", &repository),
        ("snapshot", &snapshot),
        ("node", &args.to),
        ("as", &args.new_name),
        ("with", &Some(encode_companions(&companions))),
    ];
    let call = given
        .into_iter()
        .fold(act(client, &args.name, "restore"), |call, (key, value)| {
            call.query(key, value.as_deref().unwrap_or_default())
        });
    operation::run(client, target, call, &args.wait).await
}
