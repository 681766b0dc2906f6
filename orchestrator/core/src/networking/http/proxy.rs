//! What the node of a proxy is told. No other node gets the keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{certificates, routes};
use crate::base::difference::{Whole, differences};
use crate::objects::HostName;
use crate::objects::http::certificate::KeyPair;
use crate::objects::http::middleware::Middleware;
use crate::objects::net::Gateway;
use crate::objects::options::http::Location;
use crate::store::State;

/// The routes and keys of a proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyConfig {
    /// Where it reaches services and its node; `None` while HTTP is disabled.
    pub gateway: Option<Gateway>,
    /// The routes, by their locations as text.
    pub routes: BTreeMap<String, ProxyRoute>,
    /// The middlewares that routes can name.
    pub middlewares: BTreeMap<String, Middleware>,
    /// The certificates.
    pub certificates: BTreeMap<HostName, KeyPair>,
    /// That of the ACME account, for challenges; empty if there is none.
    pub thumbprint: String,
}

/// Where the proxy sends the requests for a location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyRoute {
    /// The requests.
    pub location: Location,
    /// The name of the service.
    pub service: String,
    /// The port of its tasks.
    pub port: u16,
    /// The port of the gateway that leads there.
    pub gateway_port: u16,
    /// Whether tasks expect HTTP/2.
    pub is_h2c: bool,
    /// Whether a connection may have to wait for the service to wake.
    pub sleeps: bool,
    /// The names of its middlewares.
    pub middlewares: Vec<String>,
}

impl ProxyConfig {
    /// The configuration of every proxy.
    pub fn of(state: &State) -> Self {
        let (Some(settings), Some(gateway)) = (state.http(), state.proxy_gateway()) else {
            return Self::default();
        };
        let routes = routes::active(state).into_values().filter_map(|route| {
            let assigned = ProxyRoute {
                location: route.location.clone(),
                service: route.service.spec.name.clone(),
                port: route.port,
                gateway_port: *route.service.endpoint.routes.get(&route.port)?,
                is_h2c: route.options.is_h2c,
                sleeps: route.service.spec.sleep_group().is_some(),
                middlewares: route.middlewares.to_vec(),
            };
            Some((route.location.to_string(), assigned))
        });
        let certificates = certificates::served(state)
            .into_iter()
            .filter_map(|certificate| {
                Some((
                    certificate.name.clone(),
                    certificate.issued.as_ref()?.leaf.pair.clone(),
                ))
            });
        let account = settings.account.as_ref();
        Self {
            gateway: Some(gateway),
            routes: routes.collect(),
            middlewares: settings.middlewares.clone(),
            certificates: certificates.collect(),
            thumbprint: account
                .map(|account| account.thumbprint.clone())
                .unwrap_or_default(),
        }
    }

    /// Whether the node has no proxy to configure.
    pub fn is_empty(&self) -> bool {
        self.gateway.is_none()
    }

    /// The response to an HTTP challenge (RFC 8555, section 8.3). Only the account's owner can use
    /// it, so any token gets one, and nodes need not know the orders.
    pub fn challenge_response(&self, path: &str) -> Option<String> {
        let token = path.strip_prefix(CHALLENGE_PATH)?;
        let is_base64url = token
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let is_valid =
            is_base64url && (1..=256).contains(&token.len()) && !self.thumbprint.is_empty();
        is_valid.then(|| format!("{token}.{}", self.thumbprint))
    }
}

/// Where a CA asks for the response to its challenge.
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// Where the proxy sends another spelling of a guarded path, for its node to refuse it.
pub const ENCODED_SLASH_PATH: &str = "/orch-encoded-slash";

impl Whole for Option<Gateway> {}
impl Whole for ProxyRoute {}
impl Whole for Middleware {}
impl Whole for KeyPair {}

differences! {
    /// What turns one configuration into another.
    ProxyDifference of ProxyConfig {
        gateway: Option<Gateway>,
        routes: BTreeMap<String, ProxyRoute>,
        middlewares: BTreeMap<String, Middleware>,
        certificates: BTreeMap<HostName, KeyPair>,
        thumbprint: String,
    }
}
