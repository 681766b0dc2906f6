//! What a project shares with others, and what is left to do once all its objects are gone.

use std::collections::BTreeSet;

use orch_project::Names;
use orch_project::record::{OwnedVolume, Record};
use orch_project::teardown::{Shared, has_project_name};

use crate::objects::artifact::Digest;
use crate::objects::token::stack_of;
use crate::objects::{ImageRef, Stack};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::artifacts;
use crate::volumes::volume_lifecycle::users_by_volume;

/// The volumes and images of a project that others have too, even if those are down now.
pub fn shared(state: &State, stack: &Stack) -> Shared {
    let (name, record) = (stack.name.as_str(), &stack.record);
    let mut users = users_by_volume(state, record.volumes.keys().map(String::as_str));
    users.retain(|_, users| {
        users
            .iter()
            .any(|user| !record.services.contains_key(*user))
    });
    let mut shared = Shared {
        volumes: users.into_keys().collect(),
        images: Names::new(),
    };
    for other in other_records(state, name) {
        let volumes = other.volumes.keys();
        let common = volumes.filter(|volume| record.volumes.contains_key(*volume));
        shared.volumes.extend(common.cloned());
        shared.images.extend(&other.images & &record.images);
    }
    let specs = state.services().map(|service| &service.spec);
    for spec in specs.chain(state.planned_specs()) {
        if stack_of(&spec.labels) != Some(name) {
            let used = spec.task.container.image_ref();
            let images = record.images.iter();
            let common = images.filter(|image| used.has_same_tag(&ImageRef::parse(image)));
            shared.images.extend(common.cloned());
        }
    }
    shared
}

fn other_records<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Record> {
    let others = state.stacks().filter(move |other| other.name != name);
    others.map(|other| &other.record)
}

/// Removes a project's history, its home node, and its earlier images and files. Its record goes
/// with its last plan, unless it lists something that a later command has yet to remove, or to
/// spare.
pub(super) fn forget(tx: &mut Tx<'_>, stack: &mut Stack) {
    let (name, record) = (stack.name.as_str(), &mut stack.record);
    for entry in Vec::from_iter(tx.history(name).cloned()) {
        tx.remove(ObjectKey::History(entry.key.clone()));
    }
    // What several projects have goes with the last of them.
    let mut own = std::mem::take(&mut record.artifacts);
    for other in other_records(tx, name) {
        own.retain(|id| !other.artifacts.contains(id));
        record.images.retain(|image| !other.images.contains(image));
    }
    let mut unnamed: BTreeSet<Digest> = own.iter().filter_map(|id| id.parse().ok()).collect();
    unnamed.retain(|id| tx.artifact(id).is_some_and(|known| known.names.is_empty()));
    for id in artifacts::unused(tx, unnamed) {
        tx.remove(ObjectKey::Artifact(id));
    }
    record
        .volumes
        .retain(|volume, kind| *kind == OwnedVolume::External || has_project_name(volume, name));
    record.home = None;
    // A later project of this name is another one.
    record.id = None;
    // A deployment that is being prepared must push its images again.
    stack.version += 1;
}
