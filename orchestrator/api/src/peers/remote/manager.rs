//! A manager's side: finds the host of a container, and carries the request there.

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use http::{HeaderValue, Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::control::{TaskContainer, find_container, task_name};
use orchd_cluster::rpc::call_back::lost;
use orchd_cluster::rpc::control::Control;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio_util::io::{ReaderStream, StreamReader};

use super::GLANCE;
use super::action::{Action, Asked, exec_id};
use super::audit::{self, Parties};
use super::ending::{Breaks, Form, with_reason};
use super::find::own_compose_task;
use super::input::Lingering;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::engine::hijack::{Duplex, Hijack};
use crate::engine::proxy::{self, Upgrade};
use crate::engine::upstream::exchange;
use crate::error::ApiError;
use crate::server::connections::UnderWay;
use crate::wire::extract;
use crate::wire::version::{ClientVersion, set_path};

/// Bytes that are read from another host at once.
const READ: usize = 32 << 10;

/// The container that a request is about.
struct Target {
    container: String,
    node: NodeId,
    task_id: TaskId,
    task: String,
    host: String,
    has_terminal: bool,
}

/// Answers requests about the containers of other hosts, and passes all others on.
pub async fn divert(
    State(api): State<Api>,
    mut request: Request<Body>,
    next: Next,
) -> Result<Response, ApiError> {
    let asked = asked(&api, request.method(), request.uri().path()).await;
    let Some(asked) = asked else {
        return Ok(next.run(request).await);
    };
    let Ok((member, manager)) = api.managing_member() else {
        if let Some(container) = own_compose_task(&api, &asked.container).await {
            set_path(&mut request, &asked.path_for_engine(&container))?;
        }
        return Ok(next.run(request).await);
    };
    let Some(target) = target(&api, &manager, &asked.container).await else {
        return Ok(next.run(request).await);
    };
    if target.node == member.node_id {
        set_path(&mut request, &asked.path_for_engine(&target.container))?;
        return Ok(next.run(request).await);
    }
    carry(&api, &manager, (&asked, &target), request).await
}

/// What a client asks, if that may concern another host.
async fn asked(api: &Api, method: &Method, path: &str) -> Option<Asked> {
    if method == Method::GET
        && let Some(container) = api.images.container_for(path)
    {
        let is_missing = api.upstream.get_unless_hung(path, GLANCE).await.is_err();
        return is_missing.then(|| Asked::image_of(container));
    }
    Asked::parse(method, path).filter(|asked| asked.action != Action::InspectImage)
}

/// The task's container that `text` means, unless this host's engine has one with that name.
async fn target(api: &Api, manager: &Control, text: &str) -> Option<Target> {
    let state = manager.state();
    let found: TaskContainer<'_> = find_container(&state, text)?;
    let is_name = !found.id.starts_with(text);
    let own = format!("/containers/{text}/json");
    if is_name && api.upstream.get_unless_hung(&own, GLANCE).await.is_ok() {
        return None;
    }
    Some(Target {
        container: found.id.to_owned(),
        node: found.node.clone(),
        task_id: found.task.id.clone(),
        task: task_name(&state, found.task),
        host: found.host(&state).to_owned(),
        has_terminal: found.task.spec.container.tty,
    })
}

async fn carry(
    api: &Api,
    manager: &Control,
    (asked, target): (&Asked, &Target),
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    let shell = asked.action.is_shell().then(|| api.shells.take());
    let shell = shell.transpose()?;
    let under_way = request.extensions().get::<UnderWay>().cloned();
    let body = audit::peek(asked, &mut request).await?;
    let client = under_way.as_ref().map(UnderWay::client).unwrap_or_default();
    let holder = request.extensions().get::<Caller>().map(Caller::identity);
    let holder = holder.filter(|identity| identity.actor.token.is_some());
    let parties = Parties {
        client: holder.map_or(client.clone(), |it| format!("{} as {client}", it.name)),
        task: target.task.clone(),
        host: target.host.clone(),
    };
    let hijack = request.extensions().get::<Hijack>().cloned();
    let upgrade = Upgrade::of(&mut request);
    address(
        &mut request,
        &asked.path_for_host(&target.container),
        &parties.client,
    )?;
    audit::log(asked, &request, &body, parties);
    let (mut response, breaks) = send(manager, target, request).await?;
    let form = form(asked.action, target, &body);
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return answer(api, (asked, target), response, (form, breaks)).await;
    }
    if let Some(under_way) = under_way {
        under_way.keep(shell);
        under_way.free_place();
    }
    let upgraded = hyper::upgrade::on(&mut response).await;
    let upgraded = upgraded.map_err(|_| ApiError::unavailable(lost(&target.host)))?;
    if let Some(hijack) = hijack {
        let engine = duplex(upgraded, plain_head(&response), form, breaks);
        return hijack.join(engine).await;
    }
    if let Some(upgrade) = upgrade {
        upgrade.join(std::future::ready(Ok(duplex(
            upgraded,
            Vec::new(),
            form,
            breaks,
        ))));
    }
    Ok(response.map(|_| Body::empty()))
}

/// Makes a client's request into one for the other host. That host chooses the version for its
/// engine. It is always asked for an upgrade, so that the head of its answer can be read as HTTP.
fn address(request: &mut Request<Body>, path: &str, client: &str) -> Result<(), ApiError> {
    match request
        .extensions()
        .get::<ClientVersion>()
        .and_then(|client| client.0)
    {
        Some(version) => set_path(request, &format!("/v{version}{path}"))?,
        None => set_path(request, path)?,
    }
    let asks_no_upgrade = request.extensions().get::<Hijack>().is_some();
    let headers = request.headers_mut();
    if asks_no_upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("tcp"));
    }
    let client = utf8_percent_encode(client, NON_ALPHANUMERIC).to_string();
    let client = HeaderValue::try_from(client).unwrap_or(HeaderValue::from_static(""));
    headers.insert(audit::CLIENT, client);
    Ok(())
}

async fn send(
    manager: &Control,
    target: &Target,
    request: Request<Body>,
) -> Result<(Response<Incoming>, Breaks), ApiError> {
    let stream = manager.connect_to(&target.node).await?;
    let mut breaks = Breaks {
        interruption: Box::pin(manager.interruption(target.node.clone(), target.task_id.clone())),
        exec: request.extensions().get().cloned(),
        lost: lost(&target.host),
    };
    let response = tokio::select! {
        reason = &mut breaks.interruption => Err(reason),
        response = exchange(stream, request) => response.map_err(|_| lost(&target.host)),
    };
    Ok((response.map_err(ApiError::unavailable)?, breaks))
}

/// The form of a successful answer. `body` is that of the request.
fn form(action: Action, target: &Target, body: &Value) -> Form {
    if action == Action::StartExec {
        Form::of_process(audit::field(body, "Tty") == Some(&Value::Bool(true)))
    } else if matches!(action, Action::Attach | Action::Logs) {
        Form::of_process(target.has_terminal)
    } else {
        Form::Other
    }
}

/// The answer for the client, if the connection is not taken over.
async fn answer(
    api: &Api,
    (asked, target): (&Asked, &Target),
    response: Response<Incoming>,
    (form, breaks): (Form, Breaks),
) -> Result<Response, ApiError> {
    let (head, body) = response.into_parts();
    let form = if head.status.is_success() {
        form
    } else {
        Form::Other
    };
    let body = Body::from_stream(with_reason(
        Body::new(body).into_data_stream(),
        form,
        breaks,
    ));
    let id = match (asked.action, head.status.is_success()) {
        (Action::CreateExec, true) => "Id",
        (Action::InspectExec, true) => "ID",
        (Action::Inspect, true) => "Image",
        (_, _) => return Ok(Response::from_parts(head, body)),
    };
    let unreadable = || ApiError::unavailable(lost(&target.host));
    let body = extract::read(body).await.map_err(|_| unreadable())?;
    let mut described: Value = serde_json::from_slice(&body).map_err(|_| unreadable())?;
    let own = described[id].as_str().ok_or_else(unreadable)?;
    if asked.action == Action::Inspect {
        api.images.remember(own, &target.container);
        return Ok(proxy::reframed(head, body));
    }
    described[id] = json!(exec_id(own, &target.container));
    Ok(proxy::reframed(head, format!("{described}\n")))
}

/// The head that an engine sends to a client that has not asked for an upgrade.
fn plain_head(upgraded: &Response<Incoming>) -> Vec<u8> {
    let kind = upgraded.headers().get(CONTENT_TYPE);
    let kind = kind.map_or(
        &b"application/vnd.docker.raw-stream"[..],
        HeaderValue::as_bytes,
    );
    [b"HTTP/1.1 200 OK\r\nContent-Type: ", kind, b"\r\n\r\n"].concat()
}

/// The connection to the other host, with `head` before its output and a reason after it.
fn duplex(upgraded: Upgraded, head: Vec<u8>, form: Form, breaks: Breaks) -> impl Duplex {
    let (output, input) = tokio::io::split(TokioIo::new(upgraded));
    let output = with_reason(ReaderStream::with_capacity(output, READ), form, breaks);
    // An error would close the client's socket before it has read the reason.
    let output = output.take_while(|piece| std::future::ready(piece.is_ok()));
    let output = stream::iter([Ok(head.into())]).chain(output);
    tokio::io::join(StreamReader::new(output), Lingering::new(input))
}
