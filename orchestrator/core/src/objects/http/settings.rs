//! The cluster's settings for HTTPS by host name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::certificate::KeyPair;
use super::middleware::Middleware;
use crate::base::ids::{ClusterId, NetworkId};
use crate::objects::Meta;
use crate::objects::file::Content;

/// The settings. They outlast `http disable`, so that accounts and CAs are not lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpSettings {
    /// The cluster.
    pub id: ClusterId,
    /// Versions and times.
    pub meta: Meta,
    /// The proxy's network; `None` while HTTP is disabled.
    pub network: Option<NetworkId>,
    /// Whether the proxy also follows `traefik.*` labels.
    pub traefik_labels: bool,
    /// Where certificates are ordered.
    pub acme: Option<AcmeSettings>,
    /// The account there, once the leader has created it.
    pub account: Option<AcmeAccount>,
    /// Its predecessor, which the leader deactivates before it creates the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retired_account: Option<AcmeAccount>,
    /// The middlewares that labels can name.
    pub middlewares: BTreeMap<String, Middleware>,
    /// The cluster's own CAs, by the domain to which each is constrained.
    pub authorities: BTreeMap<String, KeyPair>,
}

/// An ACME server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeSettings {
    /// The URL of its directory.
    pub directory: String,
    /// The account's contact.
    pub email: String,
    /// The roots of the server's own certificate as PEM; empty for those of the leader's system.
    pub roots: String,
    /// The external account binding, for CAs that need one.
    pub binding: Option<AccountBinding>,
}

/// An external account binding (RFC 8555, section 7.3.4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountBinding {
    /// The key identifier.
    pub id: String,
    /// The MAC key.
    pub key: Content,
}

/// An account at an ACME server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// Its URL.
    pub url: String,
    /// Its private key, as PKCS#8.
    pub key: Content,
    /// The public part of each response to a challenge.
    pub thumbprint: String,
    /// The contact that the server knows.
    pub email: String,
}
