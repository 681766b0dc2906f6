//! `/orch/volume-recovery`: the volumes that are lost, and the best source of each.

use std::collections::BTreeMap;
use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::objects::Volume;
use orch_core::store::State as Store;
use orch_core::time::Timestamp;
use orch_core::volume_binding::awaited_nodes;
use orch_core::volume_lifecycle::default_repository;
use orch_core::volume_lifecycle::recovery::{
    Source, best_sources, blocker, lost_volumes, undecided,
};

use super::snapshots;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::wire::extract::Params;

/// `GET /orch/volume-recovery?node=NAME`. Without a node, for the whole cluster.
pub(super) async fn plan(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<orch::VolumeRecovery>, ApiError> {
    let (manager, node) = (api.manager()?, params.text("node"));
    let state = manager.state();
    let mut plan = orch::VolumeRecovery {
        awaited_nodes: awaited_nodes(&state)
            .map(|node| node.name().to_owned())
            .collect(),
        replaced_nodes: replaced_nodes(&state),
        undecided: undecided(&state, node),
        ..orch::VolumeRecovery::default()
    };
    if !plan.awaited_nodes.is_empty() || lost_volumes(&state).is_empty() {
        return Ok(Json(plan));
    }
    let listed = snapshots::find(&api, None, None).await?;
    let defaults = listed
        .snapshots
        .into_iter()
        .filter(|snapshot| snapshot.default);
    let mut defaults = BTreeMap::from_iter(defaults.map(|own| (own.volume.clone(), own)));
    let times = defaults.iter().filter_map(|(name, snapshot)| {
        let time = SystemTime::from(snapshot.time.parse::<jiff::Timestamp>().ok()?);
        Some((name.clone(), Timestamp::from(time)))
    });
    // Reading the repositories may have taken minutes.
    let state = manager.state();
    let lost = lost_volumes(&state);
    let sources = best_sources(&state, &lost, &times.collect());
    for volume in lost
        .iter()
        .filter(|own| node.is_empty() || node_of(own) == node)
    {
        let snapshot = defaults.remove(&volume.name);
        let mut entry = orch::LostVolume {
            name: volume.name.clone(),
            node: node_of(volume).to_owned(),
            known_operations: (volume.operation.iter())
                .chain(volume.outcome.iter().map(|outcome| &outcome.id))
                .map(ToString::to_string)
                .collect(),
            repository_unread: may_have_unread_backup(
                &state,
                volume,
                &listed.unread_repositories,
                snapshot.as_ref(),
            ),
            blocked_by: blocker(&state, &volume.name, &sources).unwrap_or_default(),
            ..orch::LostVolume::default()
        };
        match sources.get(&volume.name).cloned() {
            Some(Source::Copy(copy)) => {
                entry.copy = Some(orch::SurvivingCopy {
                    id: copy.id.to_string(),
                    node: copy.place.hostname,
                    node_id: copy.place.node.to_string(),
                    as_of: copy.as_of.map(rfc3339),
                });
            }
            Some(Source::Snapshot) => entry.snapshot = snapshot,
            Some(Source::Nothing) | None => {}
        }
        plan.volumes.push(entry);
    }
    plan.errors = listed.errors;
    Ok(Json(plan))
}

/// A new repository is unreadable until its first backup. The record then names the earlier one.
fn may_have_unread_backup(
    state: &Store,
    volume: &Volume,
    unread: &[String],
    found: Option<&orch::VolumeSnapshot>,
) -> bool {
    let last = volume.backups.last.as_ref().map(|last| &last.repository);
    let is_found = found.is_some_and(|snapshot| Some(&snapshot.repository) == last);
    let labeled = default_repository(state, volume).filter(|_| !is_found);
    labeled
        .iter()
        .chain(last)
        .any(|secret| unread.contains(secret))
}

fn node_of(volume: &Volume) -> &str {
    let current = volume.current.as_ref();
    current.map_or("", |copy| &copy.place.hostname)
}

/// The IDs of the nodes that are down while another node with their name is up.
fn replaced_nodes(state: &Store) -> Vec<String> {
    let (up, down): (Vec<_>, Vec<_>) = state.nodes().partition(|node| node.may_serve());
    let replaced = down
        .iter()
        .filter(|old| up.iter().any(|new| new.name() == old.name()));
    replaced.map(|node| node.id.to_string()).collect()
}
