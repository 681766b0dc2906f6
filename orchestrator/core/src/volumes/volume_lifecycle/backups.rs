//! Begins backups and restores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::new_secrets::check_backup_target;
use super::repositories::{self, is_being_created};
use super::{busy, find, history, moves, operations, tracking, unreadable};
use crate::base::ids::{CopyId, FileId, NodeId, TaskId};
use crate::base::planted::{self, Fault};
use crate::base::refusal::ControlError;
use crate::base::scope::{Scope, Unit};
use crate::objects::backups::{ProjectStamp, Purpose};
use crate::objects::mount::Mount;
use crate::objects::operation::{Backup, Restore, RestoreRequest, SnapshotChoice, Work};
use crate::objects::options::volumes::{BackupMethod, Consistency, REPOSITORY};
use crate::objects::timetable::Timetable;
use crate::objects::{FileKind, Repository, Service, Stack, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, unattended_owner, unavailability};

/// The secret with this name, if it describes a repository.
pub(crate) fn find_repository(state: &State, name: &str) -> Result<FileId, String> {
    parse_secret(state, name).map(|(id, _)| id)
}

/// The repository that the secret with this name describes.
pub fn read_repository(state: &State, name: &str) -> Result<Repository, String> {
    parse_secret(state, name).map(|(_, repository)| repository)
}

fn parse_secret(state: &State, name: &str) -> Result<(FileId, Repository), String> {
    let secret = state.file_by_name(FileKind::Secret, name).ok_or_else(|| {
        format!("secret {name}, which describes the backup repository, does not exist")
    })?;
    let repository = Repository::parse(&secret.spec.data.0)
        .map_err(|error| format!("secret {name} does not describe a repository: {error}"))?;
    crate::cluster::cluster_backup::separation::check_file(state, &secret.spec)?;
    Ok((secret.id.clone(), repository))
}

fn users<'a>(state: &'a State, volume: &'a Volume) -> impl Iterator<Item = &'a Arc<Service>> {
    (volume.users.iter()).filter_map(|user| state.service(&user.service))
}

/// The project of its first user that has one.
pub(super) fn project_of<'a>(state: &'a State, volume: &'a Volume) -> Option<&'a Arc<Stack>> {
    users(state, volume).find_map(|service| state.project_of(service))
}

/// The method of the first user with a repository, or else of the first one with other options.
pub(super) fn method(state: &State, volume: &Volume) -> BackupMethod {
    let options = users(state, volume).map(|service| &service.spec.options().volumes);
    let methods = options.map(|options| options.method.clone());
    let rank = |method: &BackupMethod| {
        (
            method.repository.is_empty(),
            *method == BackupMethod::default(),
        )
    };
    methods.min_by_key(rank).unwrap_or_default()
}

/// The first schedule that a volume's users have in a label, with its text. A rehearsal has none.
pub(super) fn schedule<'a>(
    state: &'a State,
    volume: &'a Volume,
    label: &str,
) -> Option<(&'a String, Timetable)> {
    if state.is_rehearsal() {
        return None;
    }
    let text = users(state, volume).find_map(|service| service.spec.labels.get(label))?;
    Some((text, Timetable::parse(text).ok()?))
}

/// Whether a backup that begins now delays no user's request, and leaves out no volume that is just
/// being restored or moved.
pub(super) fn is_settled(state: &State, group: &Group) -> bool {
    let mut operations = operations::of_group(state, group).into_iter();
    !group.has_requests()
        && !group.volumes().any(|volume| volume.is_installing())
        && operations.all(|operation| !matches!(operation.work, Work::Restore(_)))
}

/// Whether a volume's data is outside of the engine, where orchd does not read it.
pub(super) fn has_driver_options(state: &State, volume: &Volume) -> bool {
    has_mount(state, volume, Mount::has_driver_options)
}

/// Whether `holds` is true of a mount of the volume.
pub(super) fn has_mount(state: &State, volume: &Volume, holds: fn(&Mount) -> bool) -> bool {
    volume.users.iter().any(|user| {
        let service = state.service(&user.service).into_iter();
        let mut mounts =
            service.flat_map(|own| own.mounts_of(&volume.name, user.slot.unwrap_or(1)));
        mounts.any(holds)
    })
}

/// A volume, and those of its group that are saved in the same way.
pub(super) fn companions(
    state: &State,
    volume: &Volume,
    only: impl Fn(&Volume) -> bool,
) -> BTreeSet<String> {
    let (group, own) = (Group::of(state, [&volume.name]), method(state, volume));
    let together = group.volumes().filter(|other| {
        other.owner() == volume.owner()
            && unreadable(state, other).is_none()
            && method(state, other) == own
            && only(other)
            && (other.name == volume.name
                || !(has_driver_options(state, other) || has_driver_options(state, volume)))
    });
    together.map(|other| other.name.clone()).collect()
}

/// A backup that is about to begin.
pub(super) struct Order<'a> {
    pub volume: &'a Volume,
    /// The volume and its companions.
    pub names: &'a BTreeSet<String>,
    pub method: BackupMethod,
    pub purpose: Purpose,
    /// Set for the backup of a whole project.
    pub project: Option<ProjectStamp>,
}

pub(super) fn begin_backup(tx: &mut Tx<'_>, id: CopyId, order: Order<'_>) -> Result<(), String> {
    let Order {
        volume,
        names,
        method,
        purpose,
        project,
    } = order;
    if tx.is_rehearsal() {
        return Err("this cluster is a rehearsal, which writes to no repository".to_owned());
    }
    if has_driver_options(tx, volume) {
        return Err("it has driver options, so its data is outside of the engine".to_owned());
    }
    let secret = find_repository(tx, &method.repository)?;
    let project = project.or_else(|| Some(tx.project_stamp(&project_of(tx, volume)?.name)));
    let stamp = history::stamp(tx, purpose, project).ok_or("there is no cluster")?;
    let hooks = match method.consistency {
        Consistency::Hook => hooks(tx, names)?,
        Consistency::Pause | Consistency::Stop | Consistency::None => BTreeMap::new(),
    };
    let backup = Backup {
        must_exist: repositories::is_known(tx, &secret),
        secret,
        hooks,
        writer: stamp.writer.id().clone(),
        stamp: Some(stamp),
        method,
        freeze: None,
        missing: None,
    };
    let owner = volume.owner().ok_or("it has no node")?;
    let work = Work::Backup(backup);
    operations::begin(tx, id, work, names.clone(), (Some(owner), owner));
    Ok(())
}

/// For each service with a hook, one task that mounts one of the volumes.
pub(super) fn hooks(
    state: &State,
    names: &BTreeSet<String>,
) -> Result<BTreeMap<TaskId, String>, String> {
    let volumes = names.iter().filter_map(|name| state.volume(name));
    let mut hooks = BTreeMap::new();
    for service in volumes.flat_map(|volume| users(state, volume)) {
        if let Some(command) = service.spec.options().volumes.hook.clone() {
            let mut tasks = state.tasks_of(Some(&service.id));
            let task =
                tasks.find(|task| task.is_active() && !task.local_volumes().is_disjoint(names));
            let name = &service.spec.name;
            let task = task.ok_or_else(|| format!("{name} has no running task for its hook"))?;
            hooks.insert(task.id.clone(), command);
        }
    }
    Ok(hooks)
}

/// Backs up a volume and its companions now, to their repository or to another one.
pub(super) fn back_up(
    tx: &mut Tx<'_>,
    id: CopyId,
    name: &str,
    repository: Option<String>,
) -> Result<(), ControlError> {
    let volume = find(tx, name)?;
    let mut method = method(tx, &volume);
    if let Some(other) = repository.filter(|other| *other != method.repository) {
        // The service's rules are for its own repository.
        (method.repository, method.keep) = (other, BTreeMap::new());
    }
    let refusal = if method.repository.is_empty() {
        Some(format!(
            "name a repository with --to, or with the label {REPOSITORY}"
        ))
    } else if is_being_created(tx, &method.repository) {
        Some("the first backup to this repository is in progress: wait for it".to_owned())
    } else {
        unreadable(tx, &volume).or_else(|| check_backup_target(tx, &method.repository).err())
    };
    let together = companions(tx, &volume, |_| true);
    let order = Order {
        volume: &volume,
        names: &together,
        method,
        purpose: Purpose::Command,
        project: None,
    };
    refusal
        .map_or_else(|| begin_backup(tx, id, order), Err)
        .map_err(|why| ControlError::FailedPrecondition(format!("cannot back up {name}: {why}")))
}

/// The snapshots that a request names, by the volume to restore.
fn named_choices(
    state: &State,
    request: &RestoreRequest,
) -> Result<BTreeMap<String, SnapshotChoice>, String> {
    let lead = choice(state, request)?;
    let repository = state
        .file(&lead.secret)
        .map(|secret| secret.spec.name.clone());
    let mut choices = BTreeMap::new();
    for (name, snapshot) in &request.companions {
        let request = RestoreRequest {
            name: name.clone(),
            repository: repository.clone(),
            snapshot: Some(snapshot.clone()),
            ..RestoreRequest::default()
        };
        choices.insert(name.clone(), choice(state, &request)?);
    }
    choices.insert(request.target().clone(), lead);
    Ok(choices)
}

/// Gives a volume a record, with the services that mount it: they decide about its node.
pub(super) fn track_for_restore(tx: &mut Tx<'_>, name: &String) {
    if tx.volume(name).is_none() {
        tracking::ensure_record(tx, name);
        let units = tx.tasks_mounting(name).map(|task| Unit::of(task));
        let scope = Scope::Only(units.collect());
        for service in Vec::from_iter(scope.services(tx).cloned()) {
            tracking::add_user(tx, &service);
        }
    }
    operations::abort_stuck(tx, name);
}

/// The node on which a restore of these volumes must stop the tasks.
pub(super) fn restore_source<'a>(
    state: &State,
    names: impl Iterator<Item = &'a String>,
) -> Result<Option<NodeId>, String> {
    let volumes = Vec::from_iter(names.filter_map(|name| state.volume(name)));
    if let Some(reason) = volumes.iter().find_map(|own| unattended_owner(state, own)) {
        return Err(format!("its tasks may still write: {reason}"));
    }
    let owners = BTreeSet::from_iter(volumes.iter().filter_map(|volume| volume.owner()));
    let nodes = owners.iter().filter_map(|id| state.node(id));
    match Vec::from_iter(nodes.filter(|node| node.may_serve()))[..] {
        [] => Ok(owners.first().copied().cloned()),
        [node] => Ok(Some(node.id.clone())),
        [one, other, ..] => Err(format!(
            "the volumes of its backup are now on {} and {}: move them to one node first, or \
             restore them one by one",
            one.name(),
            other.name()
        )),
    }
}

/// Restores the volumes that a request names. If they change their node, the others of their group
/// there are restored with them.
pub(super) fn restore(
    tx: &mut Tx<'_>,
    id: CopyId,
    request: &RestoreRequest,
) -> Result<(), ControlError> {
    let name = request.target();
    let refuse = |why: String| {
        ControlError::FailedPrecondition(format!("cannot restore {}: {why}", request.name))
    };
    let mut snapshots = named_choices(tx, request).map_err(refuse)?;
    let named = BTreeSet::from_iter(snapshots.keys().cloned());
    named.iter().for_each(|name| track_for_restore(tx, name));
    let (volume, group) = (find(tx, name)?, Group::of(tx, &named));
    if let Some(reason) = group.volumes().find_map(|volume| busy(tx, volume)) {
        return Err(refuse(reason));
    }
    let source = restore_source(tx, named.iter()).map_err(refuse)?;
    let source = source.as_ref();
    let target = restore_target(tx, &volume, &group, request.node.as_ref()).map_err(refuse)?;
    let is_left = |other: &&Arc<Volume>| {
        // A group that is split already needs a restore or a move for each part. Only a user's
        // choice of a node must not lead away from the intact ones.
        let is_apart = other.owner() != source
            && (request.node.is_none() || unavailability(tx, other).is_some());
        !named.contains(&other.name)
            && other.owner().is_some_and(|node| *node != target)
            && !is_apart
    };
    for other in group.volumes().filter(is_left) {
        let repository_of = |volume| repositories::default_repository(tx, volume);
        let shares_repository = repository_of(other) == repository_of(&volume);
        let request = RestoreRequest {
            name: other.name.clone(),
            repository: request.repository.clone().filter(|_| shares_repository),
            ..RestoreRequest::default()
        };
        let own = choice(tx, &request)
            .ok()
            .filter(|_| other.owner() == source);
        let mut own = own.ok_or_else(|| {
            refuse(format!(
                "volume {0} must be on the same node, and cannot be restored with it: move it, or \
                 give up its data with \"orchctl volume forget {0}\"",
                other.name
            ))
        })?;
        own.is_companion = true;
        snapshots.insert(other.name.clone(), own);
    }
    let names = snapshots.keys().cloned().collect();
    if let Some(reason) = operations::other_user(tx, &target, &names) {
        return Err(refuse(reason));
    }
    let work = Work::Restore(Restore {
        snapshots,
        is_automatic: false,
        plan: None,
    });
    operations::begin(tx, id, work, names, (source, &target));
    Ok(())
}

/// The node `to`, or else the one with the rest of the group, the volume's own, or the best one.
pub(super) fn restore_target(
    tx: &Tx<'_>,
    volume: &Volume,
    group: &Group,
    to: Option<&NodeId>,
) -> Result<NodeId, String> {
    let is_allowed = |id: &NodeId| to.is_none_or(|to| to == id);
    let intact = group
        .volumes()
        .filter(|member| unavailability(tx, member).is_none());
    let mut homes = intact
        .filter_map(|member| member.owner())
        .chain(volume.owner());
    let is_up = |id: &NodeId| tx.node(id).is_some_and(|node| node.provides_volumes());
    match homes.find(|id| is_up(id) && is_allowed(id)) {
        Some(home) => Ok(home.clone()),
        // The nodes of a rehearsal lack the names and labels that constraints ask for.
        None if tx.is_rehearsal() => moves::choose(tx, group, is_allowed)
            .or_else(|_| moves::choose(tx, &Group::default(), is_allowed)),
        None => moves::choose(tx, group, is_allowed),
    }
}

pub(super) fn choice(state: &State, request: &RestoreRequest) -> Result<SnapshotChoice, String> {
    let volume = state.volume(&request.name);
    let repository = (request.repository.clone())
        .or_else(|| repositories::default_repository(state, volume?))
        .ok_or("no backup of it is known: name its repository's secret with --from")?;
    Ok(SnapshotChoice {
        secret: find_repository(state, &repository)?,
        volume: request.name.clone(),
        id: (request.snapshot.clone()).or_else(|| planted_snapshot(volume?)),
        writer: state.cluster().map(|cluster| cluster.writer()),
        anchor: volume.and_then(|volume| volume.backups.anchor.clone()),
        is_companion: false,
        since: volume.and_then(|volume| volume.backups.since.clone()),
        checkpoint: None,
        timeline: volume.and_then(|volume| volume.timeline().cloned()),
    })
}

fn planted_snapshot(volume: &Volume) -> Option<String> {
    let last = volume.backups.last.as_ref()?;
    planted::is(Fault::RestoreRecordedSnapshot).then(|| last.id.clone())
}
