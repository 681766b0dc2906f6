//! Issues certificates in a cluster, by its own authority or by an external CA, whose answers are
//! checked.

use std::time::{Duration, SystemTime};

use orch_core::base::ids::NodeId;
use orch_core::cluster::trust;
use orch_core::objects::Cluster;
use orch_core::objects::node::Role;
use rcgen::PublicKeyData;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use x509_parser::x509::X509Name;

use super::ca::{self, BACKDATE, CertificateAuthority};
use super::cfssl::{self, Extension, Name, Order, Subject};
use super::chain::{Chain, Issued};
use super::credentials::Credentials;
use super::{
    Identity, PkiError, RootCertificate, parse_certificate, pem, role_name, tls, validity,
};

/// The host name under which Docker Swarm's managers issue certificates.
const AUTHORITY_NAME: &str = "swarm-ca";
/// The profile of an external CA for cross-signing, with the name that Docker Swarm uses.
const AUTHORITY_PROFILE: &str = "CA";
/// Basic constraints (RFC 5280, section 4.2.1.9) of an authority.
const IS_AUTHORITY: Extension = Extension {
    id: "2.5.29.19",
    critical: true,
    value: "30030101ff",
};

/// The id of the node that a host becomes with the key of `request` (PKCS#10, DER). It depends only
/// on the key: after a lost answer, the host can ask again and stays one node.
pub fn new_node(request: &[u8]) -> Result<NodeId, PkiError> {
    let digest = Sha256::digest(ca::read_request(request)?.public_key.der_bytes());
    let bits = digest.iter().take(size_of::<u128>());
    let bits = bits.fold(0, |bits, byte| bits << 8 | u128::from(*byte));
    Ok(NodeId::from_random(bits))
}

/// Issues a certificate to `owner` for the key of `request` (PKCS#10, DER). If an external CA
/// signs, this manager connects to it with the credentials `asking`, if there are any.
pub async fn sign(
    cluster: &Cluster,
    request: &[u8],
    owner: &Identity,
    asking: Option<&Credentials>,
) -> Result<Issued, PkiError> {
    let lifetime = cluster.spec.node_cert_expiry;
    let now = SystemTime::now();
    let outside = trust::signs_outside(cluster, trust::wanted(cluster));
    if outside.is_empty() {
        return CertificateAuthority::of(cluster)?.issue(request, owner, lifetime, now);
    }
    let read = ca::read_request(request)?;
    let chain = Chain::of(cluster)?;
    let wanted = Wanted {
        root: chain.root(),
        key: read.public_key.der_bytes(),
        owner,
        lifetime,
    };
    let tls = tls::towards_authority(asking, chain.trusted())?;
    let order = for_node(request, owner);
    let signed = cfssl::sign(&outside, tls, &order, |certificate| {
        wanted.check(certificate, now)
    });
    Ok(chain.with(signed.await?))
}

/// Has the current authority of the cluster, an external CA, cross-sign the key of `next`.
pub(super) async fn cross_sign(
    cluster: &Cluster,
    next: &CertificateAuthority,
    asking: &Credentials,
) -> Result<CertificateDer<'static>, PkiError> {
    let outside = trust::signs_outside(cluster, &cluster.root_ca);
    if outside.is_empty() {
        return Err(PkiError::KeyOutside);
    }
    let root = parse_certificate("root certificate", next.root().der())?;
    let order = Order {
        certificate_request: pem::of_request(&next.request()?),
        subject: subject(root.subject()),
        profile: AUTHORITY_PROFILE,
        extensions: vec![IS_AUTHORITY],
        ..Order::default()
    };
    let current = RootCertificate::from_pem(&cluster.root_ca.certificate_pem)?;
    let tls = tls::towards_authority(Some(asking), &[current])?;
    cfssl::sign(&outside, tls, &order, is_authority).await
}

fn for_node(request: &[u8], owner: &Identity) -> Order {
    let role = role_name(owner.role);
    let mut hosts = vec![role.to_owned(), owner.node.to_string()];
    if owner.role == Role::Manager {
        hosts.push(AUTHORITY_NAME.to_owned());
    }
    Order {
        hosts,
        certificate_request: pem::of_request(request),
        subject: Subject {
            common_name: owner.node.to_string(),
            names: vec![Name {
                organization: owner.cluster.to_string(),
                organizational_unit: role.to_owned(),
                ..Name::default()
            }],
        },
        ..Order::default()
    }
}

fn subject(name: &X509Name<'_>) -> Subject {
    let text = |found: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
        let text = found.and_then(|attribute| attribute.as_str().ok());
        text.unwrap_or_default().to_owned()
    };
    Subject {
        common_name: text(name.iter_common_name().next()),
        names: vec![Name {
            country: text(name.iter_country().next()),
            province: text(name.iter_state_or_province().next()),
            locality: text(name.iter_locality().next()),
            organization: text(name.iter_organization().next()),
            organizational_unit: text(name.iter_organizational_unit().next()),
        }],
    }
}

fn wrong(reason: impl Into<String>) -> PkiError {
    PkiError::External(reason.into())
}

fn is_authority(certificate: &CertificateDer<'static>) -> Result<(), PkiError> {
    match parse_certificate("certificate that it signed", certificate)?.is_ca() {
        true => Ok(()),
        false => Err(wrong(format!(
            "it did not issue a CA certificate: give it a profile \"{AUTHORITY_PROFILE}\" with \
             is_ca"
        ))),
    }
}

/// What a certificate of an external CA must contain.
struct Wanted<'a> {
    root: &'a RootCertificate,
    key: &'a [u8],
    owner: &'a Identity,
    lifetime: Duration,
}

impl Wanted<'_> {
    fn check(&self, certificate: &CertificateDer<'_>, now: SystemTime) -> Result<(), PkiError> {
        const WHAT: &str = "certificate that it signed";
        let parsed = parse_certificate(WHAT, certificate)?;
        if parsed.public_key().subject_public_key.data != self.key {
            return Err(wrong("its certificate is for another key"));
        }
        let owner = Identity::of(certificate)?;
        if owner != *self.owner {
            return Err(wrong(format!(
                "its certificate is for {owner}, not for {}",
                self.owner
            )));
        }
        // Removed nodes are remembered only for the longest lifetime of a certificate.
        let valid = validity(WHAT, certificate)?;
        let life = valid.end.duration_since(valid.start).unwrap_or_default();
        if life > self.lifetime + BACKDATE {
            return Err(wrong(format!(
                "its certificate is valid for {} h, and this swarm allows {} h: shorten its \
                 expiry, or raise the limit with \"swarm update --cert-expiry\"",
                life.as_secs() / 3600,
                self.lifetime.as_secs() / 3600
            )));
        }
        tls::verify(self.root, certificate, &[], now).map_err(|error| {
            wrong(format!(
                "nodes do not trust its certificate: {}",
                tls::reason(&error)
            ))
        })
    }
}
