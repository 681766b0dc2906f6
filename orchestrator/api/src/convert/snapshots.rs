//! Describes the snapshots in repositories, and marks those that a restore would take.

use orch_api_types::orch;
use orch_core::store::State;
use orch_core::volumes::snapshots::{NoChoice, VolumeSnapshot};
use orch_core::volumes::volume_lifecycle::defaults::{self, Contents, Pick};

use super::scalar::rfc3339;

/// The snapshots of one volume or of all, by volume and time.
pub fn describe(
    state: &State,
    repositories: &[Contents],
    name: Option<&str>,
) -> orch::VolumeSnapshots {
    let mut described = orch::VolumeSnapshots::default();
    let mut names = defaults::volumes(repositories);
    names.retain(|listed| name.is_none_or(|name| name == *listed));
    for name in names {
        let pick = defaults::pick(state, repositories, name, None);
        let mut rows = Vec::new();
        for contents in defaults::distinct(state, repositories, name) {
            for snapshot in contents.catalog.of(name) {
                let row = match &pick {
                    Ok(pick) if std::ptr::eq(pick.chosen.snapshot, snapshot) => picked(state, pick),
                    Ok(_) | Err(_) => row(state, contents, snapshot),
                };
                rows.push((snapshot.time, row));
            }
        }
        rows.sort_by_key(|(time, _)| *time);
        described
            .snapshots
            .extend(rows.into_iter().map(|(_, row)| row));
        if let Err(NoChoice::Doubt(reason)) = pick {
            described.doubts.insert(name.clone(), reason);
        }
    }
    described
}

/// A snapshot that was chosen, with its notes.
pub fn picked(state: &State, pick: &Pick<'_>) -> orch::VolumeSnapshot {
    orch::VolumeSnapshot {
        default: pick.chosen.is_default,
        note: pick.chosen.notes.join("; "),
        ..row(state, pick.contents, pick.chosen.snapshot)
    }
}

pub fn row(state: &State, contents: &Contents, snapshot: &VolumeSnapshot) -> orch::VolumeSnapshot {
    let timeline = snapshot.timeline.as_ref();
    let relation = defaults::viewpoint(state, &snapshot.volume).relation(snapshot);
    let companions = snapshot.companions.iter().map(|name| {
        let id = contents
            .catalog
            .beside(snapshot, name)
            .map(|other| other.id.clone());
        (name.clone(), id.unwrap_or_default())
    });
    orch::VolumeSnapshot {
        id: snapshot.id.clone(),
        volume: snapshot.volume.clone(),
        time: rfc3339(snapshot.time),
        size: snapshot.size,
        cluster: snapshot.cluster.iter().map(ToString::to_string).collect(),
        timeline: (timeline.iter().map(|timeline| timeline.id.to_string())).collect(),
        started_empty: timeline.is_some_and(|timeline| timeline.started_empty),
        complete: snapshot.is_complete,
        repository: contents.secret.clone(),
        default: false,
        note: String::new(),
        writer: snapshot
            .writer()
            .map(ToString::to_string)
            .unwrap_or_default(),
        relation: relation.as_str().to_owned(),
        purpose: snapshot
            .purpose
            .iter()
            .map(|purpose| purpose.as_str())
            .collect(),
        companions: companions.collect(),
    }
}
