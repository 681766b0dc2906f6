//! Trust between nodes: the cluster's certificate authority, node certificates, join tokens.
//!
//! Every node identifies itself with a certificate of the cluster's authority: common name = node
//! id, organisational unit = role, organisation = cluster id. Permissions are not decided here but
//! in `rpc::access`.

pub mod api;
pub mod ca;
pub mod cfssl;
pub mod chain;
pub mod credentials;
#[cfg(test)]
mod fixtures;
mod pem;
pub mod replacement;
pub mod rotation;
pub mod signing;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod token;
pub mod web;

use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use num_bigint::BigUint;
use orch_core::base::ids::{ClusterId, InvalidId, NodeId};
use orch_core::objects::cluster::{JoinTokens, RootCa};
use orch_core::objects::node::Role;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use self::token::JoinToken;
use crate::seal::SealError;

/// Why a key or certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A certificate or request cannot be read.
    #[error("the {what} cannot be read: {reason}")]
    Malformed {
        /// `node certificate`, ...
        what: &'static str,
        /// The decoder's message.
        reason: String,
    },
    /// A certificate has expired, or is not valid yet.
    #[error("the {what} is valid from {from} to {to} and not now: check this host's clock")]
    NotValidNow {
        /// `root certificate`, ...
        what: &'static str,
        /// Start of the validity.
        from: String,
        /// End of the validity.
        to: String,
    },
    /// A user gave a certificate or key that cannot be an authority's.
    #[error("the CA certificate cannot be used: {0}")]
    Unsuitable(String),
    /// A certificate that ended is not the last one of its owner.
    #[error("the expired certificate cannot be replaced: {0}")]
    Irreplaceable(String),
    /// The managers must sign, but do not have the authority's key.
    #[error(
        "the swarm does not hold its CA key, and no external CA is configured: add one with \
         \"swarm update --external-ca\""
    )]
    KeyOutside,
    /// No external CA signed as requested.
    #[error("{0}")]
    External(String),
    /// A certificate does not name a node, its role and its cluster.
    #[error("the certificate does not name a node of a cluster: {0}")]
    NoIdentity(String),
    /// A key cannot be made or used.
    #[error("{what}: {reason}")]
    Crypto {
        /// What failed, such as `cannot make a key`.
        what: &'static str,
        /// The library's message.
        reason: String,
    },
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A sealed private key cannot be written or read.
    #[error(transparent)]
    Seal(#[from] SealError),
}

impl PkiError {
    fn malformed(what: &'static str, reason: impl fmt::Display) -> Self {
        Self::Malformed {
            what,
            reason: reason.to_string(),
        }
    }

    fn crypto(what: &'static str, reason: impl fmt::Display) -> Self {
        Self::Crypto {
            what,
            reason: reason.to_string(),
        }
    }
}

/// SHA-256 of a root certificate (DER): what join tokens pin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RootDigest(pub [u8; 32]);

impl RootDigest {
    fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(Sha256::digest(certificate).into())
    }
}

impl fmt::Display for RootDigest {
    /// The form in a join token: base 36 with 50 characters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:0>50}",
            BigUint::from_bytes_be(&self.0).to_str_radix(36)
        )
    }
}

impl fmt::Debug for RootDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A well-formed root certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootCertificate {
    der: CertificateDer<'static>,
}

impl RootCertificate {
    /// Parses PEM.
    pub fn from_pem(pem: &str) -> Result<Self, PkiError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|e| PkiError::malformed("root certificate", e))?;
        Self::from_der(der)
    }

    /// Parses DER.
    pub fn from_der(der: CertificateDer<'static>) -> Result<Self, PkiError> {
        parse_certificate("root certificate", &der)?;
        Ok(Self { der })
    }

    /// As PEM, always in the same form, so that texts can be compared.
    pub fn to_pem(&self) -> String {
        pem::of_certificate(&self.der)
    }

    /// Parses several, DER one after the other.
    pub fn all_in(mut der: &[u8]) -> Result<Vec<Self>, PkiError> {
        let mut all = Vec::new();
        while !der.is_empty() || all.is_empty() {
            let (rest, _) = X509Certificate::from_der(der)
                .map_err(|e| PkiError::malformed("root certificate", e))?;
            let (one, rest) = der.split_at(der.len() - rest.len());
            all.push(Self::from_der(one.to_vec().into())?);
            der = rest;
        }
        Ok(all)
    }

    /// The certificate.
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Its subject and its public key, DER.
    pub fn names(&self) -> Result<(Vec<u8>, Vec<u8>), PkiError> {
        let parsed = parse_certificate("root certificate", &self.der)?;
        let (subject, key) = (parsed.subject().as_raw(), parsed.public_key().raw);
        Ok((subject.to_vec(), key.to_vec()))
    }

    /// The digest that join tokens contain.
    pub fn digest(&self) -> RootDigest {
        RootDigest::of(&self.der)
    }

    /// Fails if the root is not valid at `now`. TLS itself does not check that.
    pub fn check_validity(&self, now: SystemTime) -> Result<(), PkiError> {
        check_validity("root certificate", &self.der, now)
    }
}

/// The owner that a certificate names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The node.
    pub node: NodeId,
    /// The role that the certificate grants.
    pub role: Role,
    /// Its cluster.
    pub cluster: ClusterId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            role,
            cluster,
        } = self;
        write!(f, "{} {node} of the swarm {cluster}", role_name(*role))
    }
}

/// The organisational unit of certificates of that role, also a name that they are valid for.
pub const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Manager => "swarm-manager",
        Role::Worker => "swarm-worker",
    }
}

/// The subject of any certificate, such as `CN=alice, O=shop`.
pub fn subject(certificate: &CertificateDer<'_>) -> Result<String, PkiError> {
    let parsed = parse_certificate("certificate", certificate)?;
    Ok(parsed.subject().to_string())
}

impl Identity {
    /// Reads the identity in a certificate that TLS has verified.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, PkiError> {
        let parsed = parse_certificate("certificate", certificate)?;
        let subject = parsed.subject();
        let text = |name: &str, mut values: Vec<&str>| match values.len() {
            1 => Ok(values.remove(0).to_owned()),
            n => Err(PkiError::NoIdentity(format!("it has {n} {name}s"))),
        };
        let bad_id = |e: InvalidId| PkiError::NoIdentity(e.to_string());
        let node = text(
            "common name",
            subject
                .iter_common_name()
                .filter_map(|a| a.as_str().ok())
                .collect(),
        )?;
        let unit = text(
            "organisational unit",
            subject
                .iter_organizational_unit()
                .filter_map(|a| a.as_str().ok())
                .collect(),
        )?;
        let organisation = text(
            "organisation",
            subject
                .iter_organization()
                .filter_map(|a| a.as_str().ok())
                .collect(),
        )?;
        let role = [Role::Manager, Role::Worker]
            .into_iter()
            .find(|role| role_name(*role) == unit)
            .ok_or_else(|| PkiError::NoIdentity(format!("unknown role \"{unit}\"")))?;
        Ok(Self {
            node: NodeId::parse(&node).map_err(bad_id)?,
            role,
            cluster: ClusterId::parse(&organisation).map_err(bad_id)?,
        })
    }
}

/// New join tokens for the selected roles, the current ones for the others:
/// `swarm join-token --rotate`.
pub fn rotate_tokens(
    root: &RootCa,
    current: &JoinTokens,
    worker: bool,
    manager: bool,
) -> Result<JoinTokens, PkiError> {
    let digest = RootCertificate::from_pem(&root.certificate_pem)?.digest();
    let next = |rotate: bool, old: &String| {
        if rotate {
            JoinToken::generate(digest).to_string()
        } else {
            old.clone()
        }
    };
    Ok(JoinTokens {
        worker: next(worker, &current.worker),
        manager: next(manager, &current.manager),
    })
}

fn parse_certificate<'a>(
    what: &'static str,
    der: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, PkiError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(PkiError::malformed(what, "it has trailing data")),
        Err(e) => Err(PkiError::malformed(what, e)),
    }
}

/// The period in which a certificate is valid.
fn validity(what: &'static str, der: &CertificateDer<'_>) -> Result<Range<SystemTime>, PkiError> {
    let certificate = parse_certificate(what, der)?;
    let moment = |time: ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).unwrap_or_default();
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    };
    let validity = certificate.validity();
    Ok(moment(validity.not_before)..moment(validity.not_after))
}

fn check_validity(
    what: &'static str,
    der: &CertificateDer<'_>,
    now: SystemTime,
) -> Result<(), PkiError> {
    let certificate = parse_certificate(what, der)?;
    let validity = certificate.validity();
    let seconds = now
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let now = i64::try_from(seconds)
        .ok()
        .and_then(|s| ASN1Time::from_timestamp(s).ok());
    if now.is_some_and(|now| validity.is_valid_at(now)) {
        return Ok(());
    }
    Err(PkiError::NotValidNow {
        what,
        from: validity.not_before.to_string(),
        to: validity.not_after.to_string(),
    })
}
