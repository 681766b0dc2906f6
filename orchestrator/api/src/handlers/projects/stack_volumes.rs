//! `/orch/stacks/{name}/volumes`: the volumes of a stack on all nodes.
//!
//! The nodes are asked, because their reports are up to 10 s old, and a deployment must know
//! whether a task has just written to a volume.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use http::Method;
use orch_api_types::orch::{NodeVolume, StackVolumes};
use orch_api_types::{DriverConfig, Labels};
use orch_content::digest_of;
use orch_content::unpack::Writes;
use orch_core::control::{Command, VolumeCommand, check_volume_removal};
use orch_core::objects::Node;
use orch_core::objects::ownership::{COPY_OF, has_inherited_labels, is_created_by, is_named_after};
use orch_core::objects::token::stack_of;
use orch_core::volumes::volume_binding::unavailability;
use orch_core::volumes::volume_lifecycle::users_by_volume;
use orchd_cluster::rpc::control::Control;
use orchd_node::engine::EngineVolume;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::handlers::volumes;
use crate::peers::call;
use crate::wire::extract::{Params, Path};

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/stack-volumes/{stack}";
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// `GET`: the stack's volumes, and any others in `names=A,B`. With `prefixed=1`, a node that does
/// not respond contributes all that are named like the stack's: its reports have no labels.
/// With `report=1`, the nodes that have written volumes also send their next report at once.
/// With `permitted=1`, names that the caller may not use are left out instead of refused.
/// With `copies=1`, also those that were restored under a name with the stack's prefix.
pub async fn list(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    mut params: Params,
) -> Result<Json<StackVolumes>, ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    if params.flag("permitted") {
        let mut own = Vec::from_iter(names(&params));
        own.retain(|name| {
            caller
                .actor()
                .authorize_volume(&state, &stack, name)
                .is_ok()
        });
        params.set("names", &own.join(","));
    }
    authorize(&manager, &caller, &stack, &params)?;
    let mut found = ask_all(manager, Method::GET, &stack, &params).await;
    found.volumes.retain(|copy| {
        is_created_by(&copy.labels, &stack)
            || caller
                .actor()
                .authorize_volume(&state, &stack, &copy.name)
                .is_ok()
    });
    if !caller.sees_all() {
        // A weak password could be guessed from its digest.
        found.volumes.iter_mut().for_each(|copy| copy.driver = None);
    }
    found
        .lost
        .extend(names(&params).into_iter().filter_map(|name| {
            let reason = unavailability(&state, state.volume_by_name(name)?)?;
            Some((name.to_owned(), reason))
        }));
    Ok(Json(found))
}

/// `DELETE`: removes the stack's volumes and the anonymous ones that are in `names=A,B`.
pub async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    params: Params,
) -> Result<Json<StackVolumes>, ApiError> {
    let manager = api.manager()?;
    authorize(&manager, &caller, &stack, &params)?;
    let run = |command| caller.run(&manager, command);
    Ok(Json(delete(&manager, &stack, params, run).await?))
}

/// Deletes the volumes in `names=A,B` on all nodes. `run` has the leader remove a volume's record.
pub(crate) async fn delete<F: Future<Output = Result<Option<String>, ApiError>>>(
    manager: &Control,
    stack: &str,
    mut params: Params,
    run: impl Fn(Command) -> F,
) -> Result<StackVolumes, ApiError> {
    let mut kept = spare_shared(manager, stack, &mut params);
    kept.extend(spare_mounted(manager, &mut params).await?);
    let before = manager.state();
    for name in names(&params) {
        if manager.state().volume_by_name(name).is_some() {
            run(Command::Volume(VolumeCommand::Remove(name.to_owned()))).await?;
        }
    }
    // A node that is down holds up no project that it has never had.
    let is_needed = |node: &Node| {
        let has_copy = |name: &str| {
            let mut listed = before
                .volume_by_name(name)
                .into_iter()
                .flat_map(|it| it.nodes());
            node.has_volume(name) || listed.any(|id| *id == node.id)
        };
        node.may_serve() || names(&params).into_iter().any(has_copy)
    };
    let mut removed = ask(manager, Method::DELETE, stack, &params, is_needed).await;
    removed.errors.extend(kept);
    Ok(removed)
}

/// Takes the stack's untracked volumes that other services mount out of `names`, and returns an
/// error for each. A deployer does not see those services, and they may have no container now.
fn spare_shared(manager: &Control, stack: &str, params: &mut Params) -> Vec<String> {
    let state = manager.state();
    let users = users_by_volume(&state, names(params));
    let (shared, own): (Vec<&str>, Vec<&str>) = names(params).into_iter().partition(|name| {
        let users = users.get(*name).into_iter().flatten();
        let mut services = users.filter_map(|user| state.service_by_name(user));
        state.volume_by_name(name).is_none()
            && services.any(|service| stack_of(&service.spec.labels) != Some(stack))
    });
    let describe = |name: &str| format!("their nodes: a service outside of {stack} uses {name}");
    let (errors, own) = (
        Vec::from_iter(shared.into_iter().map(describe)),
        own.join(","),
    );
    params.set("names", &own);
    errors
}

/// The same for the volumes that a container has on some node, so that they keep their record and
/// all copies. Fails if the cluster still needs one of the tracked volumes.
async fn spare_mounted(manager: &Control, params: &mut Params) -> Result<Vec<String>, ApiError> {
    let (state, mut free) = (manager.state(), Vec::from_iter(names(params)));
    for name in &free {
        if state.volume_by_name(name).is_some() {
            check_volume_removal(&state, name)?;
        }
    }
    let obstacles = volumes::obstacles_to_removal(manager, params.text("names")).await;
    free.retain(|name| !obstacles.contains_key(*name));
    let free = free.join(",");
    params.set("names", &free);
    Ok(obstacles.into_values().collect())
}

fn authorize(
    manager: &Control,
    caller: &Caller,
    stack: &str,
    params: &Params,
) -> Result<(), ApiError> {
    let state = manager.state();
    let mut named = names(params).into_iter().filter(|name| !name.is_empty());
    Ok(named.try_for_each(|name| caller.actor().authorize_volume(&state, stack, name))?)
}

fn names(params: &Params) -> BTreeSet<&str> {
    params.text("names").split(',').collect()
}

pub(crate) async fn ask_all(
    manager: Control,
    method: Method,
    stack: &str,
    params: &Params,
) -> StackVolumes {
    ask(&manager, method, stack, params, |_| true).await
}

/// A node's silence is an error only if it `is_needed`.
async fn ask(
    manager: &Control,
    method: Method,
    stack: &str,
    params: &Params,
    is_needed: impl Fn(&Node) -> bool,
) -> StackVolumes {
    let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let path = format!(
        "{}?names={}&report={}&copies={}",
        NODE_PATH.replace("{stack}", &encode(stack)),
        encode(params.text("names")),
        encode(params.text("report")),
        encode(params.text("copies"))
    );
    let timeout = if method == Method::GET {
        LIST_TIMEOUT
    } else {
        REMOVE_TIMEOUT
    };
    let mut all = StackVolumes::default();
    for (node, response) in call::all(manager, method.clone(), &path, timeout).await {
        if response.is_err() && !is_needed(&node) {
            continue;
        }
        let own = response.unwrap_or_else(|error| StackVolumes {
            volumes: Vec::from_iter(
                reported(&node, stack, params).filter(|_| method == Method::GET),
            ),
            errors: vec![error.to_string()],
            ..StackVolumes::default()
        });
        all.errors.extend(
            own.errors
                .iter()
                .map(|error| format!("node {}: {error}", node.name())),
        );
        all.volumes
            .extend(own.volumes.into_iter().map(|volume| NodeVolume {
                node: node.name().to_owned(),
                reported: node.has_volume(&volume.name),
                superseded: is_superseded(manager, &node, &volume.name),
                untracked: manager.state().volume_by_name(&volume.name).is_none(),
                ..volume
            }));
    }
    all
}

fn is_superseded(manager: &Control, node: &Node, name: &str) -> bool {
    let state = manager.state();
    let current = state
        .volume_by_name(name)
        .and_then(|volume| volume.current.as_ref());
    current.is_some_and(|current| current.place.node != node.id)
}

/// The requested volumes in a node's last report.
fn reported<'a>(
    node: &'a Node,
    stack: &str,
    params: &'a Params,
) -> impl Iterator<Item = NodeVolume> + use<'a> {
    let (mut names, prefix) = (names(params), format!("{stack}_"));
    if params.text("prefixed") == "1" {
        let all = node.description.iter().flat_map(|known| &known.volumes);
        names.extend(
            all.map(String::as_str)
                .filter(|name| name.starts_with(&prefix)),
        );
    }
    names
        .into_iter()
        .filter(|name| node.has_volume(name))
        .map(|name| NodeVolume {
            name: name.to_owned(),
            unchanged: node.has_unchanged_volume(name),
            ..NodeVolume::default()
        })
}

/// Whether a volume was made from one with another name, and a stack may take it for its own.
async fn is_copy(volume: &EngineVolume, stack: &str) -> bool {
    let (name, labels) = (&volume.name, &volume.labels);
    labels.contains_key(COPY_OF)
        || (is_named_after(name, stack)
            && matches!(volumes::inventory(volume).await,
                Ok(Some(disk)) if has_inherited_labels(name, labels, &disk)))
}

/// See [`NodeVolume::driver`]. A plugin that does not respond must not fail the list.
async fn driver_of(api: &Api, volume: &EngineVolume) -> Option<DriverConfig> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Inspected {
        driver: String,
        options: Option<Labels>,
    }
    if volume.is_local && !volume.has_options {
        return Some(DriverConfig::default());
    }
    let path = format!(
        "/volumes/{}",
        utf8_percent_encode(&volume.name, NON_ALPHANUMERIC)
    );
    let response = api.upstream.get_within(&path, INSPECT_TIMEOUT).await.ok()?;
    let inspected: Inspected = serde_json::from_value(response).ok()?;
    let mut options = inspected.options.unwrap_or_default();
    for value in options.values_mut() {
        *value = digest_of(&mut value.as_bytes()).ok()?.digest.to_string();
    }
    Some(DriverConfig {
        name: inspected.driver,
        options,
    })
}

/// Responds to `GET` at [`NODE_PATH`].
pub async fn list_here(
    State(api): State<Api>,
    Path(stack): Path,
    params: Params,
) -> Result<Json<StackVolumes>, ApiError> {
    let (names, mut found) = (names(&params), StackVolumes::default());
    for volume in api.engine().volumes().await.map_err(io::Error::other)? {
        let may_be_copy = params.text("copies") == "1" && is_named_after(&volume.name, &stack);
        if is_created_by(&volume.labels, &stack)
            || names.contains(volume.name.as_str())
            || (may_be_copy && is_copy(&volume, &stack).await)
        {
            let writes = volume.writes().await;
            found.volumes.push(NodeVolume {
                driver: driver_of(&api, &volume).await,
                name: volume.name,
                labels: volume.labels,
                unchanged: writes == Writes::None,
                only_metadata_changed: writes == Writes::Metadata,
                ..NodeVolume::default()
            });
        }
    }
    let is_due = params.text("report") == "1" && found.volumes.iter().any(|copy| !copy.unchanged);
    if let Some(volumes) = api.daemon.volumes().filter(|_| is_due) {
        volumes.flush_report().await;
    }
    Ok(Json(found))
}

/// Responds to `DELETE` at [`NODE_PATH`].
pub async fn remove_here(
    State(api): State<Api>,
    Path(stack): Path,
    params: Params,
) -> Result<Json<StackVolumes>, ApiError> {
    let (names, mut own) = (names(&params), BTreeSet::new());
    for volume in api.engine().volumes().await.map_err(io::Error::other)? {
        // One that a project has adopted from Docker Compose has no owner.
        let is_own = volume.is_anonymous() || is_created_by(&volume.labels, &stack);
        if names.contains(volume.name.as_str()) && (is_own || is_copy(&volume, &stack).await) {
            own.insert(volume.name);
        }
    }
    let mut removed = StackVolumes::default();
    for (name, result) in volumes::remove_here(&api, own).await? {
        match result {
            Ok(()) => removed.volumes.push(NodeVolume {
                name,
                ..NodeVolume::default()
            }),
            Err(error) => removed.errors.push(format!("volume {name}: {error}")),
        }
    }
    Ok(Json(removed))
}
