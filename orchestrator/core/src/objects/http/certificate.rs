//! The certificate of a host name, and the progress of getting the next one.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::base::ids::FileId;
use crate::base::time::Timestamp;
use crate::objects::Meta;
use crate::objects::file::Content;
use crate::objects::host_name::HostName;

/// A certificate that the cluster keeps current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Its name.
    pub name: HostName,
    /// Versions and times.
    pub meta: Meta,
    /// How it is obtained.
    pub issuer: Issuer,
    /// Whether a route has caused it. It is then renewed only while a route needs it.
    pub is_automatic: bool,
    /// What proxies present.
    pub issued: Option<Issued>,
    /// The ACME order in progress.
    pub order: Option<Order>,
    /// Why the last attempt has failed.
    pub failure: Option<Failure>,
    /// When the CA has rejected the last few orders, which counts toward its limits.
    pub rejections: Vec<Timestamp>,
}

/// How a certificate is obtained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Issuer {
    /// By ACME's HTTP challenge.
    Http,
    /// By ACME's DNS challenge, with the leader's `--dns-hook`.
    Dns,
    /// From a CA of the cluster.
    Cluster,
    /// From the secret with this name, which has the chain and the key.
    Secret(String),
}

/// Where a certificate has come from. It is replaced when its issuer leads elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The ACME server with this directory.
    Acme(String),
    /// A CA of the cluster.
    Cluster,
    /// This content of a secret.
    Secret(FileId),
}

/// A certificate chain with its private key, both as PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// The chain, beginning with the certificate of the key.
    pub chain: String,
    /// The key.
    pub key: Content,
}

/// A key pair that was checked, and what its certificate says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaf {
    /// The chain and the key.
    pub pair: KeyPair,
    /// Its DNS names.
    pub names: BTreeSet<HostName>,
    /// The beginning of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
}

/// The current version of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// The certificate.
    pub leaf: Leaf,
    /// Where it has come from.
    pub source: Source,
    /// When it is renewed; `None` if that is up to the user.
    pub renew_at: Option<Timestamp>,
    /// When the CA is next asked for renewal information (ARI), unless it has none.
    pub check_at: Option<Timestamp>,
    /// Whether it has expired. This is stored because assignments depend only on the state.
    pub is_expired: bool,
    /// Set once the leader has reached the proxy by its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_check: Option<NameCheck>,
}

/// What is known about a name that has led to the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameCheck {
    /// Its addresses at that time.
    pub addresses: BTreeSet<IpAddr>,
    /// Where it leads instead, if it no longer does.
    pub fault: Option<String>,
}

/// An ACME order. It is committed before it is finalized, so that the next leader continues it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Its URL.
    pub url: String,
    /// The key of the future certificate, as PEM.
    pub key: Content,
}

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// What was tried. Another source is tried at once.
    pub source: Source,
    /// What has happened, and what to do.
    pub message: String,
    /// The failures in a row.
    pub count: u32,
    /// The time of the next attempt.
    pub retry_at: Timestamp,
    /// Whether the name did not lead to the proxy. The next attempt comes earlier once it does.
    pub awaits_name: bool,
}

impl Certificate {
    /// One that has not been issued yet.
    pub fn new(name: HostName, issuer: Issuer) -> Self {
        Self {
            name,
            meta: Meta::default(),
            issuer,
            is_automatic: false,
            issued: None,
            order: None,
            failure: None,
            rejections: Vec::new(),
        }
    }

    /// Whether it is issued and has not expired.
    pub fn is_valid(&self) -> bool {
        self.issued
            .as_ref()
            .is_some_and(|issued| !issued.is_expired)
    }

    /// Whether it is valid for a name, or will be once it is issued.
    pub fn covers(&self, host: &HostName) -> bool {
        let mut names = self.issued.iter().flat_map(|issued| &issued.leaf.names);
        self.name.covers(host) || names.any(|name| name.covers(host))
    }
}

impl fmt::Display for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "http",
            Self::Dns => "dns",
            Self::Cluster => "cluster",
            Self::Secret(_) => "secret",
        })
    }
}
