//! The checkpoints of a project, as its repositories list them.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::branch::SourceCheckpoint;
use orch_project::hint;

use crate::base::ids::{NodeId, PlanId};
use crate::control::stack::current_stack;
use crate::objects::HistoryEntry;
use crate::store::State;
use crate::volumes::snapshots::Checkpoint;
use crate::volumes::volume_lifecycle::checkpoints::operations;
use crate::volumes::volume_lifecycle::defaults::Contents;
use crate::volumes::volume_lifecycle::{coverage, named_repositories};

/// The checkpoints of a project and of its removed namesakes, the oldest first.
pub fn checkpoints<'a>(
    state: &State,
    stack: &str,
    repositories: &'a [Contents],
) -> Vec<Checkpoint<'a>> {
    let mut locations = BTreeSet::new();
    let distinct = repositories
        .iter()
        .filter(|it| locations.insert(it.location));
    let saved = coverage::saved(&coverage::survey(state, &current_stack(state, stack)));
    Checkpoint::all(distinct.map(|it| &it.catalog), stack, &saved)
}

/// The checkpoint with a name or an ID, for a branch.
pub fn source_checkpoint(
    state: &State,
    stack: &str,
    repositories: &[Contents],
    name: &str,
) -> Result<SourceCheckpoint, String> {
    if let Some(gap) = repositories.iter().find_map(|it| it.catalog.gap()) {
        return Err(gap);
    }
    let (all, writer) = (
        checkpoints(state, stack, repositories),
        state.cluster().map(|cluster| cluster.writer()),
    );
    let found = Checkpoint::find(&all, writer.as_ref(), name)
        .map_err(|reason| format!("{reason}: see \"{}\"", hint::compose(stack, "backup ls")))?;
    let snapshots = found.volumes().into_values().filter_map(|snapshot| {
        Some(
            repositories
                .iter()
                .find(|it| it.has(snapshot))?
                .address(snapshot),
        )
    });
    Ok(SourceCheckpoint {
        snapshots: snapshots.collect(),
        is_complete: found.is_complete(),
    })
}

/// The named checkpoints that keep a deployment's code, although no repository has them any more.
pub fn vanished<'a>(
    state: &'a State,
    stack: &str,
    listed: &[Checkpoint<'_>],
) -> Vec<(&'a PlanId, &'a HistoryEntry)> {
    let entries = state.history(stack);
    let named = entries.flat_map(|entry| entry.checkpoints.iter().map(|id| (id, &**entry)));
    let is_gone = |id: &str| !is_being_made(state, id) && listed.iter().all(|it| it.id != id);
    named.filter(|(id, _)| is_gone(id.as_str())).collect()
}

fn is_being_made(state: &State, id: &str) -> bool {
    state.plan_inputs().any(|plan| plan.id.as_str() == id) || operations(state, id).next().is_some()
}

/// Fails if a restore may need one of a checkpoint's snapshots.
pub fn check_removal(
    state: &State,
    stack: &str,
    checkpoint: &Checkpoint<'_>,
) -> Result<(), String> {
    if state.is_rehearsal() {
        return Err("this cluster is a rehearsal, and its original needs it".to_owned());
    } else if is_being_made(state, checkpoint.id) {
        return Err("it is still being made".to_owned());
    }
    for snapshot in &checkpoint.snapshots {
        let name = &snapshot.volume;
        let Some(record) = state.volume(name).map(|volume| &volume.backups) else {
            continue;
        };
        if record.is_being_read {
            return Err(format!(
                "the backups of volume {name} are being read: try again later"
            ));
        }
        let anchor = record.anchor.iter().map(|anchor| &anchor.snapshot);
        let mut needed = record.last.iter().map(|last| &last.id).chain(anchor);
        if needed.any(|id| snapshot.id.starts_with(id)) {
            return Err(format!(
                "volume {name} would be recovered from it: make a newer backup first, with \"{}\"",
                hint::compose(stack, "backup")
            ));
        }
    }
    Ok(())
}

/// The secrets of the repositories that may have a project's backups, with the nodes that use them.
pub fn project_repositories(state: &State, stack: &str) -> BTreeMap<String, BTreeSet<NodeId>> {
    let (mut named, stack) = (
        BTreeMap::<_, BTreeSet<_>>::new(),
        current_stack(state, stack),
    );
    let mut volumes = coverage::saved(&coverage::survey(state, &stack));
    volumes.extend(stack.record.volumes.into_keys());
    for name in volumes.iter().filter(|name| state.volume(name).is_some()) {
        for (secret, nodes) in named_repositories(state, Some(name)) {
            named.entry(secret).or_default().extend(nodes);
        }
    }
    if named.is_empty() {
        return named_repositories(state, None);
    }
    named
}

/// Why only a command that names a project may remove it.
pub fn reason_to_keep(state: &State, stack: &str) -> Option<String> {
    let mut services = state.stack_services(stack);
    if services.any(|service| service.spec.options().volumes.schedule.is_some()) {
        return Some("it has a backup schedule".to_owned());
    }
    let copy = state.stacks().find(|other| {
        let mut branch = other.record.branch.iter();
        other.name != stack && branch.any(|branch| branch.source.stack == stack)
    })?;
    Some(format!("{} copies its data", copy.name))
}
