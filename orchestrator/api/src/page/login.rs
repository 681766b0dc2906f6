//! Logging in to the page. A client of the API gets a link with a key that works once, and the
//! browser exchanges the key for a token.
//!
//! The token is no cookie: browsers send cookies to every port of a host, and so to each service
//! that publishes one. It is signed and not stored, so a screen on the wall stays logged in when
//! orchd restarts.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use http::header::{HOST, ORIGIN};
use http::{HeaderMap, Request, StatusCode};
use orch_api_types::orch;
use orch_core::time::Timestamp;
use orchd_cluster::manager::now;
use orchd_trust::durable;
use ring::digest::{SHA256, digest};
use ring::hmac;
use serde_json::{Value, json};

use crate::Api;
use crate::access::token;
use crate::error::ApiError;
use crate::wire::extract::{self, JsonBody};

/// Time in which a link has to be used.
const LINK_LIFE: Duration = Duration::from_secs(60);
/// Unused links that are kept. A further one replaces the oldest.
const LINKS: usize = 100;
/// Length of a login without `--days`.
const SHORT_LOGIN: Duration = Duration::from_secs(12 * 3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const MOST_DAYS: u32 = 365;
/// The file in the state folder with the key that signs tokens. Removing it ends all logins.
const KEY_FILE: &str = "page.key";

/// The links that have not been used. Clones share them.
#[derive(Clone, Default)]
pub struct Logins(Arc<Mutex<VecDeque<Link>>>);

struct Link {
    /// The hash of its key.
    hash: Vec<u8>,
    made: Instant,
    /// Length of the login.
    length: Duration,
}

impl Logins {
    fn add(&self, length: Duration, made: Instant) -> String {
        let key = BASE64.encode(rand::random::<[u8; 24]>());
        let mut links = self.links();
        links.truncate(LINKS - 1);
        let hash = hash(&key);
        links.push_front(Link { hash, made, length });
        key
    }

    /// Uses a key up, and returns the length of its login.
    fn take(&self, key: &str, now: Instant) -> Option<Duration> {
        let (hash, mut links) = (hash(key), self.links());
        let place = links.iter().position(|link| link.hash == hash)?;
        let link = links.remove(place)?;
        (now.duration_since(link.made) < LINK_LIFE).then_some(link.length)
    }

    fn links(&self) -> MutexGuard<'_, VecDeque<Link>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hash(key: &str) -> Vec<u8> {
    digest(&SHA256, key.as_bytes()).as_ref().to_vec()
}

/// `POST /orch/page/links` on the API.
pub async fn link(
    State(api): State<Api>,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::PageLink>, ApiError> {
    let (member, _) = api.managing_member()?;
    let options = api.daemon.options();
    let address = options.ui_addr.ok_or_else(|| {
        ApiError::bad_request(
            "the web UI is not enabled on this manager: add --ui-addr 127.0.0.1:9324 to \
             ORCHD_OPTS in /etc/default/orchd, and restart orchd",
        )
    })?;
    let days = serde_json::from_value::<Option<u32>>(body["Days"].clone());
    let length = match days.map(Option::unwrap_or_default) {
        Ok(0) => SHORT_LOGIN,
        Ok(days @ 1..=MOST_DAYS) => DAY * days,
        Ok(_) | Err(_) => {
            let words = format!("invalid number of days: a login lasts at most {MOST_DAYS}");
            return Err(ApiError::bad_request(words));
        }
    };
    let host = match options.ui_name.first() {
        Some(name) => format!("{name}:{}", address.port()),
        None if address.ip().is_unspecified() => {
            SocketAddr::new(member.node_address, address.port()).to_string()
        }
        None => address.to_string(),
    };
    let scheme = options.tls_files().map_or("http", |_| "https");
    let key = api.logins.add(length, Instant::now());
    let link = format!("{scheme}://{host}/#{key}");
    Ok(Json(orch::PageLink {
        link,
        seconds: LINK_LIFE.as_secs(),
    }))
}

/// `POST /login` on the page.
pub async fn log_in(
    State(api): State<Api>,
    request: Request<Body>,
) -> Result<Json<Value>, ApiError> {
    let (head, body) = request.into_parts();
    if !is_from_the_page(&head.headers) {
        return Err(ApiError::forbidden(
            "cross-origin login requests are not allowed",
        ));
    }
    let body = extract::parse(&head.headers, &extract::read_within(1024, body).await?)?;
    let length = api
        .logins
        .take(body["key"].as_str().unwrap_or_default(), Instant::now());
    let length = length
        .ok_or_else(|| ApiError::forbidden("This link has already been used or has expired."))?;
    let token = Signer::of(&api, true)?.sign(now() + length);
    tracing::info!(
        hours = length.as_secs() / 3600,
        "a browser has logged in to the web UI"
    );
    Ok(Json(json!({ "token": token })))
}

fn is_from_the_page(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(site) = text("sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = text(ORIGIN.as_str()).and_then(|origin| origin.split_once("://"));
    origin.is_some_and(|(_, host)| Some(host) == text(HOST.as_str()))
}

/// The time for which the sender of a request stays logged in.
pub fn time_left(api: &Api, headers: &HeaderMap) -> Result<Duration, ApiError> {
    let refused = || ApiError::new(StatusCode::UNAUTHORIZED, "Log in with `orchctl ui`.");
    let token = token::bearer(headers).ok_or_else(refused)?;
    let end = Signer::of(api, false)?.end_of(token).ok_or_else(refused)?;
    Some(end.since(now()))
        .filter(|left| !left.is_zero())
        .ok_or_else(refused)
}

/// Signs the end of a login.
struct Signer(hmac::Key);

impl Signer {
    /// Reads the key, which holds for the current swarm only. Without a file, a new key is used,
    /// and saved if `saves` is set.
    fn of(api: &Api, saves: bool) -> Result<Self, ApiError> {
        /// Two first logins at once must not both make a key.
        static FILE: Mutex<()> = Mutex::new(());
        let swarm = api.manager()?.credentials().identity().cluster.clone();
        let file = api.daemon.options().state_dir.join(KEY_FILE);
        let _alone = FILE.lock();
        let secret = match fs::read(&file) {
            Ok(secret) if secret.len() == 32 => Ok(secret),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => {
                let secret = rand::random::<[u8; 32]>().to_vec();
                let saved = if saves {
                    durable::write(&file, &secret)
                } else {
                    Ok(())
                };
                saved.map(|()| secret)
            }
        };
        let secret = secret.map_err(|error| {
            ApiError::unavailable(format!(
                "cannot use the web UI's signing key {}: {error}",
                file.display()
            ))
        })?;
        Ok(Self::new(&[&secret, swarm.as_str().as_bytes()].concat()))
    }

    fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    fn sign(&self, end: Timestamp) -> String {
        let end = end.as_nanos().to_string();
        format!(
            "{end}.{}",
            BASE64.encode(hmac::sign(&self.0, end.as_bytes()))
        )
    }

    /// The end of a login, if the token is genuine.
    fn end_of(&self, token: &str) -> Option<Timestamp> {
        let (end, signature) = token.split_once('.')?;
        hmac::verify(&self.0, end.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        end.parse().ok().map(Timestamp::from_nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_works_once_and_only_for_a_minute() {
        let (logins, start) = (Logins::default(), Instant::now());
        let (key, late) = (logins.add(DAY, start), logins.add(DAY, start));
        assert_eq!(logins.take("", start), None);
        assert_eq!(logins.take(&key, start), Some(DAY));
        assert_eq!(logins.take(&key, start), None);
        assert_eq!(logins.take(&late, start + LINK_LIFE), None);
    }

    #[test]
    fn token_cannot_be_prolonged_or_used_with_another_key() {
        let (signer, end) = (Signer::new(b"one"), Timestamp::from_nanos(17));
        let token = signer.sign(end);
        assert_eq!(signer.end_of(&token), Some(end));
        assert_eq!(signer.end_of(&format!("9{token}")), None);
        assert_eq!(signer.end_of("17."), None);
        assert_eq!(Signer::new(b"other").end_of(&token), None);
    }
}
