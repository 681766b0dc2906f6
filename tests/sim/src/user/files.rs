//! Simulated users, who create secrets and configs, and replace their contents.

use std::collections::BTreeSet;

use orch_core::control::{self, ControlError};
use orch_core::objects::{Content, FileKind, FileMount, FileSpec, Labels, StoredFile};
use orch_core::store::{State, Tx};

use crate::dice::Dice;

/// Creates a secret or config, replaces the content of one, or removes one unless a task or a
/// service's previous spec still uses it.
pub(super) fn act(tx: &mut Tx<'_>, dice: &mut Dice) -> Result<(), ControlError> {
    let known = all(tx);
    match (dice.number(0..=3), dice.pick(&known)) {
        (0, _) | (_, None) => {
            let kind = match dice.percent(50) {
                true => FileKind::Secret,
                false => FileKind::Config,
            };
            let spec = FileSpec {
                name: format!("f{}", dice.number(0..=2)),
                labels: Labels::new(),
                data: Content(vec![1]),
                is_template: false,
            };
            control::create_file(tx, kind, spec).map(drop)
        }
        (1 | 2, Some(file)) => {
            let spec = FileSpec {
                data: Content(vec![dice.number(0..=255) as u8]),
                ..file.spec.clone()
            };
            // Chooses one random service that keeps the old content of the secret or config for
            // now, while the other services get the new content.
            let except = BTreeSet::from([format!("s{}", dice.number(0..=5))]);
            control::replace_file(tx, &file.id, file.meta.version, spec, &except).map(drop)
        }
        (_, Some(file)) => {
            // Removes the file, unless a task uses it or a service would use it again after a
            // rollback.
            let is_known = tx.tasks().any(|task| mounts_of(task, &file));
            let previous = |s: &orch_core::objects::Service| {
                let previous = s.previous_spec.as_ref();
                previous.is_some_and(|p| p.task.container.files.iter().any(|m| m.file == file.id))
            };
            match is_known || tx.services().any(|service| previous(service)) {
                true => Ok(()),
                false => control::remove_file(tx, &file.id),
            }
        }
    }
}

fn mounts_of(task: &orch_core::objects::Task, file: &StoredFile) -> bool {
    let mut mounts = task.spec.container.files.iter();
    mounts.any(|mount| mount.file == file.id)
}

fn all(state: &State) -> Vec<StoredFile> {
    state.files().map(|file| StoredFile::clone(file)).collect()
}

/// A container's mounts of up to two existing secrets or configs, chosen at random.
pub(super) fn mounts(state: &State, dice: &mut Dice) -> Vec<FileMount> {
    let known = all(state);
    let mut seen = BTreeSet::new();
    let picked = (0..dice.number(0..=2)).filter_map(|_| dice.pick(&known));
    picked
        .filter(|file| seen.insert(file.id.clone()))
        .map(|file| FileMount {
            file: file.id.clone(),
            kind: file.kind,
            source: file.spec.name.clone(),
            target: format!("{}-{}", file.kind.as_str(), file.id),
            uid: 0,
            gid: 0,
            mode: 0o444,
        })
        .collect()
}
