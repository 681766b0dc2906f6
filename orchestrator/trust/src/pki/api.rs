//! The CA of the API over TLS, which signs for the managers' listeners and for tokens.
//!
//! It shares nothing with the swarm's CA, so a user's certificate never passes for a node's, nor a
//! node's for a user's.

use std::time::SystemTime;

use orch_core::base::ids::TokenId;
use orch_core::objects::cluster::RootCa;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;

use super::ca::{BACKDATE, ROOT_LIFETIME, named_root, new_key};
use super::{PkiError, parse_certificate};

/// A certificate with its key.
pub struct KeyedCertificate {
    /// The certificate.
    pub der: CertificateDer<'static>,
    /// The same as PEM.
    pub certificate_pem: String,
    /// The private key, PKCS#8 PEM.
    pub key_pem: String,
}

/// Creates the CA.
pub fn new_ca(now: SystemTime) -> Result<RootCa, PkiError> {
    named_root("orchd-api-ca", now)
}

/// A manager's certificate for these DNS names and addresses.
pub fn for_server(
    ca: &RootCa,
    names: Vec<String>,
    now: SystemTime,
) -> Result<KeyedCertificate, PkiError> {
    let params = CertificateParams::new(names)
        .map_err(|error| PkiError::crypto("cannot name the API's certificate", error))?;
    let purpose = ("orchd", ExtendedKeyUsagePurpose::ServerAuth);
    issue(ca, params, purpose, now)
}

/// A token's certificate. It has no expiry of its own, because it is valid only while its token is:
/// the client then gets a response that says why, instead of a failed handshake.
pub fn for_token(
    ca: &RootCa,
    token: &TokenId,
    now: SystemTime,
) -> Result<KeyedCertificate, PkiError> {
    let purpose = (token.as_str(), ExtendedKeyUsagePurpose::ClientAuth);
    issue(ca, CertificateParams::default(), purpose, now)
}

/// The token that a certificate names.
pub fn token_of(certificate: &CertificateDer<'_>) -> Option<TokenId> {
    let parsed = parse_certificate("certificate", certificate).ok()?;
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?;
    TokenId::parse(name).ok()
}

fn issue(
    ca: &RootCa,
    mut params: CertificateParams,
    (name, purpose): (&str, ExtendedKeyUsagePurpose),
    now: SystemTime,
) -> Result<KeyedCertificate, PkiError> {
    let unreadable = |error| PkiError::malformed("CA of the API", error);
    let ca_key =
        KeyPair::from_pem(ca.key_pem.as_deref().unwrap_or_default()).map_err(unreadable)?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate_pem, ca_key).map_err(unreadable)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + ROOT_LIFETIME).into();
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![purpose];
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let certificate = params
        .signed_by(&key, &issuer)
        .map_err(|error| PkiError::crypto("cannot sign the certificate", error))?;
    Ok(KeyedCertificate {
        der: certificate.der().clone(),
        certificate_pem: certificate.pem(),
        key_pem: key.serialize_pem(),
    })
}
