//! HTTPS to the CA, and what its errors mean for the next attempt.
//!
//! instant-acme's own client has no timeout, takes roots only from a file, and hides `Retry-After`.

use std::fmt;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{
    Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient, Problem,
};
use orch_core::networking::http::renewal::Setback;
use orchd_trust::https;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::worker::Failure;

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BODY: usize = 256 << 10;
/// The wait after a rate limit that names none.
const DEFAULT_WAIT: Duration = Duration::from_secs(3600);

struct Https(https::Client<BodyWrapper<Bytes>>);

/// A client that trusts these `roots`, or those of the system if there are none.
pub fn builder(roots: &str) -> Result<AccountBuilder, Failure> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(CertificateDer::pem_slice_iter(roots.as_bytes()).flatten());
    let tls = match roots.is_empty() {
        false => https::trusting(store),
        true => {
            https::trusting_system().map_err(|error| Failure::interrupted(error.to_string()))?
        }
    };
    let client = https::client(Some(tls));
    Ok(Account::builder_with_http(Box::new(Https(client))))
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let (url, response) = (request.uri().clone(), self.0.request(request));
        let exchange = async move {
            let (parts, body) = response.await?.into_parts();
            let body = Limited::new(body, MAX_BODY).collect().await;
            anyhow::Ok((parts, body.map_err(|error| anyhow!(error))?.to_bytes()))
        };
        Box::pin(async move {
            let result = tokio::time::timeout(TIMEOUT, exchange)
                .await
                .context("timed out")
                .flatten();
            let (parts, body) =
                result.map_err(|error| Error::Other(format!("{url}: {error:#}").into()))?;
            let wait = match (parts.status, retry_after(&parts.headers, SystemTime::now())) {
                (StatusCode::TOO_MANY_REQUESTS, wait) => wait.unwrap_or(DEFAULT_WAIT),
                (StatusCode::SERVICE_UNAVAILABLE, Some(wait)) => wait,
                _ => {
                    return Ok(BytesResponse {
                        parts,
                        body: Box::new(body),
                    });
                }
            };
            Err(Error::Other(Box::new(RateLimit { wait, body })))
        })
    }
}

fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    SystemTime::try_from(jiff::fmt::rfc2822::parse(text).ok()?)
        .ok()?
        .duration_since(now)
        .ok()
}

#[derive(Debug)]
struct RateLimit {
    wait: Duration,
    body: Bytes,
}

impl fmt::Display for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the CA asks to wait: {}",
            String::from_utf8_lossy(&self.body)
        )
    }
}

impl std::error::Error for RateLimit {}

/// The type of a problem (RFC 8555, section 6.7), without its namespace.
pub fn kind(problem: &Problem) -> &str {
    problem
        .r#type
        .as_deref()
        .unwrap_or_default()
        .trim_start_matches("urn:ietf:params:acme:error:")
}

/// The CA's own words.
pub fn describe(problem: &Problem) -> String {
    format!(
        "the CA says: {}",
        problem.detail.as_deref().unwrap_or(kind(problem))
    )
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if let Error::Other(other) = &error
            && let Some(limit) = other.downcast_ref::<RateLimit>()
        {
            return Self::new(Setback::RateLimited(limit.wait), limit.to_string());
        }
        let Error::Api(problem) = &error else {
            return Self::interrupted(format!("the request to the CA has failed: {error}"));
        };
        let message = describe(problem);
        match kind(problem) {
            "accountDoesNotExist" => Self {
                lacks_account: true,
                ..Self::interrupted(message)
            },
            // With `orderNotReady`, the previous leader's request has finalized the order.
            "badNonce" | "serverInternal" | "orderNotReady" => Self::interrupted(message),
            // A CA says that about a forbidden name too, and a binding may work only once.
            "unauthorized" => Self::rejected(format!(
                "{message}. If it has closed the account, run \"orchctl http rotate \
                 --acme-account\""
            )),
            "rateLimited" => Self::new(Setback::RateLimited(DEFAULT_WAIT), message),
            _ if problem.status >= Some(500) => Self::interrupted(message),
            _ => Self::rejected(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_read_as_seconds_and_as_a_date() {
        for text in ["90", "Thu, 01 Jan 1970 00:01:30 GMT"] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(
                retry_after(&headers, SystemTime::UNIX_EPOCH),
                Some(Duration::from_secs(90))
            );
        }
    }
}
