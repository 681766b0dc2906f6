//! Refuses a secret with [ambiguous lines](Repository::check_unambiguous) when backups are about
//! to be written with it for the first time. Restores accept it, and so does all that uses it.

use super::repositories::is_known;
use crate::objects::{FileKind, FileSpec, Repository};
use crate::store::State;

/// Checks the secret that a service or a command newly names for its backups.
pub(crate) fn check_backup_target(state: &State, name: &str) -> Result<(), String> {
    match state.file_by_name(FileKind::Secret, name) {
        Some(secret) if !is_named(state, name) && !is_known(state, &secret.id) => {
            check(&secret.spec)
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks a new secret if it takes the place of one that a service names for its backups.
pub(crate) fn check_new_file(state: &State, kind: FileKind, spec: &FileSpec) -> Result<(), String> {
    match kind == FileKind::Secret && is_named(state, &spec.name) {
        true => check(spec),
        false => Ok(()),
    }
}

fn is_named(state: &State, secret: &str) -> bool {
    state
        .services()
        .any(|service| service.spec.options().volumes.method.repository == secret)
}

fn check(secret: &FileSpec) -> Result<(), String> {
    Repository::check_unambiguous(&secret.data.0)
        .map_err(|error| format!("secret {} cannot be used for backups: {error}", secret.name))
}
