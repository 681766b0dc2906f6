//! Decides which snapshots of other writers `volume prune-snapshots` deletes.

use std::collections::BTreeSet;

use super::defaults;
use crate::base::ids::ClusterId;
use crate::objects::writer::Writer;
use crate::store::State;
use crate::volumes::snapshots::{Catalog, Relation, VolumeSnapshot};

/// The snapshots that a user wants deleted.
#[derive(Debug, Clone, Default)]
pub struct Selection<'a> {
    /// By default all volumes.
    pub volume: Option<&'a str>,
    /// Required if there is anything to delete: only the user knows that a writer is gone.
    pub writer: Option<ClusterId>,
    /// The whole IDs that the user has seen and confirmed. `None` for a dry run.
    pub confirmed: Option<&'a BTreeSet<String>>,
}

/// The selected snapshots, except named ones and those that a restore would take or needs.
pub fn removable<'a>(
    state: &State,
    catalog: &'a Catalog,
    selection: &Selection<'_>,
) -> Result<Vec<&'a VolumeSnapshot>, String> {
    let own = state.cluster().ok_or("there is no cluster")?.writer();
    if state.is_rehearsal() {
        return Err("this cluster is a rehearsal, and its original needs them".to_owned());
    }
    if selection.writer.as_ref() == Some(own.id()) {
        return Err("that writer is this cluster, whose retention rules apply".to_owned());
    }
    catalog.gap().map_or(Ok(()), Err)?;
    if let Some(writer) = &selection.writer {
        refuse_unrelated(&own, catalog, writer)?;
    }
    let mut removable = Vec::new();
    for name in catalog.volumes() {
        let record = state.volume(name).map(|volume| &volume.backups);
        let is_read = state
            .operations_of(name)
            .any(|operation| !operation.choices().is_empty())
            || record.is_some_and(|record| record.is_being_read);
        if is_read || selection.volume.is_some_and(|wanted| wanted != name) {
            continue;
        }
        let viewpoint = defaults::viewpoint(state, name);
        let default = viewpoint
            .best(catalog)
            .filter(|best| viewpoint.relation(best) != Relation::Descendant);
        removable.extend(catalog.of(name).iter().filter(|snapshot| {
            let is_selected = match &selection.writer {
                Some(writer) => snapshot.writer() == Some(writer),
                None => viewpoint.relation(snapshot) == Relation::Inherited,
            };
            let mut pinned = record.into_iter().flat_map(|record| record.pinned());
            is_selected
                && selection
                    .confirmed
                    .is_none_or(|ids| ids.contains(&snapshot.id))
                && !snapshot.is_named()
                && default != Some(*snapshot)
                && !pinned.any(|id| snapshot.id.starts_with(id))
        }));
    }
    if selection.writer.is_none() && !removable.is_empty() {
        return Err(ask_for_writer(&removable));
    }
    Ok(removable)
}

fn refuse_unrelated(own: &Writer, catalog: &Catalog, writer: &ClusterId) -> Result<(), String> {
    let snapshots = catalog.volumes().flat_map(|name| catalog.of(name));
    // A snapshot may lack the tag of its cluster, so one with the tag is enough.
    let clusters = BTreeSet::from_iter(
        snapshots
            .filter(|snapshot| snapshot.writer() == Some(writer))
            .flat_map(|snapshot| &snapshot.cluster),
    );
    if clusters.is_empty() || clusters.contains(&own.cluster) || own.generation_of(writer).is_some()
    {
        return Ok(());
    }
    Err(format!(
        "writer {:.12} belongs to an unrelated cluster. If that is gone for good, use \"restic \
         forget\"",
        writer.as_str()
    ))
}

/// In a rehearsal without the flag, the inherited snapshots are production's, and a repository
/// cannot show whether that is still running.
fn ask_for_writer(inherited: &[&VolumeSnapshot]) -> String {
    let writers = inherited.iter().filter_map(|snapshot| snapshot.writer());
    let flags = BTreeSet::from_iter(writers.map(|id| format!("--writer {:.12}", id.as_str())));
    format!(
        "the cluster that this one was restored from may still need them. If it is gone for \
         good, name it with {}",
        Vec::from_iter(flags).join(" or ")
    )
}
