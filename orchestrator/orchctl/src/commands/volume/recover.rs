//! `volume recover`: brings lost volumes back from their best sources, after saying how old those
//! are.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{LostVolume, Volume, VolumeRecovery, Volumes};
use orch_api_types::text::printable;
use orch_project::readiness::Baseline;
use tokio::time::{Instant, sleep};

use super::restore::{confirm, describe_snapshot, encode_companions, node_of};
use super::{act, get, operation, restarts};
use crate::args::VolumeRecover;
use crate::client::{Client, with_causes};
use crate::commands::{fail_with, warn};
use crate::{output, view};

/// How long a restored cluster may take to hear from its nodes, or to count them as down.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
/// More removed volumes than this share one line.
const NAMED_REMOVALS: usize = 3;

/// Recovers the volumes of a node, or all that are lost.
pub(super) async fn run(client: &Client, args: &VolumeRecover) -> Result<()> {
    let (node, mut plan) = (args.node.as_deref(), fetch_plan(client, args).await?);
    let mut failures = report_skipped(&plan, args)?;
    let is_possible = |volume: &&LostVolume| obstacle(volume).is_none();
    let possible = plan
        .volumes
        .iter()
        .filter(is_possible)
        .map(|volume| volume.name.clone());
    let possible = BTreeSet::from_iter(possible);
    for volume in &mut plan.volumes {
        volume.companions.retain(|name, _| possible.contains(name));
    }
    let all = client.get_orch("/volumes").json::<Volumes>().await?.volumes;
    let is_meant = |volume: &&Volume| node.is_none() || node_of(volume) == node;
    // An earlier run may have been interrupted.
    let restoring = all.iter().filter(is_meant).filter_map(|volume| {
        let operation = volume.operation.as_ref()?;
        let is_planned = plan.volumes.iter().any(|lost| lost.name == volume.name);
        (operation.kind == "restore" && !is_planned).then(|| (&volume.name, operation.id.clone()))
    });
    let begun = Vec::from_iter(restoring);
    if plan.volumes.is_empty() && begun.is_empty() {
        fail_with(failures)?;
        return explain_nothing_lost(node, &all, &plan);
    }
    for volume in &plan.volumes {
        output::line(&describe(volume))?;
    }
    let is_restoring = |volume: &String| begun.iter().any(|(name, _)| volume == *name);
    let undecided = plan
        .undecided
        .iter()
        .filter(|(name, _)| !is_restoring(name));
    failures.extend(undecided.map(|(_, reason)| reason.clone()));
    failures.extend(plan.volumes.iter().filter_map(obstacle));
    let mut recoverable = Vec::from_iter(plan.volumes.iter().filter(is_possible));
    // A restore goes to the node where the other volumes of its tasks are by then. No task
    // waits for a volume without a record, so those go before the ones that let it start.
    recoverable.sort_by_key(|volume| (volume.copy.is_none(), !volume.unrecorded));
    if !recoverable.is_empty() {
        confirm(&question(node), args.yes)?;
    }
    let names = recoverable.iter().map(|volume| &volume.name);
    let names = Vec::from_iter(names.chain(begun.iter().map(|(name, _)| *name)).cloned());
    let ended_before = restarts::ended_users(client, &names).await?;
    let Some(recovered) = recover(client, recoverable, begun, &mut failures).await? else {
        return fail_with(failures);
    };
    failures.extend(await_services(client, &all, &recovered, &plan, &ended_before).await);
    if failures.is_empty() && !plan.replaced_nodes.is_empty() {
        let ids = plan.replaced_nodes.join(" ");
        output::diagnostic(&format!(
            "New nodes have the names of lost ones. To remove the lost ones: orchctl node rm {ids}"
        ));
    }
    fail_with(failures)
}

/// Says which backups are left alone. Returns the reasons for which data may still be missing.
fn report_skipped(plan: &VolumeRecovery, args: &VolumeRecover) -> Result<Vec<String>> {
    warn(&plan.errors);
    let mut failures = Vec::new();
    let removed = plan.skipped.iter().filter(|it| it.removed).count();
    let has_many_removed = removed > NAMED_REMOVALS;
    if has_many_removed {
        output::line(&format!(
            "{removed} volumes are not restored, because they were removed: \"orchctl volume \
             snapshots\" lists their backups"
        ))?;
    }
    for skipped in plan
        .skipped
        .iter()
        .filter(|it| !(it.removed && has_many_removed))
    {
        let line = printable(&format!(
            "{} is not restored: {}",
            skipped.name, skipped.reason
        ));
        match skipped.needed {
            true => failures.push(line),
            false => output::line(&line)?,
        }
    }
    if args.all && (plan.restored || args.from.is_some()) && !plan.errors.is_empty() {
        failures.push("a repository that cannot be read may have more volumes".to_owned());
    }
    if args.all && plan.restored && plan.repositories.is_empty() {
        output::diagnostic(
            "The restored state names no repository. If volumes were backed up since it was \
             saved, create their secret and add --from SECRET.",
        );
    }
    Ok(failures)
}

/// Recovers the `waiting` volumes, and awaits the restores that have `begun`, given as volume and
/// ID. Returns the volumes that are back; `None` if the user has stopped waiting.
async fn recover<'a>(
    client: &Client,
    mut waiting: Vec<&'a LostVolume>,
    mut begun: Vec<(&'a String, String)>,
    failures: &mut Vec<String>,
) -> Result<Option<Vec<&'a String>>> {
    let (mut recovered, mut reported) = (Vec::new(), BTreeSet::new());
    while !waiting.is_empty() || !begun.is_empty() {
        for volume in std::mem::take(&mut waiting) {
            match begin(client, volume).await {
                Ok(Some(id)) => begun.push((&volume.name, id)),
                Ok(None) => recovered.push(&volume.name),
                // Volumes that share a node have one restore at a time, so its turn may come.
                Err(_) if !begun.is_empty() => waiting.push(volume),
                Err(error) => failures.push(with_causes(error.as_ref())),
            }
        }
        for (name, id) in std::mem::take(&mut begun) {
            match operation::await_outcome(client, name, &id, false).await {
                Ok(None) => {
                    failures.extend(waiting.iter().map(|volume| {
                        format!(
                            "the recovery of {} has not begun: recover again",
                            volume.name
                        )
                    }));
                    return Ok(None);
                }
                Ok(Some(ended)) => {
                    recovered.push(name);
                    let result = match reported.insert(id) {
                        true => ended.message,
                        false => format!("restored on {}", ended.node),
                    };
                    output::report(&format!("{name}: {result}\n"))?;
                }
                Err(error) => failures.push(with_causes(error.as_ref())),
            }
        }
    }
    Ok(Some(recovered))
}

async fn fetch_plan(client: &Client, args: &VolumeRecover) -> Result<VolumeRecovery> {
    let (began, mut is_announced) = (Instant::now(), false);
    loop {
        let call = client
            .get_orch("/volume-recovery")
            .query("node", args.node.as_deref().unwrap_or_default())
            .query("repository", args.from.as_deref().unwrap_or_default())
            .query("writer", args.writer.as_deref().unwrap_or_default());
        let plan: VolumeRecovery = call.json().await?;
        let nodes = plan.awaited_nodes.join(", ");
        if nodes.is_empty() {
            return Ok(plan);
        }
        ensure!(
            began.elapsed() < REPORT_TIMEOUT,
            "these nodes are up, but have not reported their volumes: {nodes}. Check their engines"
        );
        if !std::mem::replace(&mut is_announced, true) {
            output::diagnostic(&format!(
                "Waiting for {nodes} to report or to count as down."
            ));
        }
        sleep(POLL).await;
    }
}

fn explain_nothing_lost(node: Option<&str>, all: &[Volume], plan: &VolumeRecovery) -> Result<()> {
    fail_with(plan.undecided.values().cloned().collect())?;
    let Some(node) = node else {
        return Ok(output::line("No volume is lost.")?);
    };
    let mut tracked = all.iter().filter(|volume| volume.policy != "prefer");
    match tracked.any(|volume| node_of(volume) == Some(node)) {
        true => bail!("node {node} is up: drain it, or use \"orchctl volume restore\""),
        false => bail!("no tracked volume is on a node named {node}"),
    }
}

fn describe(volume: &LostVolume) -> String {
    let name = &volume.name;
    match (&volume.copy, &volume.snapshot) {
        _ if volume.repository_unread => format!("{name}: its repository cannot be read"),
        _ if !volume.doubt.is_empty() => format!("{name}: you have to choose its backup"),
        (_, Some(snapshot)) if volume.unrecorded => format!(
            "{}\n{name}: it is newer than the cluster's backup, so deploy its service again if \
             that is missing",
            describe_snapshot(snapshot)
        ),
        (Some(copy), _) => {
            let age = copy
                .as_of
                .as_ref()
                .map_or("of unknown age".to_owned(), |time| {
                    let ago = view::ago(time, Timestamp::now()).to_lowercase();
                    format!("from {ago} ({time:.19}Z)")
                });
            format!("{name}: the copy on {} is {age}", copy.node)
        }
        (None, Some(snapshot)) => describe_snapshot(snapshot),
        (None, None) => format!("{name}: no backup"),
    }
}

/// Why a volume is not recovered, with the way out.
fn obstacle(volume: &LostVolume) -> Option<String> {
    let name = &volume.name;
    let copy = volume.copy.as_ref().map(|copy| {
        let node = &copy.node;
        format!(", or use its copy with \"orchctl volume adopt {name} --node {node}\"")
    });
    let copy = copy.unwrap_or_default();
    if volume.repository_unread {
        return Some(format!(
            "{name} may have a backup: repair its repository{copy}"
        ));
    }
    if !volume.doubt.is_empty() {
        return Some(format!("{}{copy}", volume.doubt));
    }
    if !volume.blocked_by.is_empty() {
        return Some(format!(
            "{name} must be on one node with {}: decide about that first, and recover again{copy}",
            volume.blocked_by
        ));
    }
    (volume.copy.is_none() && volume.snapshot.is_none()).then(|| {
        format!(
            "{name} has no backup: bring its node back, or start without its data with \"orchctl \
             volume forget {name}\""
        )
    })
}

fn question(node: Option<&str>) -> String {
    match node {
        Some(node) => format!(
            "Restore these backups on other nodes? Later writes stay on {node}. Make sure that it \
             is off, or its tasks run twice."
        ),
        None => "Recover these volumes? Later writes stay on the lost nodes. Make sure that those \
                 are off, or their tasks run twice."
            .to_owned(),
    }
}

/// Returns the restore that brings the volume back; `None` if a copy has done that.
async fn begin(client: &Client, volume: &LostVolume) -> Result<Option<String>> {
    let name = &volume.name;
    if let Some(copy) = &volume.copy {
        let call = act(client, name, "adopt").query("node", &copy.node_id);
        call.query("copy", &copy.id).done().await?;
        output::report(&format!(
            "{name}: continues with the copy on {}\n",
            copy.node
        ))?;
        return Ok(None);
    }
    // One restore takes all volumes of a group. It may even have ended already.
    let now: Volume = match get(client, name).json().await {
        Err(error) if error.is_not_found() => Volume::default(),
        found => found?,
    };
    let running = now.operation.as_ref().filter(|own| own.kind == "restore");
    let ended = now
        .last_operation
        .as_ref()
        .filter(|own| own.kind == "restore");
    let mut ids = running
        .map(|own| &own.id)
        .into_iter()
        .chain(ended.map(|own| &own.id));
    if let Some(id) = ids.find(|id| !volume.known_operations.contains(id)) {
        return Ok(Some(id.clone()));
    }
    let mut call = act(client, name, "restore");
    if let Some(snapshot) = &volume.snapshot {
        call = call.query("repository", &snapshot.repository);
        call = call.query("snapshot", &snapshot.id);
        call = call.query("with", &encode_companions(&volume.companions));
    }
    operation::begin(call).await.map(Some)
}

/// Waits for the services whose lost volumes are all back. Returns why some do not run.
async fn await_services(
    client: &Client,
    all: &[Volume],
    recovered: &[&String],
    plan: &VolumeRecovery,
    ended_before: &Baseline,
) -> Vec<String> {
    let is_lost = |name: &String| plan.volumes.iter().any(|lost| lost.name == *name);
    let (mut ready, mut blocked) = (BTreeSet::new(), BTreeSet::new());
    for volume in all {
        if recovered.contains(&&volume.name) {
            ready.extend(&volume.services);
        } else if is_lost(&volume.name) {
            blocked.extend(&volume.services);
        }
    }
    let mut failures = Vec::new();
    for service in ready.difference(&blocked) {
        let awaited = restarts::await_tasks(client, service, ended_before).await;
        failures.extend(awaited.err().map(|error| with_causes(error.as_ref())));
    }
    failures
}
