//! What the cluster remembers of restic repositories, and which one a volume uses.

use std::collections::{BTreeMap, BTreeSet};

use super::record::change;
use crate::base::ids::{FileId, NodeId};
use crate::objects::operation::{Expectation, Goal, Work};
use crate::objects::repository::Location;
use crate::objects::{FileKind, Operation, Repository, StoredFile, Volume};
use crate::store::{State, Tx};

fn location(secret: &StoredFile) -> Option<Location> {
    Some(Repository::parse(&secret.spec.data.0).ok()?.location())
}

fn location_by_id(state: &State, secret: &FileId) -> Option<Location> {
    location(state.file(secret)?)
}

/// Whether a volume was saved to the repository of a secret, or restored from it. Secrets are
/// rotated and their names are reused, so only the location counts.
pub(super) fn is_known(state: &State, secret: &FileId) -> bool {
    let Some(wanted) = location_by_id(state, secret) else {
        return false;
    };
    // A record without locations has only the secret's name.
    let of_last_backup = |volume: &Volume| {
        let last = volume.backups.last.as_ref()?;
        let secret = state.file_by_name(FileKind::Secret, &last.repository)?;
        location(secret).filter(|_| secret.meta.created_at <= last.taken_at)
    };
    state.has_used_repository(wanted)
        || state
            .volumes()
            .any(|volume| of_last_backup(volume) == Some(wanted))
}

/// Whether an operation initializes its repository if that is missing.
pub(super) fn may_create(operation: &Operation) -> bool {
    match &operation.work {
        Work::Backup(backup) => !backup.must_exist,
        Work::Check(check) => check.goal == Goal::Survey(Expectation::Create),
        Work::Move { .. } | Work::Restore(_) | Work::Clone(_) | Work::Archive(_) => false,
    }
}

/// Two nodes that initialize a repository at once would corrupt it.
pub(super) fn is_being_created(state: &State, secret_name: &str) -> bool {
    let Some(secret) = state.file_by_name(FileKind::Secret, secret_name) else {
        return false;
    };
    let creates_it = |operation: &Operation| {
        let mut secrets = operation.secrets().into_iter();
        may_create(operation) && secrets.any(|id| location_by_id(state, id) == location(secret))
    };
    if location(secret).is_some_and(|location| state.has_used_repository(location)) {
        return false;
    }
    state.operations().any(|operation| creates_it(operation)) && !is_known(state, &secret.id)
}

/// Records the repositories of an operation that has succeeded.
pub(super) fn remember(tx: &mut Tx<'_>, operation: &Operation) {
    let secrets = operation.secrets().into_iter();
    let locations = Vec::from_iter(secrets.filter_map(|secret| location_by_id(tx, secret)));
    for name in operation.subjects() {
        change(tx, name, |_, volume| {
            volume.backups.locations.extend(&locations);
        });
    }
}

/// Stores how retention has ended. The volume may have moved since its backup.
pub(super) fn report_retention(tx: &mut Tx<'_>, node: &NodeId, name: &str, error: Option<String>) {
    change(tx, name, |_, volume| {
        if volume.nodes().any(|known| known == node) {
            volume.backups.retention_error = error;
        }
    });
}

/// The name of the secret that a restore uses unless it is given one. The label comes first,
/// because the secret of the last backup may have been replaced.
pub fn default_repository(state: &State, volume: &Volume) -> Option<String> {
    let services = volume.users.iter();
    let services = services.filter_map(|user| state.service(&user.service));
    let options = services.map(|service| &service.spec.options().volumes);
    let mut labeled = options.filter(|options| options.has_backups());
    (labeled
        .next()
        .map(|options| options.method.repository.clone()))
    .or_else(|| Some(volume.backups.last.as_ref()?.repository.clone()))
}

/// The secrets that labels or records name as repositories of a volume, or of any volume, with the
/// nodes that own those volumes. A former secret is left out once it is removed.
pub fn named_repositories(state: &State, name: Option<&str>) -> BTreeMap<String, BTreeSet<NodeId>> {
    let mut named = BTreeMap::<_, BTreeSet<_>>::new();
    let volumes = state.volumes();
    for volume in volumes.filter(|volume| name.is_none_or(|name| volume.name == name)) {
        let last = volume.backups.last.iter().map(|last| &last.repository);
        let last = last.filter(|name| state.file_by_name(FileKind::Secret, name).is_some());
        for secret in last.cloned().chain(default_repository(state, volume)) {
            let owners = named.entry(secret).or_default();
            owners.extend(volume.owner().cloned());
        }
    }
    // A volume has no record before its service has a task, or after its removal.
    if name.is_none_or(|name| state.volume_by_name(name).is_none()) {
        for service in state.services() {
            let options = &service.spec.options().volumes;
            if options.has_backups() {
                named.entry(options.method.repository.clone()).or_default();
            }
        }
        if name.is_some() {
            named.extend(named_repositories(state, None));
        }
    }
    named
}
