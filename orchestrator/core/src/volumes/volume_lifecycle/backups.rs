//! Begins backups, and says where the snapshots of a volume are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::new_secrets::check_backup_target;
use super::record::{find, unreadable};
use super::repositories::{self, is_being_created};
use super::{history, operations};
use crate::base::ids::{CopyId, FileId, TaskId};
use crate::base::planted::{self, Fault};
use crate::base::refusal::ControlError;
use crate::volumes::snapshots::{Rules, merge_rules};

use crate::objects::backups::{ProjectStamp, Purpose};
use crate::objects::mount::Mount;
use crate::objects::operation::{Backup, RestoreRequest, SnapshotChoice, Work};
use crate::objects::options::volumes::{BackupMethod, Consistency, REPOSITORY};
use crate::objects::timetable::Timetable;
use crate::objects::{FileKind, Repository, Service, Stack, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;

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
    let checkpoint_rules = project.as_ref().map(|it| checkpoint_rules(tx, &it.stack));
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
        checkpoint_rules,
    };
    let owner = volume.owner().ok_or("it has no node")?;
    let work = Work::Backup(Box::new(backup));
    operations::begin(tx, id, work, names.clone(), (Some(owner), owner));
    Ok(())
}

/// What any service of a project keeps. By these rules, all its volumes keep the same checkpoints.
fn checkpoint_rules(state: &State, stack: &str) -> Rules {
    let services = state.stack_services(stack);
    let with_data = services.filter(|it| state.volumes_of(&it.id).next().is_some());
    let options = with_data.map(|service| &service.spec.options().volumes);
    let rules = options
        .filter(|it| it.has_backups())
        .map(|it| it.method.keep.clone());
    rules.reduce(merge_rules).unwrap_or_default()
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
        timeline: volume.and_then(|volume| volume.timeline().cloned()),
    })
}

fn planted_snapshot(volume: &Volume) -> Option<String> {
    let last = volume.backups.last.as_ref()?;
    planted::is(Fault::RestoreRecordedSnapshot).then(|| last.id.clone())
}
