//! The socket that the engine calls.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use orchd_loops::keep;
use orchd_standin::protocol::{CONTENT_TYPE, ENDPOINT_INFO, failure, fixed_answer};
use tokio::net::UnixListener;

use super::protocol::{self, Call, EndpointRef};
use super::{Driver, PluginError};
use crate::netplane::NetPlaneError;
use crate::sockets::Socket;

/// Serves the driver at all these sockets. Never ends by itself.
pub async fn serve(driver: Driver, sockets: Vec<Socket>) {
    let app = Router::new().fallback(call).with_state(driver);
    let each = sockets.into_iter().map(|socket| {
        // Its file is removed when this ends.
        let handles = (Arc::new(socket), app.clone());
        keep("network driver", handles, |(socket, app)| async move {
            if let Err(error) = accept(&socket, app).await {
                tracing::error!(%error, "cannot serve the engine's network driver");
            }
        })
    });
    futures_util::future::join_all(each).await;
}

/// Listens on a duplicate, so that the socket outlives a panic.
async fn accept(socket: &Socket, app: Router) -> io::Result<()> {
    let duplicate = socket.listener.as_fd().try_clone_to_owned()?;
    axum::serve(UnixListener::from_std(duplicate.into())?, app).await
}

async fn call(State(driver): State<Driver>, uri: Uri, body: Bytes) -> Response {
    let path = uri.path();
    if path == ENDPOINT_INFO
        && let Ok(EndpointRef { endpoint }) = serde_json::from_slice(&body)
    {
        driver.correct_hosts_file(&endpoint).await;
    }
    if let Some(answer) = fixed_answer(path) {
        return reply(StatusCode::OK, answer.to_owned());
    }
    let call = match Call::parse(path, &body) {
        None => return reply(StatusCode::NOT_FOUND, failure("no such method")),
        Some(Err(error)) => {
            let words = format!("malformed request: {error}");
            return reply(StatusCode::BAD_REQUEST, failure(&words));
        }
        Some(Ok(call)) => call,
    };
    tracing::debug!(path, ?call, "the engine calls");
    // In a separate task, so that the call is completed even if the engine hangs up.
    let work = tokio::spawn(async move { driver.carry_out(call).await });
    match work.await {
        Ok(Ok(answer)) => reply(StatusCode::OK, answer.to_string()),
        Ok(Err(error)) => {
            log(path, &error);
            let words = error.to_string();
            // By the status, `restart_fallen` finds containers that can start later.
            match error.is_temporary() {
                true => reply(StatusCode::SERVICE_UNAVAILABLE, failure(&words)),
                false => reply(StatusCode::OK, protocol::error(path, &words).to_string()),
            }
        }
        Err(error) => {
            tracing::error!(path, %error, "a request from the engine failed");
            let words = error.to_string();
            reply(StatusCode::INTERNAL_SERVER_ERROR, failure(&words))
        }
    }
}

fn log(path: &str, error: &PluginError) {
    match error {
        // Containers may end while orchd stops. Their endpoints are cleaned up after its start.
        PluginError::Plane(NetPlaneError::Closed) => {
            tracing::warn!(path, %error, "cannot answer a call of the engine");
        }
        PluginError::Plane(_)
        | PluginError::Ledger(_)
        | PluginError::Answer(_)
        | PluginError::Listeners(_) => {
            tracing::error!(path, %error, "cannot answer a call of the engine");
        }
        PluginError::NotMember
        | PluginError::Starts
        | PluginError::Fails(_)
        | PluginError::HandMade
        | PluginError::UnknownNetwork(_)
        | PluginError::UnknownPool { .. }
        | PluginError::BadAddress(_)
        | PluginError::NotAttachable(_)
        | PluginError::AddressInUse(_)
        | PluginError::PortTaken { .. }
        | PluginError::Protocol(_)
        | PluginError::Refused { .. }
        | PluginError::NoManager { .. }
        | PluginError::NoAddress(_)
        | PluginError::UnknownEndpoint(_)
        | PluginError::NoEndpointAddress(_) => tracing::info!(path, %error, "refused"),
    }
}

fn reply(status: StatusCode, body: String) -> Response {
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::Value;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;

    use super::*;
    use crate::sockets::Sockets;

    /// Sends `request` as it stands and returns the status line and the body.
    async fn exchange(socket: &Path, request: &str) -> (String, Value) {
        let mut stream = UnixStream::connect(socket).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (
            head.lines().next().unwrap().to_owned(),
            serde_json::from_str(body).unwrap(),
        )
    }

    #[tokio::test]
    async fn driver_calls_are_answered_with_any_http_framing() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("orchd.sock");
        let driver = Driver::default();
        driver.dismiss();
        let served = Sockets::default().listen(&socket).unwrap();
        let _server = tokio::spawn(serve(driver, vec![served]));

        let head =
            |path: &str| format!("POST /{path} HTTP/1.1\r\nHost: d\r\nConnection: close\r\n");
        let (status, body) = exchange(&socket, &format!("{}\r\n", head("Plugin.Activate"))).await;
        assert!(status.contains("200"), "{status}");
        assert_eq!(body["Implements"][0], "NetworkDriver");

        let chunked = format!(
            "{}Transfer-Encoding: chunked\r\n\r\n2\r\n{{}}\r\n0\r\n\r\n",
            head("IpamDriver.GetCapabilities")
        );
        let (status, body) = exchange(&socket, &chunked).await;
        assert!(status.contains("200"), "{status}");
        assert_eq!(body["RequiresMACAddress"], false);

        let sized = format!(
            "{}Content-Length: 2\r\n\r\n{{}}",
            head("NetworkDriver.Nonsense")
        );
        let (status, _) = exchange(&socket, &sized).await;
        assert!(status.contains("404"), "{status}");

        let malformed = format!("{}Content-Length: 1\r\n\r\n{{", head("NetworkDriver.Join"));
        let (status, body) = exchange(&socket, &malformed).await;
        assert!(
            status.contains("400") && body["Err"].is_string(),
            "{status} {body}"
        );
    }
}
