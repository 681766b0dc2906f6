//! What the web UI can change. Each action is a command like those of the API, so the leader checks
//! the login's rights, and the gate writes the audit log.

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use http::HeaderMap;
use orch_core::control::{Command, find_node, find_service};
use orch_core::objects::node::Availability;
use orch_core::objects::service::ServiceMode;
use orch_core::objects::{Node, NodeSpec, Service};
use orch_core::store::State as Store;
use orchd_cluster::manager::now;
use serde::Deserialize;

use super::login::is_from_the_page;
use crate::access::caller::Caller;
use crate::access::identity::Limit;
use crate::access::table;
use crate::audit::Change;
use crate::context::Api;
use crate::error::ApiError;
use crate::handlers::networking::net::ejections::check_canary;
use crate::wire::extract::{JsonBody, Path};

const OF_SERVICES: [&str; 5] = ["restart", "scale", "promote", "rollback", "run"];
const OF_NODES: [&str; 2] = ["drain", "activate"];

/// What the user has confirmed.
#[derive(Deserialize)]
struct Confirmation {
    /// The object's version when the question was asked. A rollback that another user has made
    /// meanwhile would otherwise be undone.
    revision: u64,
    replicas: Option<u64>,
}

pub fn router(api: Api) -> Router {
    let mut router = Router::new();
    for (kind, actions) in [("services", &OF_SERVICES[..]), ("nodes", &OF_NODES)] {
        for &action in actions {
            let handler =
                move |api, caller, id, headers, body| act(api, caller, id, headers, (action, body));
            router = router.route(&format!("/{kind}/{{id}}/{action}"), post(handler));
        }
    }
    router.with_state(api)
}

async fn act(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    headers: HeaderMap,
    (action, JsonBody(body)): (&'static str, JsonBody),
) -> Result<(), ApiError> {
    check_origin(&headers)?;
    let invalid = |error| ApiError::bad_request(format!("invalid action: {error}"));
    let confirmed: Confirmation = serde_json::from_value(body).map_err(invalid)?;
    let manager = api.manager()?;
    manager.catch_up().await;
    let state = manager.state();
    let command = match OF_NODES.contains(&action) {
        true => of_node(&*find_node(&state, &id)?, action, confirmed.revision),
        false => of_service(&*find_service(&state, &id)?, action, &confirmed),
    };
    if matches!(command, Some(Command::PromoteService { .. })) {
        let service = find_service(&state, &id)?;
        check_canary(&manager, &state, &service).await?;
    }
    let unfit = || ApiError::bad_request(format!("{action} is not possible in the current state"));
    caller.run(&manager, command.ok_or_else(unfit)?).await?;
    Ok(())
}

/// Refuses a change that another site has asked for.
pub fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    is_from_the_page(headers)
        .then_some(())
        .ok_or_else(|| ApiError::forbidden("cross-origin requests are not allowed"))
}

/// Whether the gate admits a login to the route with this pattern. The browser asks for nothing
/// else, because each refusal is audited.
pub fn may_call(caller: &Caller, pattern: &str) -> bool {
    table::web_ui()
        .any(|route| route.pattern == pattern && caller.identity().objection(Some(route)).is_none())
}

/// The image that a rollback returns to, and the fields that it changes.
pub fn rollback_effects(state: &Store, service: &Service) -> Vec<String> {
    let Some(previous) = &service.previous_spec else {
        return Vec::new();
    };
    let [from, to] = [&service.spec, &**previous].map(|spec| {
        let image = &spec.task.container.image;
        image.split_once("@sha256:").map_or_else(
            || image.clone(),
            |(name, digest)| format!("{name} ({digest:.12})"),
        )
    });
    let mut effects = vec![match from == to {
        true => format!("The image stays {to}."),
        false => format!("The image changes from {from} to {to}."),
    }];
    let (id, version) = (service.id.clone(), service.meta.version);
    let fields = Change::of(state, &Command::RollbackService { id, version }).fields;
    effects.extend((!fields.is_empty()).then(|| format!("Changes: {}.", fields.join(", "))));
    effects
}

/// The actions that a login can take on a service now.
pub fn for_service(state: &Store, caller: &Caller, service: &Service) -> Vec<&'static str> {
    let any = Confirmation {
        revision: service.meta.version,
        replicas: Some(0),
    };
    allowed(state, caller, &OF_SERVICES, |action| {
        of_service(service, action, &any)
    })
}

/// The same for a node.
pub fn for_node(state: &Store, caller: &Caller, node: &Node) -> Vec<&'static str> {
    allowed(state, caller, &OF_NODES, |action| {
        of_node(node, action, node.meta.version)
    })
}

fn allowed(
    state: &Store,
    caller: &Caller,
    actions: &[&'static str],
    command: impl Fn(&str) -> Option<Command>,
) -> Vec<&'static str> {
    let may_act = caller.identity().limit == Limit::None;
    let is_allowed = |command: Command| caller.actor().authorize(state, now(), &command).is_ok();
    let actions = actions.iter().copied();
    actions
        .filter(|action| may_act && command(action).is_some_and(is_allowed))
        .collect()
}

fn of_service(service: &Service, action: &str, confirmed: &Confirmation) -> Option<Command> {
    let (id, version, is_job) = (service.id.clone(), confirmed.revision, service.runs_once());
    let mut spec = Box::new(service.spec.clone());
    match (action, &mut spec.mode) {
        ("run", _) if is_job => return Some(Command::RunService(id)),
        _ if is_job => return None,
        ("promote", _) => {
            return service
                .canary()
                .map(|_| Command::PromoteService { id, version });
        }
        ("rollback", _) => {
            return service
                .previous_spec
                .as_ref()
                .map(|_| Command::RollbackService { id, version });
        }
        ("restart", _) => spec.task.force_update = spec.task.force_update.wrapping_add(1),
        ("scale", ServiceMode::Replicated { replicas }) => *replicas = confirmed.replicas?,
        _ => return None,
    }
    Some(Command::UpdateService {
        id,
        version,
        spec,
        credentials: None,
    })
}

fn of_node(node: &Node, action: &str, version: u64) -> Option<Command> {
    let availability = match action {
        "drain" => Availability::Drain,
        _ => Availability::Active,
    };
    (node.spec.availability != availability).then(|| Command::UpdateNode {
        id: node.id.clone(),
        version,
        spec: NodeSpec {
            availability,
            ..node.spec.clone()
        },
    })
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;

    use super::*;

    #[test]
    fn rollback_tells_two_versions_of_one_tag_apart() {
        let mut web = fixtures::service(1, "web");
        web.spec.task.container.image = format!("web:1@sha256:{}", "a".repeat(64));
        web.previous_spec = Some(web.spec.clone().into());
        web.spec.task.container.image = format!("web:1@sha256:{}", "b".repeat(64));
        assert_eq!(
            rollback_effects(&Store::default(), &web),
            ["The image changes from web:1 (bbbbbbbbbbbb) to web:1 (aaaaaaaaaaaa)."]
        );
    }
}
