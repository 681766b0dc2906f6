//! `volume restore` and `volume recover`. Both say how old the data is before they replace any.

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Volume, Volumes};

use super::{act, get, operation};
use crate::args::VolumeRestore;
use crate::client::{Client, with_causes};
use crate::commands::fail_with;
use crate::{input, output, view};

fn confirm(question: &str, yes: bool) -> Result<()> {
    ensure!(
        yes || input::agreed(&format!("{question} [y/N] "))?,
        "nothing was restored: answer with y, or pass --yes"
    );
    Ok(())
}

fn node_of(volume: &Volume) -> Option<&str> {
    volume
        .copies
        .iter()
        .find(|copy| copy.current)
        .map(|copy| copy.node.as_str())
}

fn age(volume: &Volume) -> Option<String> {
    let backup = volume.last_backup.as_ref()?;
    let ago = view::ago(&backup.taken_at, Timestamp::now()).to_lowercase();
    Some(format!(
        "{}: the last backup is from {ago} ({:.19}Z)",
        volume.name, backup.taken_at
    ))
}

async fn find(client: &Client, name: &str) -> Result<Option<Volume>> {
    match get(client, name).query("live", "true").json().await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

pub(super) async fn restore(client: &Client, args: &VolumeRestore) -> Result<()> {
    let target = args.new_name.as_ref().unwrap_or(&args.name);
    if let Some(node) = find(client, target).await?.as_ref().and_then(node_of) {
        let saved = find(client, &args.name).await?;
        let is_last = args.snapshot.is_none() && args.from.is_none();
        if let Some(age) = saved.as_ref().and_then(age).filter(|_| is_last) {
            output::line(&age)?;
        }
        let question = format!(
            "Replace volume {target} on {node}? Its tasks restart, and its present data is kept as \
             an old copy. If it changes its node, the other volumes of its tasks are restored too."
        );
        confirm(&question, args.yes)?;
    }
    let given = [
        ("repository", &args.from),
        ("snapshot", &args.snapshot),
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

pub(super) async fn recover(client: &Client, node: &str, yes: bool) -> Result<()> {
    let mut lost = client.get_orch("/volumes").json::<Volumes>().await?.volumes;
    lost.retain(|volume| volume.policy != "prefer" && node_of(volume) == Some(node));
    ensure!(
        !lost.is_empty(),
        "no tracked volume is on a node named {node}"
    );
    if lost
        .iter()
        .any(|volume| !volume.problem.contains(&format!("its node {node} ")))
    {
        bail!("node {node} is up: drain it, or use \"orchctl volume restore\"");
    }
    let (saved, unsaved): (Vec<_>, Vec<_>) = lost.iter().partition(|of| of.last_backup.is_some());
    let mut failures = Vec::from_iter(unsaved.iter().map(|Volume { name, .. }| {
        format!(
            "{name} has no backup: start without its data with \"orchctl volume forget {name}\""
        )
    }));
    if !saved.is_empty() {
        saved
            .iter()
            .filter_map(|of| age(of))
            .try_for_each(|age| output::line(&age))?;
        unsaved
            .iter()
            .try_for_each(|of| output::line(&format!("{}: no backup", of.name)))?;
        let question = format!(
            "Restore these backups on other nodes? Later writes stay on {node}. Make sure that it \
             is off, or its tasks run twice."
        );
        confirm(&question, yes)?;
    }
    let mut begun = Vec::new();
    for Volume { name, .. } in saved {
        // One restore takes all volumes of a group.
        let now: Volume = get(client, name).json().await?;
        if now.operation.is_none() && node_of(&now) == Some(node) {
            match operation::begin(act(client, name, "restore")).await {
                Ok(id) => begun.push((name, id)),
                Err(error) => failures.push(with_causes(error.as_ref())),
            }
        }
    }
    for (name, id) in begun {
        let followed = operation::follow(client, name, &id, false).await;
        failures.extend(followed.err().map(|error| with_causes(error.as_ref())));
    }
    fail_with(failures)
}
