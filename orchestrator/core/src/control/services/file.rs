//! Secrets and configs. Their content never changes; services name them by id.

use std::collections::BTreeSet;

use crate::base::ids::{FileId, ServiceId};
use crate::control::{ControlError, update_service};
use crate::objects::network::REPLACES;
use crate::objects::{FileKind, FileSpec, Labels, Meta, Service, StoredFile, TaskSpec};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::takes_tasks;
use crate::validate;

/// Creates a secret or config.
pub fn create_file(
    tx: &mut Tx<'_>,
    kind: FileKind,
    spec: FileSpec,
) -> Result<FileId, ControlError> {
    validate::file_spec(kind, &spec)?;
    if tx.file_by_name(kind, &spec.name).is_some() {
        return Err(ControlError::AlreadyExists {
            kind: kind.as_str().into(),
            name: spec.name,
        });
    }
    crate::volumes::volume_lifecycle::check_new_file(tx, kind, &spec)
        .map_err(ControlError::invalid)?;
    let id = FileId::from_random(tx.random());
    tx.put(StoredFile {
        id: id.clone(),
        meta: Meta::default(),
        kind,
        spec,
        is_replaced: false,
    });
    Ok(id)
}

/// The secret or config with this id. Fails if `version` is not its current one.
fn current(tx: &Tx<'_>, id: &FileId, version: u64) -> Result<StoredFile, ControlError> {
    let file = tx.file(id);
    let file = file.ok_or_else(|| ControlError::not_found("secret or config", id))?;
    if !file.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    Ok(StoredFile::clone(file))
}

/// Replaces the labels of a secret or config.
pub fn label_file(
    tx: &mut Tx<'_>,
    id: &FileId,
    version: u64,
    labels: Labels,
) -> Result<(), ControlError> {
    let mut file = current(tx, id, version)?;
    file.spec.labels = labels;
    tx.put(file);
    Ok(())
}

/// Stores new content under the name of a secret or config, and updates the services that use it,
/// except for those named in `except`, which the user updates. The old content stays under another
/// name for as long as a service can be rolled back to it. If the content is the same, only the
/// labels change.
pub fn replace_file(
    tx: &mut Tx<'_>,
    id: &FileId,
    version: u64,
    mut spec: FileSpec,
    except: &BTreeSet<String>,
) -> Result<FileId, ControlError> {
    let mut old = current(tx, id, version)?;
    if old.spec.name != spec.name {
        let words = format!("{} {} cannot be renamed", old.kind.as_str(), old.spec.name);
        return Err(ControlError::invalid(words));
    }
    if (&old.spec.data, old.spec.is_template) == (&spec.data, spec.is_template) {
        if old.spec.labels != spec.labels {
            label_file(tx, id, version, spec.labels)?;
        }
        return Ok(old.id);
    }
    let kept = (1_u64..).map(|number| format!("{}.{number}", spec.name));
    let is_free = |name: &String| tx.file_by_name(old.kind, name).is_none();
    old.spec.name = kept.into_iter().find(is_free).unwrap_or_default();
    old.is_replaced = true;
    validate::file_spec(old.kind, &old.spec)?;
    let kind = old.kind;
    tx.put(old);
    // Whatever it stood for has the old content.
    spec.labels.remove(REPLACES);
    let new = create_file(tx, kind, spec)?;
    let users: Vec<Service> = tx
        .services_with(id)
        // An update would run a job again, so one without a schedule keeps the old content.
        .filter(|service| uses(service, id))
        .filter(|service| !service.spec.mode.is_job() || service.runs.is_some())
        .filter(|service| !except.contains(&service.spec.name))
        .map(|service| Service::clone(service))
        .collect();
    for service in users {
        let mut spec = service.spec.clone();
        for mount in &mut spec.task.container.files {
            if mount.file == *id {
                mount.file = new.clone();
            }
        }
        update_service(tx, &service.id, service.meta.version, spec)?;
    }
    forget_replaced(tx);
    Ok(new)
}

/// Removes replaced content that no task uses and no service can be rolled back to.
fn forget_replaced(tx: &mut Tx<'_>) {
    let is_unused = |id: &&FileId| {
        tx.services_with(id).next().is_none()
            && tx.tasks_with(id).next().is_none()
            && !tx.planned_specs().any(|spec| mounts(&spec.task, id))
            && !is_restorable(tx, id)
    };
    let unused: Vec<FileId> = tx.replaced_files().filter(is_unused).cloned().collect();
    for id in unused {
        tx.remove(ObjectKey::File(id));
    }
}

/// Whether a project's rollback would need this content. It never restores that of a secret.
pub(crate) fn is_restorable(state: &State, id: &FileId) -> bool {
    state
        .file(id)
        .is_some_and(|file| file.kind == FileKind::Config)
        && state.restorable_specs().any(|spec| mounts(&spec.task, id))
}

fn uses(service: &Service, id: &FileId) -> bool {
    mounts(&service.spec.task, id)
}

fn mounts(spec: &TaskSpec, id: &FileId) -> bool {
    spec.container.files.iter().any(|mount| mount.file == *id)
}

/// The services that need a secret or config: those that name it, and those whose update still has
/// to replace tasks that use it, or may be rolled back to it. An update does not wait for hosts
/// that are down or paused.
fn users(state: &State, id: &FileId) -> Vec<String> {
    let tasks = state
        .tasks_with(id)
        .filter(|task| task.is_wanted())
        .filter(|task| task.slot().is_some_and(|slot| takes_tasks(state, slot)));
    let running: BTreeSet<&ServiceId> = tasks.filter_map(|task| task.service()).collect();
    let mut candidates = running.clone();
    candidates.extend(state.services_with(id).map(|service| &service.id));
    let former = |service: &Service| {
        let previous = service.previous_spec.as_deref();
        service.is_updating() && previous.is_some_and(|previous| mounts(&previous.task, id))
    };
    let users = candidates.into_iter().filter_map(|candidate| {
        let service = state.service(candidate)?;
        let name = &service.spec.name;
        if uses(service, id) {
            Some(name.clone())
        } else if running.contains(&service.id) || former(service) {
            Some(format!("{name} (until its update has ended)"))
        } else {
            None
        }
    });
    let planned = state.planned_specs().filter(|spec| mounts(&spec.task, id));
    users
        .chain(planned.map(|spec| format!("{} (being deployed)", spec.name)))
        .collect()
}

/// Removes a secret or config that no service needs.
pub fn remove_file(tx: &mut Tx<'_>, id: &FileId) -> Result<(), ControlError> {
    let file = tx.file(id);
    let file = file.ok_or_else(|| ControlError::not_found("secret or config", id))?;
    let users = users(tx, id);
    if !users.is_empty() {
        let services = match users.len() {
            1 => "service",
            _ => "services",
        };
        return Err(ControlError::invalid(format!(
            "{} '{}' is in use by the following {services}: {}",
            file.kind.as_str(),
            file.spec.name,
            users.join(", ")
        )));
    }
    tx.remove(ObjectKey::File(id.clone()));
    Ok(())
}
