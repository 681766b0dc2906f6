//! Attach and exec of clients that do not ask for an upgrade. The engine answers 200 and then uses
//! the connection for raw bytes, not HTTP. So orchd passes everything after such a request through.

use std::future;

use axum::body::Body;
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING, UPGRADE};
use http::{Method, Request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::error::ApiError;
use crate::wire::extract::read_within;
use crate::wire::version::split_path;

/// Largest body in bytes. No client needs more to say what to run or to attach.
const BODY_LIMIT: usize = 64 * 1024;

/// Both directions of a connection to an engine.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Is among the extensions of a request that takes over its connection without asking for an
/// upgrade. Such a request is routed like any other, so all rules of access hold for it.
#[derive(Clone)]
pub struct Hijack(pub mpsc::Sender<Box<dyn Duplex>>);

impl Hijack {
    pub fn is<B>(request: &Request<B>) -> bool {
        let path = split_path(request.uri().path());
        request.method() == Method::POST
            && path.is_ok_and(|(_, path)| takes_over(path))
            && !request.headers().contains_key(UPGRADE)
    }

    /// Has the server connect the client with `engine`, which sends the head of the answer too. The
    /// server drops the handler then, so this does not return.
    pub async fn join<T>(self, engine: impl Duplex + 'static) -> T {
        drop(self.0.send(Box::new(engine)).await);
        future::pending().await
    }
}

/// The whole request as bytes for the engine. The engine must close the connection after its
/// answer, because orchd would not check further requests on it.
pub async fn for_engine(request: Request<Body>) -> Result<Vec<u8>, ApiError> {
    let (head, body) = request.into_parts();
    let body = read_within(BODY_LIMIT, body).await?;
    let target = head
        .uri
        .path_and_query()
        .map_or("/", |target| target.as_str());
    let mut request = format!("POST {target} HTTP/1.1\r\n").into_bytes();
    // These described the client's connection. The body has been read whole.
    let of_this_connection = [CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING];
    for (name, value) in &head.headers {
        if !of_this_connection.contains(name) {
            request.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
    }
    let length = body.len();
    request.extend(format!("Content-Length: {length}\r\nConnection: close\r\n\r\n").as_bytes());
    request.extend(&body);
    Ok(request)
}

fn takes_over(path: &str) -> bool {
    let mut parts = path.trim_start_matches('/').split('/');
    matches!(
        (parts.next(), parts.next(), parts.next(), parts.next()),
        (Some("containers"), Some(_), Some("attach"), None)
            | (Some("exec"), Some(_), Some("start"), None)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, target: &str, header: &str) -> Request<Body> {
        let request = Request::builder().method(method).uri(target);
        let request = request.header(header, "x").header("Content-Length", "2");
        request.body(Body::from("{}")).unwrap()
    }

    #[test]
    fn only_attach_and_exec_without_upgrade_take_over_the_connection() {
        let is = |method, target, header| Hijack::is(&request(method, target, header));
        assert!(is("POST", "/v1.41/containers/x/attach?stream=1", "host"));
        assert!(is("POST", "/exec/x/start", "host"));
        assert!(!is("POST", "/containers/x/attach", "upgrade"));
        assert!(!is("GET", "/containers/x/attach/ws", "host"));
        assert!(!is("POST", "/containers/x/start", "host"));
        assert!(!is("POST", "/v1.99/exec/x/start", "host"));
    }

    #[tokio::test]
    async fn hijacked_request_asks_the_engine_to_close_the_connection() {
        let request = request("POST", "/v1.41/exec/x/start?a=b", "transfer-encoding");
        assert_eq!(
            String::from_utf8(for_engine(request).await.unwrap()).unwrap(),
            "POST /v1.41/exec/x/start?a=b HTTP/1.1\r\nContent-Length: 2\r\n\
             Connection: close\r\n\r\n{}"
        );
    }
}
