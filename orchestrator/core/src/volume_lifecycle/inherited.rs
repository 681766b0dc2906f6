//! Decides which snapshots of other writers `volume prune-snapshots` deletes.

use super::{defaults, history};
use crate::ids::ClusterId;
use crate::objects::writer::Writer;
use crate::snapshots::{Catalog, Relation, VolumeSnapshot};
use crate::store::State;

/// The snapshots that a user wants deleted.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// By default all volumes.
    pub volume: Option<String>,
    /// By default the cluster's predecessors.
    pub writer: Option<ClusterId>,
}

/// The selected snapshots, except those that a restore would take or needs.
pub fn removable<'a>(
    state: &State,
    catalog: &'a Catalog,
    selection: &Selection,
) -> Result<Vec<&'a VolumeSnapshot>, String> {
    let own = state.cluster().ok_or("there is no cluster")?.writer();
    if state.is_rehearsal() {
        return Err("this cluster is a rehearsal, and its original needs them".to_owned());
    }
    if selection.writer.as_ref() == Some(own.id()) {
        return Err("that writer is this cluster, whose retention rules apply".to_owned());
    }
    catalog.gap().map_or(Ok(()), Err)?;
    if selection.writer.is_none() {
        refuse_running_predecessor(&own, catalog)?;
    }
    let mut removable = Vec::new();
    for name in catalog.volumes() {
        let record = state.volume(name).map(|volume| &volume.backups);
        let is_read = state
            .operations_of(name)
            .any(|operation| !operation.choices().is_empty())
            || record.is_some_and(|record| record.is_being_read);
        if is_read || selection.volume.iter().any(|wanted| wanted != name) {
            continue;
        }
        let viewpoint = defaults::viewpoint(state, name);
        let default = viewpoint.best(catalog).filter(|best| {
            let is_given_up = selection.volume.is_some()
                && record.is_none()
                && history::was_removed(state, name, &best.summary());
            viewpoint.relation(best) != Relation::Descendant && !is_given_up
        });
        removable.extend(catalog.of(name).iter().filter(|snapshot| {
            let is_selected = match &selection.writer {
                Some(writer) => snapshot.writer() == Some(writer),
                None => viewpoint.relation(snapshot) == Relation::Inherited,
            };
            let mut pinned = record.into_iter().flat_map(|record| record.pinned());
            is_selected
                && default != Some(*snapshot)
                && !pinned.any(|id| snapshot.id.starts_with(id))
        }));
    }
    Ok(removable)
}

/// In a rehearsal without the flag, the inherited snapshots are production's.
fn refuse_running_predecessor(own: &Writer, catalog: &Catalog) -> Result<(), String> {
    let mut snapshots = catalog.volumes().flat_map(|name| catalog.of(name));
    let running = snapshots.find_map(|snapshot| {
        let writer = snapshot.writer()?;
        (snapshot.time > own.forks.get(own.generation_of(writer)?)?.at).then_some(writer.as_str())
    });
    running.map_or(Ok(()), |writer| {
        Err(format!(
            "writer {writer:.12} has made backups since this cluster was restored from it, and \
             may still need them. If it is gone for good, name it with --writer"
        ))
    })
}
