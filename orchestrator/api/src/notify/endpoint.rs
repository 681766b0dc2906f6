//! HTTP requests to a receiver. Errors have no part of its URL, and no part of the response's body,
//! which may repeat the URL. Redirects are not followed.

use std::fmt::Display;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http::uri::Scheme;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use orch_core::monitoring::notify::Failure;
use orch_core::objects::receiver::{Format, SecretUrl};
use orchd_trust::https;
use percent_encoding::percent_decode_str;

use crate::redact::HIDDEN;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_URL_BYTES: usize = 2048;
const ALERTS_PATH: &str = "/api/v2/alerts";
/// How Healthchecks.io responds, with status 200, to a ping for a mistyped or deleted check.
const UNKNOWN_CHECK: &[u8] = b"OK (not found)";
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BODY_BYTES: usize = 64;

/// A parsed URL.
pub struct Endpoint {
    /// Without the login.
    uri: Uri,
    authorization: Option<HeaderValue>,
}

pub(super) fn failure(error: impl Display) -> Failure {
    Failure {
        error: error.to_string(),
        retry_after: Duration::ZERO,
    }
}

/// A body that is long, late or broken leaves the decision to the status.
async fn check_body(body: Incoming) -> Result<(), Failure> {
    let reading = Limited::new(body, MAX_BODY_BYTES).collect();
    if let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, reading).await
        && body.to_bytes().trim_ascii() == UNKNOWN_CHECK
    {
        return Err(failure(
            "it does not know this check; add the receiver again with the check's ping URL",
        ));
    }
    Ok(())
}

impl Endpoint {
    pub fn parse(url: &SecretUrl, format: Format) -> Result<Self, &'static str> {
        let endpoint = Self::split(&url.0, format).filter(|_| url.0.len() <= MAX_URL_BYTES);
        let endpoint = endpoint.ok_or(
            "invalid URL: expected http[s]://[USER:PASSWORD@]HOST[:PORT]/PATH, up to 2048 bytes",
        )?;
        match format == Format::Ntfy && endpoint.uri.path() == "/" {
            true => Err("invalid URL: ntfy needs a topic, as in https://ntfy.sh/TOPIC"),
            false => Ok(endpoint),
        }
    }

    fn split(url: &str, format: Format) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let scheme = uri
            .scheme_str()
            .filter(|scheme| ["http", "https"].contains(scheme))?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let authority = uri.authority()?.as_str();
        let (login, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        // `Uri` takes an invalid port for none.
        if server != host && uri.port_u16().is_none() {
            return None;
        }
        let mut path = uri.path().to_owned();
        if format == Format::Alertmanager {
            path = path
                .trim_end_matches('/')
                .trim_end_matches(ALERTS_PATH)
                .to_owned()
                + ALERTS_PATH;
        }
        path.extend(uri.query().map(|query| format!("?{query}")));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let pair = Vec::from_iter(percent_decode_str(&format!("{user}:{password}")));
        let basic =
            HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(pair))).ok()?;
        Some(Self {
            uri: format!("{scheme}://{server}{path}").parse().ok()?,
            authorization: (!login.is_empty()).then_some(basic),
        })
    }

    pub fn host(&self) -> &str {
        self.uri.host().unwrap_or_default()
    }

    pub(super) async fn send(&self, request: Request<String>) -> Result<(), Failure> {
        let response = tokio::time::timeout(TIMEOUT, self.exchange(request)).await;
        let response = response
            .map_err(|_| failure(format!("no response within {} s", TIMEOUT.as_secs())))?
            .map_err(|error| {
                // TLS quotes the name that it has expected.
                let quoted = format!("\"{}\"", self.host());
                failure(error.root_cause().to_string().replace(&quoted, HIDDEN))
            })?;
        if response.status().is_success() {
            return check_body(response.into_body()).await;
        }
        let seconds = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Err(Failure {
            error: format!("it responds with {}", response.status()),
            retry_after: Duration::from_secs(seconds.unwrap_or_default()),
        })
    }

    async fn exchange(&self, mut request: Request<String>) -> anyhow::Result<Response<Incoming>> {
        let tls = match self.uri.scheme() == Some(&Scheme::HTTPS) {
            true => Some(tokio::task::spawn_blocking(https::trusting_system).await??),
            false => None,
        };
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static(concat!("orchd/", env!("CARGO_PKG_VERSION"))),
        );
        headers.extend(
            self.authorization
                .clone()
                .map(|value| (AUTHORIZATION, value)),
        );
        Ok(https::client(tls).request(request).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, format: Format) -> Option<Endpoint> {
        Endpoint::parse(&SecretUrl(url.to_owned()), format).ok()
    }

    #[test]
    fn login_becomes_a_header_and_alertmanager_gets_its_path() {
        for path in ["/am", "/am/", "/am/api/v2/alerts"] {
            let endpoint = parse(
                &format!("http://a:b%40@[::1]:9093{path}?x=1"),
                Format::Alertmanager,
            )
            .unwrap();
            assert_eq!(endpoint.uri, "http://[::1]:9093/am/api/v2/alerts?x=1");
            assert_eq!(endpoint.authorization.unwrap(), "Basic YTpiQA==");
        }
    }

    #[tokio::test]
    async fn heartbeat_to_an_unknown_check_fails_despite_its_status() {
        use axum::routing::get;

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let app = axum::Router::new()
            .route("/known", get(async || "OK"))
            .route("/long", get(async || "x".repeat(100_000)))
            .route("/unknown", get(async || "OK (not found)"));
        let _serving = tokio::spawn(async move { axum::serve(listener, app).await });
        for (path, is_accepted) in [("known", true), ("long", true), ("unknown", false)] {
            let endpoint = parse(&format!("http://{server}/{path}"), Format::Heartbeat).unwrap();
            let sent = endpoint.send(Request::default()).await;
            assert_eq!(sent.is_ok(), is_accepted, "{path}: {sent:?}");
        }
    }

    #[test]
    fn incomplete_urls_are_refused() {
        assert!(parse("https://a.test/x", Format::Ntfy).is_some());
        for url in [
            "",
            "a.test/x",
            "ftp://a.test/x",
            "http://:80/x",
            "http://a.test:99999/x",
            "http://a.test",
        ] {
            assert!(parse(url, Format::Ntfy).is_none(), "{url}");
        }
    }
}
