//! The side of a task's host: connects to managers that ask for it, and answers their requests
//! about this node's tasks. The rest of the engine stays out of their reach.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use http::{Request, StatusCode};
use orchd_daemon::Membership;
use orchd_link::call_back::CallBack;
use orchd_node::engine::labels;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

use super::action::{Action, Asked, is_id};
use super::audit::{self, Parties};
use crate::accept::Server;
use crate::context::Api;
use crate::engine::proxy;
use crate::engine::upstream::DESCRIPTION_LIMIT;
use crate::error::ApiError;
use crate::handlers::containers;
use crate::peers::logs::TASK_LOG;
use crate::server::client::Client;
use crate::server::connections::{Limits, Places};
use crate::wire::version::set_path;

/// Answers the managers until `shutdown`.
pub async fn answer_managers(api: Api, router: Router, shutdown: CancellationToken) {
    let mut call_backs = api.daemon.call_backs();
    // The managers count as one client, which may have half of the places.
    let limits = Limits {
        connections: 2 * Limits::default().connections,
        ..Limits::default()
    };
    let server = Server::new(router, Places::new(limits), limits);
    while let Some(next) = shutdown.run_until_cancelled(call_backs.recv()).await {
        match next {
            Ok(call_back) => {
                let answering = call(server.clone(), call_back);
                tokio::spawn(shutdown.clone().run_until_cancelled_owned(answering));
            }
            Err(RecvError::Lagged(count)) => {
                tracing::warn!(
                    count,
                    "too many concurrent requests from managers: some will time out"
                );
            }
            Err(RecvError::Closed) => return,
        }
    }
}

async fn call(server: Server, call_back: CallBack) {
    let manager = call_back.manager();
    match call_back.connect().await {
        Ok(stream) => {
            if let Err(error) = server.serve_opened(stream, Client::Managers).await {
                tracing::debug!(manager, %error, "a connection to a manager ended");
            }
        }
        Err(error) => {
            tracing::warn!(manager, %error, "cannot open the connection that a manager requested")
        }
    }
}

/// Answers a request about one of this node's tasks.
pub async fn answer(
    State(api): State<Api>,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    let host = orchd_node::host::name();
    let asked = Asked::parse(request.method(), request.uri().path());
    let is_task_log = request.headers_mut().remove(TASK_LOG).is_some()
        && asked.as_ref().is_some_and(|it| it.action == Action::Logs);
    if api.daemon.options().no_remote_exec && !is_task_log {
        return Err(ApiError::forbidden(format!(
            "node {host} does not allow remote access to its containers (--no-remote-exec). Run \
             the command on that node"
        )));
    }
    let asked = asked.filter(|asked| is_id(&asked.container));
    let asked = asked.ok_or_else(|| {
        let (method, path) = (request.method(), request.uri().path());
        ApiError::forbidden(format!("{method} {path} is not allowed from another node"))
    })?;
    let (task, image) = task_of(&api, &asked).await?;
    let body = audit::peek(&asked, &mut request).await?;
    let client = request.headers_mut().remove(audit::CLIENT);
    let client = client.map(|name| {
        percent_decode(name.as_bytes())
            .decode_utf8_lossy()
            .into_owned()
    });
    let client = client.unwrap_or_default();
    if !is_task_log {
        audit::log(&asked, &request, &body, Parties { client, task, host });
    }
    let path = match asked.action == Action::InspectImage {
        true => format!("/images/{image}/json"),
        false => asked.path_for_engine(&asked.container),
    };
    set_path(&mut request, &path)?;
    match asked.action == Action::Inspect {
        true => containers::inspect(State(api), request).await,
        false => proxy::forward(&api.upstream, request).await,
    }
}

/// The name of the task that a request is about, and the id of its image. Refuses all other
/// containers of the engine.
async fn task_of(api: &Api, asked: &Asked) -> Result<(String, String), ApiError> {
    let get = async |path: String| api.upstream.get_within(&path, DESCRIPTION_LIMIT).await;
    let container = &asked.container;
    let unknown = || {
        ApiError::new(
            StatusCode::NOT_FOUND,
            format!("No such container: {container}"),
        )
    };
    if let Some(exec) = &asked.exec
        && get(format!("/exec/{exec}/json")).await?["ContainerID"] != container.as_str()
    {
        return Err(unknown());
    }
    let Membership::Member(member) = api.daemon.membership() else {
        return Err(unknown());
    };
    // An inspection would wait for the container's lock, which the engine holds during a copy.
    let filters = json!({ "id": [container] }).to_string();
    let filters = utf8_percent_encode(&filters, NON_ALPHANUMERIC);
    let listed = get(format!("/containers/json?all=1&filters={filters}")).await?;
    let mut listed = listed.as_array().into_iter().flatten();
    let found = listed.find(|found| found["Id"] == container.as_str());
    let found = found.ok_or_else(unknown)?;
    let labels = &found["Labels"];
    let name = labels[labels::TASK_NAME].as_str();
    let name = name.filter(|_| labels[labels::NODE_ID] == member.node_id.as_str());
    let image = found["ImageID"].as_str().unwrap_or_default();
    Ok((name.ok_or_else(unknown)?.to_owned(), image.to_owned()))
}
