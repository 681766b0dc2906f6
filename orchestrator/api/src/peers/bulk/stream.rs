//! The two-way streams between the worker and the source of a move.

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, StatusCode};
use hyper::upgrade::{self, Upgraded};
use hyper_util::rt::TokioIo;
use orch_core::base::ids::{CopyId, NodeId};
use orchd_cluster::rpc::control::Control;
use orchd_node::volumes::{OPERATIONS_PATH, UPGRADE_PROTOCOL};
use tokio::io::copy_bidirectional_with_sizes;

use crate::context::Api;
use crate::engine::upstream::exchange;
use crate::error::ApiError;
use crate::server::connections::UnderWay;
use crate::wire::extract::Path;

const BUFFER: usize = 256 << 10;

fn parse(id: &str) -> Result<CopyId, ApiError> {
    CopyId::parse(id).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// On a manager: connects the worker of an operation to its source, for as long as that lasts.
pub(super) async fn relay(
    manager: &Control,
    (receiver, id): (&NodeId, &str),
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let id = parse(id)?;
    let operation = manager.state().operation(&id).cloned();
    // This manager may be behind the leader. The worker tries again.
    let source = operation
        .filter(|of| of.worker == *receiver)
        .and_then(|of| of.source.clone());
    let source = source.ok_or_else(|| ApiError::forbidden("this node has no such operation"))?;
    let onward = Request::post(format!("{OPERATIONS_PATH}/{id}")).header(HOST, "orchd");
    let onward = onward
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, UPGRADE_PROTOCOL);
    let broken = |error: &dyn std::fmt::Display| {
        ApiError::unavailable(format!("the volume's node cannot be reached: {error}"))
    };
    let onward = onward.body(Body::empty()).map_err(|error| broken(&error))?;
    let response = exchange(manager.connect_to(&source).await?, onward).await;
    let upgraded = upgrade::on(response.map_err(|error| broken(&error))?).await;
    let mut source = TokioIo::new(upgraded.map_err(|error| broken(&error))?);
    let mut states = manager.manager().watch();
    Ok(switch(request, async move |mut worker| {
        tokio::select! {
            _ = copy_bidirectional_with_sizes(&mut worker, &mut source, BUFFER, BUFFER) => {}
            _ = states.wait_for(|state| state.operation(&id).is_none()) => {}
        }
    }))
}

/// On the source: hands the stream to its agent.
pub(super) async fn serve(
    State(api): State<Api>,
    Path(id): Path,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let volumes = api.daemon.volumes();
    let volumes = volumes.ok_or_else(|| ApiError::unavailable("this node's agent is starting"))?;
    let id = parse(&id)?;
    Ok(switch(request, async move |stream| {
        volumes.serve(&id, stream).await
    }))
}

/// Agrees to an upgrade. The connection counts as used until `work` is done with it.
fn switch<F: Future<Output = ()> + Send>(
    mut request: Request<Body>,
    work: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response {
    let under_way = request.extensions().get::<UnderWay>().cloned();
    let upgrading = upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Ok(upgraded) = upgrading.await {
            work(TokioIo::new(upgraded)).await;
        }
        drop(under_way);
    });
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, UPGRADE_PROTOCOL)];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}
