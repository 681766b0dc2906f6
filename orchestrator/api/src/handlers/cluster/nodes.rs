//! `/nodes`.

use std::time::Duration;

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use orch_api_types::orch;
use orch_core::cluster::level::Level;
use orch_core::control::{Command, find_node};
use orch_core::objects::Node;
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::drain_progress;
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::cluster::Authorities;
use crate::convert::node::Managers;
use crate::convert::{node, words};
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::{JsonBody, Params, Path};
use crate::wire::filters::Filters;
use crate::wire::list::{self, element};

/// Time that the removal of a node waits for its demotion.
const DEMOTION: Duration = Duration::from_secs(10);

/// `GET /nodes`.
pub async fn all(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Response, ApiError> {
    let control = api.manager()?;
    let managers = Managers::seen_by(control.manager());
    let state = control.state();
    let filters = parse_filters(params.text("filters"))?;
    let authorities = authorities(&state);
    let nodes = state.nodes().cloned().collect();
    let show = move |found: &Arc<Node>| match fits(&filters, found) {
        true => element(render(&state, found, &managers, &authorities)),
        false => Ok(None),
    };
    list::answer(turns, nodes, show).await
}

/// `GET /nodes/{id}`.
pub async fn inspect(State(api): State<Api>, Path(id): Path) -> Result<Json<Value>, ApiError> {
    let control = api.manager()?;
    let state = control.state();
    let found = find_node(&state, &id)?;
    let managers = Managers::seen_by(control.manager());
    Ok(Json(render(
        &state,
        &found,
        &managers,
        &authorities(&state),
    )))
}

/// `POST /nodes/{id}/update`.
pub async fn update(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let version = params.version("node")?;
    let id = find_node(&manager.state(), &id)?.id.clone();
    let spec = node::decode(&body)?;
    caller
        .run(&manager, Command::UpdateNode { id, version, spec })
        .await?;
    Ok(())
}

/// `DELETE /nodes/{id}`.
pub async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let force = params.flag("force");
    let id = find_node(&manager.state(), &id)?.id.clone();
    // A client that demotes a node and then removes it need not know that demotions take time.
    let mut states = manager.manager().watch();
    let demoted = states.wait_for(|state| {
        let node = state.node(&id);
        node.is_none_or(|node| !node.is_being_demoted())
    });
    if tokio::time::timeout(DEMOTION, demoted).await.is_err() {
        tracing::debug!(node = %id, "its demotion takes long");
    }
    caller
        .run(&manager, Command::RemoveNode { id, force })
        .await?;
    Ok(())
}

/// `GET /orch/versions`: the cluster's level, and each node's version of orchd and problem.
pub async fn versions(State(api): State<Api>) -> Result<Json<orch::Versions>, ApiError> {
    let state = api.manager()?.state();
    let levels = state
        .nodes()
        .flat_map(|node| &node.description)
        .map(|host| host.level);
    let newest = levels.fold(state.level(), Level::max);
    let nodes = state.nodes().map(|found| {
        let known = found.description.as_ref();
        orch::NodeVersion {
            id: found.id.to_string(),
            name: found.name().to_owned(),
            version: known.map(|host| host.orchd.clone()).unwrap_or_default(),
            level: known.map_or(0, |host| host.level.0),
            behind: found.is_below(newest),
            problem: node::problem(found).to_owned(),
        }
    });
    Ok(Json(orch::Versions {
        level: state.level().0,
        nodes: nodes.collect(),
    }))
}

/// `GET /orch/in-force`: whether the data planes of all ready nodes have what the cluster's state
/// says.
pub async fn in_force(State(api): State<Api>) -> Result<Json<orch::InForce>, ApiError> {
    let manager = api.manager()?;
    let in_force = manager.is_in_force(manager.state().version()).await?;
    Ok(Json(orch::InForce { in_force }))
}

/// A node as Docker shows it. While it is being drained, its status message has the progress.
fn render(state: &Store, found: &Node, managers: &Managers, authorities: &Authorities) -> Value {
    let mut shown = node::render(found, managers, authorities);
    if found.status.message.is_empty()
        && let Some(progress) = drain_progress(state, found)
    {
        let unnamed = found
            .current_fault()
            .filter(|unfit| !progress.contains(&unfit.cause));
        shown["Status"]["Message"] = json!(match unnamed {
            Some(unfit) => format!("{}; {progress}", unfit.cause),
            None => progress,
        });
    }
    shown
}

fn authorities(state: &Store) -> Authorities {
    let cluster = state.cluster();
    cluster.map_or_else(Authorities::default, |cluster| Authorities::of(cluster))
}

fn parse_filters(text: &str) -> Result<Filters, ApiError> {
    let accepted = ["id", "label", "node.label", "membership", "name", "role"];
    let mut filters = Filters::parse(text, &accepted)?;
    filters.words("role", &["worker", "manager"])?;
    filters.words("membership", &["accepted", "pending"])?;
    Ok(filters)
}

fn fits(filters: &Filters, node: &Node) -> bool {
    let description = node.description.clone().unwrap_or_default();
    filters.any("id", |prefix| node.id.as_str().starts_with(prefix))
        && filters.any("name", |prefix| description.hostname.starts_with(prefix))
        && filters.any("role", |role| words::word(words::ROLES, node.serves_as()) == role)
        // The store has only nodes that were accepted.
        && filters.any("membership", |membership| membership == "accepted")
        && filters.labels("label", &description.engine_labels)
        && filters.labels("node.label", &node.spec.labels)
}
