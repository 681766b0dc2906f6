//! The checkpoints of a project, as its repositories list them.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::hint;

use crate::base::ids::NodeId;
use crate::control::stack::current_stack;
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

/// Fails if a restore may need one of a checkpoint's snapshots.
pub fn check_removal(
    state: &State,
    stack: &str,
    checkpoint: &Checkpoint<'_>,
) -> Result<(), String> {
    let mut plans = state.plan_inputs();
    if state.is_rehearsal() {
        return Err("this cluster is a rehearsal, and its original needs it".to_owned());
    } else if plans.any(|plan| plan.id.as_str() == checkpoint.id)
        || operations(state, checkpoint.id).next().is_some()
    {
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
