//! Summarizes how two specs of a service differ, for the history.

use std::collections::BTreeSet;

use orch_project::history::Change;
use orch_project::labels::OF_IMAGE;

use crate::objects::mount::Mount;
use crate::objects::{FileKind, FileMount, ServiceSpec};

/// The parts that differ. `None` stands for a service that does not exist.
pub(super) fn between(old: Option<&ServiceSpec>, new: Option<&ServiceSpec>) -> BTreeSet<Change> {
    let (mut old, mut new) = match (old, new) {
        (None, None) => return BTreeSet::new(),
        (None, Some(_)) => return [Change::Created].into(),
        (Some(_), None) => return [Change::Removed].into(),
        (Some(old), Some(new)) => (old.clone(), new.clone()),
    };
    let has_new_image = old.task.container.image_ref() != new.task.container.image_ref();
    old.task = old.task.with_image_of(&new.task);
    for spec in [&mut old, &mut new] {
        spec.labels
            .retain(|key, _| !OF_IMAGE.contains(&key.as_str()));
    }
    let has_new_secrets = files(&old, FileKind::Secret) != files(&new, FileKind::Secret);
    let has_new_configs = files(&old, FileKind::Config) != files(&new, FileKind::Config);
    let (before, after) = (&mut old.task.container, &mut new.task.container);
    before.files.clone_from(&after.files);
    let parts = [
        (Change::Image, has_new_image),
        (Change::Secrets, has_new_secrets),
        (Change::Files, has_new_configs),
        (
            Change::Files,
            take_shipped(&mut before.mounts) != take_shipped(&mut after.mounts),
        ),
        (Change::Command, align(&mut before.command, &after.command)),
        (Change::Command, align(&mut before.args, &after.args)),
        (Change::Environment, align(&mut before.env, &after.env)),
        (Change::Labels, align(&mut before.labels, &after.labels)),
        (Change::Labels, align(&mut old.labels, &new.labels)),
        (Change::Replicas, align(&mut old.mode, &new.mode)),
        (Change::Ports, align(&mut old.endpoint, &new.endpoint)),
        // All that the lines above have not made equal.
        (Change::Settings, old != new),
    ];
    parts
        .into_iter()
        .filter_map(|(part, differs)| differs.then_some(part))
        .collect()
}

fn files(spec: &ServiceSpec, kind: FileKind) -> Vec<&FileMount> {
    let mounts = spec.task.container.files.iter();
    mounts.filter(|mount| mount.kind == kind).collect()
}

/// Removes and returns the mounts of the project's own files.
fn take_shipped(mounts: &mut Vec<Mount>) -> Vec<Mount> {
    mounts
        .extract_if(.., |mount| mount.files().is_some())
        .collect()
}

/// Makes both values equal. Returns whether they differed.
fn align<T: Clone + PartialEq>(old: &mut T, new: &T) -> bool {
    std::mem::replace(old, new.clone()) != *new
}
