//! Describes the snapshots in repositories, and marks those that a restore would take.

use std::collections::BTreeSet;

use orch_api_types::orch;
use orch_core::objects::repository::Location;
use orch_core::snapshots::{Chosen, Viewpoint, VolumeSnapshot};
use orch_core::store::State;
use orch_core::volume_lifecycle::default_repository;

use super::scalar::rfc3339;

/// The snapshots in the repository of a secret.
pub struct Contents {
    pub secret: String,
    pub location: Location,
    pub snapshots: Vec<VolumeSnapshot>,
}

/// The snapshots of one volume or of all, by volume and time. `from` is a restore's `--from`.
pub fn describe(
    state: &State,
    repositories: &[Contents],
    name: Option<&str>,
    from: Option<&str>,
) -> Vec<orch::VolumeSnapshot> {
    let all = repositories.iter().flat_map(|contents| &contents.snapshots);
    let mut names = BTreeSet::from_iter(all.map(|snapshot| snapshot.volume.as_str()));
    names.retain(|listed| name.is_none_or(|name| name == *listed));
    let volumes = names.into_iter();
    volumes
        .flat_map(|name| of_volume(state, repositories, name, from))
        .collect()
}

fn of_volume(
    state: &State,
    repositories: &[Contents],
    name: &str,
    from: Option<&str>,
) -> Vec<orch::VolumeSnapshot> {
    let record = state.volume_by_name(name);
    let viewpoint = Viewpoint {
        volume: name,
        cluster: state.cluster().map(|cluster| &cluster.id),
        timeline: record.and_then(|record| record.timeline()),
    };
    let default = (from.map(str::to_owned)).or_else(|| default_repository(state, record?));
    // Several secrets can describe one repository, as during a rotation.
    let mut distinct = Vec::from_iter(repositories);
    distinct.sort_by_key(|contents| Some(&contents.secret) != default.as_ref());
    let mut locations = BTreeSet::new();
    distinct.retain(|contents| locations.insert(contents.location));
    let choices = distinct.iter().filter_map(|contents| {
        let chosen = viewpoint.choose(&contents.snapshots, None).ok()?;
        Some((&contents.secret, chosen))
    });
    let choices = Vec::from_iter(choices);
    let newest = choices
        .iter()
        .max_by_key(|(_, chosen)| chosen.snapshot.time);
    // The label may name a new repository that has no backup yet.
    let labeled = (choices.iter()).find(|(secret, _)| Some(*secret) == default.as_ref());
    let taken = labeled.or(newest);
    let mut rows = Vec::new();
    for Contents {
        secret, snapshots, ..
    } in distinct
    {
        for snapshot in snapshots.iter().filter(|listed| listed.volume == name) {
            let mut row = row(snapshot, secret);
            if let Some((_, chosen)) =
                taken.filter(|(from, chosen)| *from == secret && chosen.snapshot == snapshot)
            {
                let elsewhere = newest.filter(|(_, other)| other.snapshot.time > snapshot.time);
                let elsewhere = elsewhere.map(|(secret, other)| newer_elsewhere(secret, other));
                let notes = Vec::from_iter(chosen.note.clone().into_iter().chain(elsewhere));
                (row.default, row.note) = (true, notes.join("; "));
            }
            rows.push((snapshot.time, row));
        }
    }
    rows.sort_by_key(|(time, _)| *time);
    rows.into_iter().map(|(_, row)| row).collect()
}

fn newer_elsewhere(secret: &str, chosen: &Chosen<'_>) -> String {
    let snapshot = chosen.snapshot.describe();
    format!("another repository has the newer {snapshot}: to restore that, use --from {secret}")
}

fn row(snapshot: &VolumeSnapshot, secret: &str) -> orch::VolumeSnapshot {
    let timeline = snapshot.timeline.as_ref();
    orch::VolumeSnapshot {
        id: snapshot.id.clone(),
        volume: snapshot.volume.clone(),
        time: rfc3339(snapshot.time),
        size: snapshot.size,
        cluster: snapshot.cluster.iter().map(ToString::to_string).collect(),
        timeline: (timeline.iter().map(|timeline| timeline.id.to_string())).collect(),
        started_empty: timeline.is_some_and(|timeline| timeline.started_empty),
        complete: snapshot.is_complete,
        repository: secret.to_owned(),
        default: false,
        note: String::new(),
    }
}
