//! The cluster's certificate authority.

use std::time::{Duration, SystemTime};

use orch_core::cluster::trust;
use orch_core::objects::Cluster;
use orch_core::objects::cluster::RootCa;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SubjectPublicKeyInfo, string::PrintableString,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::x509::X509Name;

use super::chain::{Chain, Issued};
use super::{Identity, PkiError, RootCertificate, parse_certificate, role_name};

/// Lifetime of the root, the same as in Docker Swarm.
pub(super) const ROOT_LIFETIME: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// Certificates are valid from this long before they are issued, for hosts whose clock is behind.
pub(super) const BACKDATE: Duration = Duration::from_secs(3600);

/// A certificate authority that can sign.
pub struct CertificateAuthority {
    chain: Chain,
    issuer: Issuer<'static, KeyPair>,
}

/// Creates a root certificate and its key, as the cluster object stores them.
pub fn new_root(now: SystemTime) -> Result<RootCa, PkiError> {
    named_root("swarm-ca", now)
}

pub(super) fn named_root(name: &str, now: SystemTime) -> Result<RootCa, PkiError> {
    let key = new_key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    // A PrintableString, as Go writes it: CFSSL must write the same name when it signs this
    // authority's key.
    let name =
        PrintableString::try_from(name).map_err(|e| PkiError::crypto("cannot name the root", e))?;
    params
        .distinguished_name
        .push(DnType::CommonName, DnValue::PrintableString(name));
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + ROOT_LIFETIME).into();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params
        .self_signed(&key)
        .map_err(|e| PkiError::crypto("cannot sign the root", e))?;
    Ok(RootCa {
        certificate_pem: certificate.pem(),
        key_pem: Some(key.serialize_pem()),
    })
}

/// A new P-256 key.
pub(super) fn new_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        .map_err(|e| PkiError::crypto("cannot make a key", e))
}

impl CertificateAuthority {
    /// The authority of `root`, which all nodes already trust.
    pub fn open(root: &RootCa) -> Result<Self, PkiError> {
        let certificate = RootCertificate::from_pem(&root.certificate_pem)?;
        Self::with(root, Chain::of_root(certificate))
    }

    /// The authority that signs in a cluster: during a rotation, the new one.
    pub fn of(cluster: &Cluster) -> Result<Self, PkiError> {
        Self::with(trust::wanted(cluster), Chain::of(cluster)?)
    }

    fn with(root: &RootCa, chain: Chain) -> Result<Self, PkiError> {
        let key = root.key_pem.as_ref().ok_or(PkiError::KeyOutside)?;
        let key = KeyPair::from_pem(key)
            .map_err(|e| PkiError::malformed("key of the root certificate", e))?;
        let issuer = Issuer::from_ca_cert_der(chain.root().der(), key)
            .map_err(|e| PkiError::malformed("root certificate", e))?;
        Ok(Self { chain, issuer })
    }

    /// Cross-signs the key of another authority, with the name and the validity of its root.
    pub(super) fn cross_sign(
        &self,
        other: &RootCertificate,
        now: SystemTime,
    ) -> Result<CertificateDer<'static>, PkiError> {
        self.root().check_validity(now)?;
        let root = parse_certificate("root certificate", other.der())?;
        let key = SubjectPublicKeyInfo::from_der(root.public_key().raw)
            .map_err(|e| PkiError::Unsuitable(format!("its key cannot be used: {e}")))?;
        let validity = root.validity();
        let mut params = authority(same_name(root.subject())?);
        params.not_before = validity.not_before.to_datetime();
        params.not_after = validity.not_after.to_datetime();
        let certificate = params
            .signed_by(&key, &self.issuer)
            .map_err(|e| PkiError::crypto("cannot sign the new root", e))?;
        Ok(certificate.der().clone())
    }

    /// Makes the request (PKCS#10, DER) by which another authority can cross-sign this one's key.
    pub(super) fn request(&self) -> Result<Vec<u8>, PkiError> {
        let root = parse_certificate("root certificate", self.root().der())?;
        let request = authority(same_name(root.subject())?)
            .serialize_request(self.issuer.key())
            .map_err(|e| PkiError::crypto("cannot sign the certificate request", e))?;
        Ok(request.der().to_vec())
    }

    /// The root certificate.
    pub fn root(&self) -> &RootCertificate {
        self.chain.root()
    }

    /// Signs a certificate for the key of `request` (PKCS#10, DER). Only the key is taken from the
    /// request; the owner is `identity`.
    pub fn issue(
        &self,
        request: &[u8],
        identity: &Identity,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Issued, PkiError> {
        self.root().check_validity(now)?;
        let request = read_request(request)?;
        let role = role_name(identity.role);
        let mut params = CertificateParams::new([identity.node.to_string(), role.to_owned()])
            .map_err(|e| PkiError::crypto("cannot name the certificate", e))?;
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, identity.node.as_str());
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, role);
        params
            .distinguished_name
            .push(DnType::OrganizationName, identity.cluster.as_str());
        params.not_before = (now - BACKDATE).into();
        params.not_after = (now + lifetime).into();
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
        ];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let certificate = params
            .signed_by(&request.public_key, &self.issuer)
            .map_err(|e| PkiError::crypto("cannot sign the certificate", e))?;
        Ok(self.chain.with(certificate.der().clone()))
    }
}

/// Reads a certificate request (PKCS#10, DER), which its key must have signed.
pub(super) fn read_request(request: &[u8]) -> Result<CertificateSigningRequestParams, PkiError> {
    CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
        .map_err(|e| PkiError::malformed("certificate request", e))
}

/// What another authority signs for this one. It may not sign further authorities.
fn authority(name: DistinguishedName) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Copies a name without changing its encoding: issuers are found by the bytes of their name.
fn same_name(name: &X509Name<'_>) -> Result<DistinguishedName, PkiError> {
    let unusual = || {
        let why = "its certificate has an unsupported subject: use one with a common name";
        PkiError::Unsuitable(why.to_owned())
    };
    let mut same = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let text = attribute.as_str().map_err(|_| unusual())?;
        let value = match attribute.attr_value().header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => {
                DnValue::PrintableString(text.try_into().map_err(|_| unusual())?)
            }
            Tag::Ia5String => DnValue::Ia5String(text.try_into().map_err(|_| unusual())?),
            _ => return Err(unusual()),
        };
        let kind: Vec<u64> = attribute.attr_type().iter().ok_or_else(unusual)?.collect();
        same.push(DnType::from_oid(&kind), value);
    }
    Ok(same)
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::{ClusterId, NodeId};
    use orch_core::objects::node::Role;

    use super::*;
    use crate::pki::credentials::NodeKey;

    fn identity() -> Identity {
        Identity {
            node: NodeId::from_random(1),
            role: Role::Worker,
            cluster: ClusterId::from_random(2),
        }
    }

    #[test]
    fn issued_certificate_contains_the_identity_of_its_owner() {
        let now = SystemTime::now();
        let authority = CertificateAuthority::open(&new_root(now).unwrap()).unwrap();
        let request = NodeKey::generate().unwrap().request().unwrap();
        let lifetime = Duration::from_secs(3600);
        let issued = authority
            .issue(&request, &identity(), lifetime, now)
            .unwrap();
        assert_eq!(Identity::of(&issued.certificate).unwrap(), identity());
    }

    #[test]
    fn expired_root_certificate_signs_nothing() {
        let now = SystemTime::now();
        let authority = CertificateAuthority::open(&new_root(now).unwrap()).unwrap();
        let request = NodeKey::generate().unwrap().request().unwrap();
        let late = now + ROOT_LIFETIME + Duration::from_secs(1);
        let error = authority
            .issue(&request, &identity(), BACKDATE, late)
            .unwrap_err();
        assert!(matches!(error, PkiError::NotValidNow { .. }), "{error}");
    }

    #[test]
    fn damaged_certificate_request_is_refused() {
        let now = SystemTime::now();
        let authority = CertificateAuthority::open(&new_root(now).unwrap()).unwrap();
        let request = NodeKey::generate().unwrap().request().unwrap();
        for damaged in [b"".as_slice(), b"hello", &request[..request.len() / 2]] {
            let issued = authority.issue(damaged, &identity(), BACKDATE, now);
            assert!(matches!(issued, Err(PkiError::Malformed { .. })));
        }
    }
}
