//! `/orch/volume-recovery`: the volumes that are lost, and the best source of each.

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::objects::Volume;
use orch_core::store::State as Store;
use orch_core::volumes::volume_binding::awaited_nodes;
use orch_core::volumes::volume_lifecycle::defaults::find_writer;
use orch_core::volumes::volume_lifecycle::recovery::{Source, blocker, lost_volumes, undecided};
use orch_core::volumes::volume_lifecycle::recovery_plan::Plan;
use orch_core::volumes::volume_lifecycle::{
    default_repository, named_repositories, read_repository,
};

use super::snapshots;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::convert::snapshots::picked;
use crate::error::ApiError;
use crate::wire::extract::Params;

/// `GET /orch/volume-recovery?node=NAME&repository=SECRET&writer=ID`. Without a node, it is for the
/// whole cluster, and includes the volumes that only a repository has.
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
        restored: state
            .cluster()
            .is_some_and(|cluster| !cluster.forks.is_empty()),
        ..orch::VolumeRecovery::default()
    };
    if !plan.awaited_nodes.is_empty() || (!node.is_empty() && lost_volumes(&state).is_empty()) {
        return Ok(Json(plan));
    }
    let given = |key| Some(params.text(key)).filter(|text| !text.is_empty());
    let mut named = named_repositories(&state, None);
    if let Some(secret) = given("repository") {
        read_repository(&state, secret).map_err(ApiError::bad_request)?;
        named.entry(secret.to_owned()).or_default();
    }
    plan.repositories = named.keys().cloned().collect();
    let readings = snapshots::read_named(&api, &manager, named).await;
    let unread: Vec<String>;
    (unread, plan.errors) = readings.errors.into_iter().unzip();
    let writer = given("writer").map(|prefix| find_writer(&readings.repositories, prefix));
    let writer = writer.transpose().map_err(ApiError::bad_request)?;
    // Reading the repositories may have taken minutes.
    let state = manager.state();
    let decided = Plan::new(&state, &readings.repositories, writer.as_ref());
    let entries = decided
        .sources
        .keys()
        .map(|name| entry(&state, &decided, name, &unread));
    plan.volumes = entries
        .filter(|entry| node.is_empty() || entry.node == node)
        .collect();
    if node.is_empty() {
        for (name, skipped) in decided.skipped {
            plan.skipped.push(orch::SkippedVolume {
                name,
                reason: skipped.reason,
                needed: skipped.is_needed,
                removed: skipped.is_removed,
            });
        }
    }
    Ok(Json(plan))
}

fn entry(state: &Store, plan: &Plan<'_>, name: &String, unread: &[String]) -> orch::LostVolume {
    let mut entry = orch::LostVolume {
        name: name.clone(),
        snapshot: plan.picks.get(name).map(|pick| picked(state, pick)),
        blocked_by: blocker(state, name, &plan.sources).unwrap_or_default(),
        doubt: plan.doubts.get(name).cloned().unwrap_or_default(),
        unrecorded: state.volume(name).is_none(),
        companions: plan.companions(state, name),
        ..orch::LostVolume::default()
    };
    if let Some(volume) = state.volume(name) {
        node_of(volume).clone_into(&mut entry.node);
        entry.known_operations = (volume.operation.iter())
            .chain(volume.outcome.iter().map(|outcome| &outcome.id))
            .map(ToString::to_string)
            .collect();
        entry.repository_unread =
            may_have_unread_backup(state, volume, unread, entry.snapshot.as_ref());
    }
    if let Some(Source::Copy(copy)) = plan.sources.get(name) {
        entry.snapshot = None;
        entry.copy = Some(orch::SurvivingCopy {
            id: copy.id.to_string(),
            node: copy.place.hostname.clone(),
            node_id: copy.place.node.to_string(),
            as_of: copy.as_of.map(rfc3339),
        });
    }
    entry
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
