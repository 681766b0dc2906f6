//! Keeps a task's file through a rollback, although a later version has shipped the same content.
//!
//! Users fetch what a task has written, and commit it. From then on it is a shipped file, which a
//! commit can change or drop. But for the versions before that commit, it is still the task's.

use std::collections::BTreeMap;

use orch_units::Digest;
use serde::{Deserialize, Serialize};

use super::compare::{Action, Base, Steps};
use super::record::{Record, Stamp};
use crate::manifest::{Entry, Manifest, Role};

/// How many archives a volume remembers.
const MAX_ARCHIVES: usize = 256;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Adopted {
    /// By key, what was shipped there before a task wrote the file; `None` for a new file.
    files: BTreeMap<String, Option<Shipped>>,
    /// The archives that the volume has left, the latest last.
    archives: Vec<Digest>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Shipped {
    stamp: Option<Stamp>,
    entry: Entry,
}

/// Records adopted files as a task's again if the volume returns to an `archive` that lacks them.
/// Outside of Git, a user may delete the only other copy, so there no archive drops one.
pub(super) fn return_to_tasks(record: &mut Record, archive: Digest, manifest: &Manifest) {
    let adopted = &mut record.adopted;
    let returns = adopted.archives.contains(&archive);
    let differs = |key: &String, _: &mut Option<Shipped>| {
        let Some(old) = record.entries.get(key) else {
            return true;
        };
        match manifest.entries.get(key) {
            Some(new) => returns && new.content != old.content,
            None => returns || old.role != Role::Tracked,
        }
    };
    for (key, shipped) in Vec::from_iter(adopted.files.extract_if(.., differs)) {
        if let Some(Shipped { stamp, entry }) = shipped {
            record.files.insert(key.clone(), stamp);
            record.entries.insert(key, entry);
        } else {
            record.files.remove(&key);
            record.entries.remove(&key);
        }
    }
}

/// Notes what the `steps` of an update adopt, before they change the record.
pub(super) fn note(record: &mut Record, steps: &Steps) {
    let Adopted { files, archives } = &mut record.adopted;
    archives.retain(|it| *it != record.archive);
    archives.push(record.archive);
    archives.drain(..archives.len().saturating_sub(MAX_ARCHIVES));
    for (key, step) in steps {
        match (step.action, step.base) {
            (Action::Adopt, Base::None) => drop(files.insert(key.clone(), None)),
            (Action::Adopt, Base::Listed(entry)) => {
                let stamp = record.files.get(key).copied().flatten();
                let shipped = Some(Shipped { stamp, entry });
                files.entry(key.clone()).or_insert(shipped);
            }
            (Action::Write | Action::Delete | Action::Forget, _) => drop(files.remove(key)),
            _ => {}
        }
    }
}
