//! Fetches a challenge by a host name, as the CA will. A failed validation counts toward the CA's
//! limits, and this request does not.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use http::header::{HOST, LOCATION, USER_AGENT};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty, Limited};
use orch_core::networking::http::names::Found;
use orch_core::networking::http::proxy::CHALLENGE_PATH;
use orch_core::networking::http::renewal::{Progress, Setback};
use orch_core::networking::http::status::proxy_problem;
use orch_core::objects::Certificate;
use orchd_cluster::manager::now;
use orchd_trust::https;
use tokio::time::{Instant, sleep, timeout};

use crate::worker::{Failure, Worker};

const TIMEOUT: Duration = Duration::from_secs(5);
/// Firewalls of CDNs refuse requests without one.
const AGENT: &str = concat!("orchd/", env!("CARGO_PKG_VERSION"));
const MAX_ADDRESSES: usize = 8;
/// The time in which nodes learn of a new account. A failure is reported only afterwards.
const GRACE: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Waits until the name leads to the proxy, or until it is time to let the CA try anyway.
pub async fn await_name(worker: &Worker, thumbprint: &str) -> Result<Found, Failure> {
    let mut states = worker.shared.manager.watch();
    drop(
        states
            .wait_for(|state| proxy_problem(state).is_none())
            .await,
    );
    let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        let found = {
            let _permit = worker.shared.probes.acquire().await;
            look(worker.job.name.as_str(), thumbprint).await
        };
        let certificate = worker.certificate()?;
        let Certificate {
            failure,
            issued,
            order,
            ..
        } = &*certificate;
        let failure = failure
            .as_ref()
            .filter(|failure| failure.source == worker.job.source);
        match failure {
            _ if found.reaches_proxy => return Ok(found),
            _ if began.elapsed() < GRACE => {}
            Some(failure) if failure.retry_at > now() => {}
            None if issued.is_none() && order.is_none() => {
                worker
                    .record(Progress::Failed(
                        Setback::NameUnreachable,
                        found.description,
                    ))
                    .await?;
            }
            // That includes renewals: the CA has reached this name before.
            _ => return Ok(found),
        }
        sleep(pause).await;
        pause = pause.mul_f32(1.5).min(LONGEST_PAUSE);
    }
}

/// Resolves a name, and asks each of its addresses.
pub async fn look(name: &str, thumbprint: &str) -> Found {
    let resolved = timeout(TIMEOUT, tokio::net::lookup_host((name, 80))).await;
    let addresses = match resolved.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => BTreeSet::from_iter(addresses.take(MAX_ADDRESSES)),
        Err(error) => {
            let description = format!(
                "DNS has no address for {name} ({error}): point it to a node or a floating IP"
            );
            return Found {
                addresses: BTreeSet::new(),
                reaches_proxy: false,
                description,
            };
        }
    };
    let faults = addresses.iter().map(|address| async move {
        let fetched = timeout(TIMEOUT, fetch(*address, name, thumbprint)).await;
        let error = fetched.map_err(|_| anyhow!("timed out")).flatten().err()?;
        Some(format!(
            "{address} does not lead to the proxy ({})",
            error.root_cause()
        ))
    });
    let fault = join_all(Vec::from_iter(faults))
        .await
        .into_iter()
        .flatten()
        .next();
    let list = Vec::from_iter(addresses.iter().map(|address| address.ip().to_string())).join(", ");
    Found {
        addresses: addresses.iter().map(SocketAddr::ip).collect(),
        reaches_proxy: fault.is_none(),
        description: match fault {
            Some(fault) => format!("DNS returns {list} for {name}, and {fault}"),
            None => format!("DNS returns {list} for {name}"),
        },
    }
}

/// Shows no body, and follows only a redirect to the same URL with HTTPS, because a deployer may
/// control where the name leads. CDNs send that one, and the CA follows it too.
async fn fetch(address: SocketAddr, name: &str, thumbprint: &str) -> anyhow::Result<()> {
    let token = format!("orchd-{:x}", rand::random::<u64>());
    let path = format!("{CHALLENGE_PATH}{token}");
    let get = |url: String| {
        let request = Request::get(url).header(HOST, name);
        request
            .header(USER_AGENT, AGENT)
            .body(Empty::<Bytes>::new())
    };
    let request = get(format!("http://{address}{path}"))?;
    let mut response = https::client(None).request(request).await?;
    if is_redirect_to_https(&response, name, &path) {
        let tls = tokio::task::spawn_blocking(https::trusting_system).await??;
        let request = get(format!("https://{name}{path}"))?;
        response = https::client(Some(tls)).request(request).await?;
    }
    ensure!(
        response.status().is_success(),
        "status {}",
        response.status().as_u16()
    );
    let body = Limited::new(response.into_body(), 1024)
        .collect()
        .await
        .ok();
    let body = body
        .map(|body| body.to_bytes())
        .filter(|body| *body == format!("{token}.{thumbprint}"));
    body.map(drop).context("another server responds")
}

fn is_redirect_to_https<B>(response: &Response<B>, name: &str, path: &str) -> bool {
    let location = response.headers().get(LOCATION);
    let location = location.and_then(|location| location.to_str().ok());
    let is_same = |port: &str| {
        location.is_some_and(|url| url.eq_ignore_ascii_case(&format!("https://{name}{port}{path}")))
    };
    response.status().is_redirection() && (is_same("") || is_same(":443"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirect_to_the_same_url_with_https_is_followed() {
        for (status, location, is_followed) in [
            (301, "https://a.test/x", true),
            (308, "https://A.test:443/x", true),
            (200, "https://a.test/x", false),
            (301, "http://a.test/x", false),
            (301, "https://a.test:8443/x", false),
            (301, "https://a.test.b.test/x", false),
            (301, "https://a.test/login", false),
        ] {
            let response = Response::builder().status::<u16>(status);
            let response = response.header(LOCATION, location).body(()).unwrap();
            let followed = is_redirect_to_https(&response, "a.test", "/x");
            assert_eq!(followed, is_followed, "{status} {location}");
        }
    }
}
