//! Begins the backups of a project's checkpoint, and takes them through their shared freeze.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_common::labels::endpoint::PRIMARY;
use orch_project::Names;

use super::backups::{self, Order};
use super::coverage;
use super::record::unreadable;
use super::repositories::{default_repository, is_being_created, is_known};
use crate::base::alarm::Alarm;
use crate::base::ids::{CopyId, PlanId};
use crate::base::time::Timestamp;
use crate::objects::backups::{BackupSet, ProjectStamp, Purpose};
use crate::objects::freeze::Freeze;
use crate::objects::operation::Work;
use crate::objects::options::volumes::{BACKUP, BackupMethod, Consistency};
use crate::objects::{Operation, Stack, Volume};
use crate::store::{State, Tx};
use crate::volumes::snapshots::merge_rules;
use crate::volumes::volume_binding::Group;

/// The backups of a shared freeze do not queue on their nodes, where two checkpoints could wait for
/// each other. So the leader lets a node work on at most this many checkpoints.
const MAX_PER_NODE: usize = 2;
/// The others do not wait for a backup whose copy has made no progress for this long.
const MAX_SILENCE: Duration = Duration::from_mins(15);

/// Begins a backup for each group of these volumes. Returns each volume's operation, or why it has
/// none. One that is not listed waits for the creation of its repository.
pub(super) fn begin(
    tx: &mut Tx<'_>,
    names: &Names,
    stamp: &ProjectStamp,
    purpose: Purpose,
) -> BTreeMap<String, Result<CopyId, String>> {
    let mut volumes = Vec::from_iter(names.iter().filter_map(|name| tx.volume(name)).cloned());
    volumes.sort_by_key(|volume| !pauses(tx, volume));
    let (mut results, mut paused) = (BTreeMap::new(), Vec::new());
    for volume in volumes {
        if results.contains_key(&volume.name) {
            continue;
        } else if let Some(reason) = unreadable(tx, &volume) {
            results.insert(volume.name.clone(), Err(reason));
            continue;
        }
        let mut together = backups::companions(tx, &volume, |other| names.contains(&other.name));
        let mut method = method(tx, &volume, &together, purpose);
        let is_paused = pauses(tx, &volume);
        if is_paused {
            take_along(tx, &volume, names, &mut together, &mut method);
        }
        // A repository that a backup of this freeze creates exists when the freeze ends.
        if is_being_created(tx, &method.repository) && (!is_paused || paused.is_empty()) {
            continue;
        }
        let order = Order {
            volume: &volume,
            names: &together,
            method,
            purpose,
            project: Some(stamp.clone()),
        };
        let id = CopyId::from_random(tx.random());
        let result = backups::begin_backup(tx, id.clone(), order).map(|()| id.clone());
        if is_paused {
            paused.extend(tx.operation(&id).cloned());
        }
        results.extend(together.into_iter().map(|name| (name, result.clone())));
    }
    if paused.len() > 1 {
        share_freeze(tx, &paused);
    }
    results
}

/// Whether a volume takes part in its checkpoint's freeze. The members of a replicated database do
/// not: they would elect another primary if one of them resumed long after the others.
pub(super) fn pauses(state: &State, volume: &Volume) -> bool {
    let mut services = volume
        .users
        .iter()
        .filter_map(|it| state.service(&it.service));
    backups::method(state, volume).consistency == Consistency::Pause
        && !services.any(|service| service.spec.labels.contains_key(PRIMARY))
}

/// Adds those of `names` in the volume's group whose services have other limits or rules. Two
/// backups that freeze one container would thaw it for each other.
fn take_along(
    state: &State,
    volume: &Volume,
    names: &Names,
    together: &mut Names,
    method: &mut BackupMethod,
) {
    for other in Group::of(state, [&volume.name]).volumes() {
        let own = backups::method(state, other);
        if names.contains(&other.name)
            && pauses(state, other)
            && other.owner() == volume.owner()
            && unreadable(state, other).is_none()
            && !backups::has_driver_options(state, other)
            && default_repository(state, other).as_ref() == Some(&method.repository)
            && together.insert(other.name.clone())
        {
            method.max_pause = method.max_pause.min(own.max_pause);
            method.keep = merge_rules(std::mem::take(&mut method.keep), own.keep);
        }
    }
}

fn method(state: &State, volume: &Volume, together: &Names, purpose: Purpose) -> BackupMethod {
    let mut method = backups::method(state, volume);
    method.repository = default_repository(state, volume).unwrap_or_default();
    // A stopped or sleeping service runs no hook, and may start while restic reads its files.
    let lacks_task = || backups::hooks(state, together).is_err();
    if purpose == Purpose::Command && method.consistency == Consistency::Hook && lacks_task() {
        method.consistency = Consistency::Pause;
    }
    method
}

fn share_freeze(tx: &mut Tx<'_>, operations: &[Arc<Operation>]) {
    let limits = operations
        .iter()
        .filter_map(|it| Some(it.backup()?.method.max_pause));
    let limit = limits.min().unwrap_or_default();
    let mut created = BTreeSet::new();
    for operation in operations {
        let mut operation = Operation::clone(operation);
        if let Work::Backup(backup) = &mut operation.work {
            let repository = backups::read_repository(tx, &backup.method.repository);
            let is_first = created.insert(repository.ok().map(|it| it.location()));
            backup.must_exist = !is_first || is_known(tx, &backup.secret);
            (backup.freeze, backup.method.max_pause) = (Some(Freeze::Copying), limit);
        }
        tx.put(operation);
    }
}

/// Whether the nodes of these volumes can take part in another freeze.
pub(super) fn has_room(state: &State, names: &Names) -> bool {
    let owners = names.iter().filter_map(|name| state.volume(name)?.owner());
    BTreeSet::from_iter(owners).into_iter().all(|node| {
        let shared = state
            .operations()
            .filter(|it| it.worker == *node && it.freeze().is_some());
        let ids = shared.filter_map(|it| Some(&it.checkpoint()?.id));
        BTreeSet::from_iter(ids).len() < MAX_PER_NODE
    })
}

/// The volumes that a schedule saves together with one that is due: those of its project that are
/// due too or have the same schedule, and those that an automatic recovery needs from one instant.
/// `None` while one of them is being saved, or else the two could take turns for ever. An automatic
/// recovery cannot afford that wait.
pub(super) fn scheduled_with(
    state: &State,
    stack: &Stack,
    volume: &Volume,
    is_due: impl Fn(&Volume) -> bool,
) -> Option<Names> {
    let text = |of| backups::schedule(state, of, BACKUP).map(|(text, _)| text);
    let saved = coverage::saved(&coverage::survey(state, stack));
    let others = saved.iter().filter_map(|name| state.volume(name));
    let others = others.map(AsRef::as_ref);
    let others = others.filter(|other| is_due(other) || text(other) == text(volume));
    let mut running = others
        .clone()
        .filter_map(|it| state.operation(it.operation.as_ref()?));
    if volume.lease.is_none() && running.any(|it| it.backup().is_some()) {
        return None;
    }
    let others = others.filter(|other| {
        unreadable(state, other).is_none()
            && !is_being_created(state, &backups::method(state, other).repository)
            && backups::is_settled(state, &Group::of(state, [&other.name]))
    });
    let mut names = Names::new();
    for member in others.chain([volume]) {
        names.insert(member.name.clone());
        names.extend(backups::companions(state, member, |it| it.lease.is_some()));
    }
    Some(names)
}

/// Begins a scheduled checkpoint. Returns the same as [`begin`].
pub(super) fn begin_scheduled(
    tx: &mut Tx<'_>,
    stack: &Stack,
    names: &Names,
) -> BTreeMap<String, Result<CopyId, String>> {
    let survey = coverage::survey(tx, stack);
    let missing = coverage::missing(&survey);
    let set = BackupSet {
        id: PlanId::from_random(tx.random()),
        name: None,
        volumes: (&coverage::saved(&survey) | names).len() + missing.len(),
    };
    let stamp = ProjectStamp {
        set: Some(set),
        ..tx.project_stamp(&stack.name)
    };
    let results = begin(tx, names, &stamp, Purpose::Scheduled);
    let first = results.values().flatten().find_map(|id| tx.operation(id));
    if let Some((name, reason)) = missing.first_key_value()
        && let Some(mut operation) = first.map(|it| Operation::clone(it))
        && let Work::Backup(backup) = &mut operation.work
    {
        let stack = &stack.name;
        backup.missing = Some(format!("the backups of {stack} lack {name}: {reason}"));
        tx.put(operation);
    }
    results
}

/// The operations of a checkpoint that have not ended.
pub(crate) fn operations<'a>(
    state: &'a State,
    id: &'a str,
) -> impl Iterator<Item = &'a Arc<Operation>> {
    let is_part =
        move |it: &&Arc<Operation>| it.checkpoint().is_some_and(|it| it.id.as_str() == id);
    state.operations().filter(is_part)
}

/// Stores a node's report of a step. One that is late or repeated changes nothing.
pub(super) fn report(tx: &mut Tx<'_>, operation: &Operation, step: Freeze) {
    let is_next = matches!(
        (operation.freeze(), step),
        (Some(Freeze::Copying), Freeze::Ready) | (Some(Freeze::Due), Freeze::Frozen)
    );
    if is_next {
        enter(tx, operation, step);
        coordinate(tx, operation);
    }
}

/// Takes the next step of an operation's freeze once all its backups have reached the last one.
/// Call it also when the operation has ended. Nobody waits for a node that cannot report, or hangs.
pub(super) fn coordinate(tx: &mut Tx<'_>, operation: &Operation) {
    let Some(set) = operation.checkpoint() else {
        return;
    };
    let members = Vec::from_iter(operations(tx, set.id.as_str()).cloned());
    let is_up = |it: &&Arc<Operation>| {
        tx.node(&it.worker)
            .is_some_and(|node| node.may_serve() && node.unfit.is_none())
            && !is_stalled(it, tx.now(), &mut Alarm::default())
    };
    let steps = members.iter().filter(is_up).filter_map(|it| it.freeze());
    let (reached, next) = match steps.min() {
        Some(Freeze::Ready) => (Freeze::Ready, Freeze::Due),
        Some(Freeze::Frozen) => (Freeze::Frozen, Freeze::Released),
        Some(Freeze::Copying | Freeze::Due | Freeze::Released) | None => return,
    };
    for member in &members {
        match member.freeze() {
            Some(step) if step == reached => enter(tx, member, next),
            // It has missed the freeze, which its node sees by this step.
            Some(step) if step < reached => enter(tx, member, Freeze::Released),
            Some(_) | None => {}
        }
    }
}

fn is_stalled(operation: &Operation, now: Timestamp, alarm: &mut Alarm) -> bool {
    operation.freeze() == Some(Freeze::Copying)
        && alarm.has_elapsed(operation.meta.updated_at, MAX_SILENCE, now)
}

/// Has a volume looked at again when its backup would count as hanging.
pub(super) fn watch(tx: &Tx<'_>, name: &str, alarm: &mut Alarm) {
    for operation in tx.operations_of(name) {
        is_stalled(operation, tx.now(), alarm);
    }
}

fn enter(tx: &mut Tx<'_>, operation: &Operation, step: Freeze) {
    let mut operation = operation.clone();
    if let Work::Backup(backup) = &mut operation.work {
        backup.freeze = Some(step);
    }
    tx.put(operation);
}
