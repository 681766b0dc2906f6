//! TLS between nodes: which certificates each side accepts.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::credentials::Credentials;
use super::{Identity, PkiError, RootCertificate, RootDigest, role_name};
use crate::https::provider;
use orch_core::objects::node::Role;

/// gRPC is HTTP/2.
const ALPN: &[u8] = b"h2";
/// The protocol of a connection that a node opens because a manager has asked for it.
pub const CALL_BACK: &[u8] = b"orchd-call-back/1";
/// The protocol of a connection on which a node fetches bulk data from a manager.
pub const BULK: &[u8] = b"orchd-bulk/1";

fn store(roots: &[RootCertificate]) -> Result<Arc<RootCertStore>, PkiError> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store
            .add(root.der().clone())
            .map_err(|e| PkiError::malformed("root certificate", e))?;
    }
    Ok(Arc::new(store))
}

fn unusable(reason: impl std::fmt::Display) -> PkiError {
    PkiError::crypto("the certificate cannot be used for TLS", reason)
}

/// The configuration of a manager as server. Clients may connect without a certificate (to ask for
/// one), but one that they send must be the cluster's.
pub fn server(credentials: &Credentials) -> Result<ServerConfig, PkiError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(store(credentials.roots())?, provider())
            .allow_unauthenticated()
            .build()
            .map_err(unusable)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(credentials.chain(), credentials.key())
        .map_err(unusable)?;
    config.alpn_protocols = vec![ALPN.to_vec(), CALL_BACK.to_vec(), BULK.to_vec()];
    Ok(config)
}

/// The configuration of a node that connects to a manager. Fails if its certificate has expired.
pub fn client(credentials: &Credentials) -> Result<ClientConfig, PkiError> {
    credentials.check_validity(SystemTime::now())?;
    client_unchecked(credentials)
}

/// The configuration of a node that connects to a manager without its certificate, because that has
/// ended.
pub fn nameless(credentials: &Credentials) -> Result<ClientConfig, PkiError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(store(credentials.roots())?)
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}

/// Like [`client`], but also with an expired certificate.
pub fn client_unchecked(credentials: &Credentials) -> Result<ClientConfig, PkiError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(store(credentials.roots())?)
        .with_client_auth_cert(credentials.chain(), credentials.key())
        .map_err(unusable)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}

/// The configuration of a manager that connects to an external CA, whose server certificate must be
/// issued by one of `roots`.
pub(super) fn towards_authority(
    credentials: Option<&Credentials>,
    roots: &[RootCertificate],
) -> Result<ClientConfig, PkiError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(store(roots)?);
    match credentials {
        Some(own) => config
            .with_client_auth_cert(own.chain(), own.key())
            .map_err(unusable),
        None => Ok(config.with_no_client_auth()),
    }
}

/// The configuration of a joining host: it accepts the cluster whose root certificate has the
/// digest in its join token.
pub fn joining(expected: RootDigest) -> Result<ClientConfig, PkiError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedRoot {
            expected,
            provider: provider(),
        }))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}

/// The name that managers' certificates are valid for.
pub fn manager_name() -> Result<ServerName<'static>, PkiError> {
    ServerName::try_from(role_name(Role::Manager)).map_err(unusable)
}

/// Finds the root with the digest `expected` among the certificates that a manager sent to a
/// joining host. Returns the last certificate if none has it.
pub fn shown_root(
    chain: &[CertificateDer<'_>],
    expected: RootDigest,
) -> Result<RootCertificate, PkiError> {
    let as_expected = |shown: &&CertificateDer<'_>| RootDigest::of(shown) == expected;
    let root = chain
        .iter()
        .find(as_expected)
        .or(chain.last())
        .ok_or_else(|| unusable("the manager presented no certificate"))?;
    RootCertificate::from_der(root.clone().into_owned())
}

/// Checks that peers which trust only `root` accept a node's certificate that is sent with
/// `intermediates`, both from a client and from a server.
pub(super) fn verify(
    root: &RootCertificate,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: SystemTime,
) -> Result<(), rustls::Error> {
    let role = Identity::of(certificate).map_err(refused)?.role;
    let name = ServerName::try_from(role_name(role)).map_err(refused)?;
    let since_epoch = now.duration_since(SystemTime::UNIX_EPOCH);
    let now = UnixTime::since_unix_epoch(since_epoch.unwrap_or_default());
    let roots = store(std::slice::from_ref(root)).map_err(refused)?;
    WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .build()
        .map_err(refused)?
        .verify_client_cert(certificate, intermediates, now)?;
    WebPkiServerVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(refused)?
        .verify_server_cert(certificate, intermediates, &name, &[], now)
        .map(drop)
}

/// Accepts a server whose chain ends in a root certificate of the expected digest.
#[derive(Debug)]
struct PinnedRoot {
    expected: RootDigest,
    provider: Arc<CryptoProvider>,
}

/// The cluster's root certificate is not the one that the token names.
#[derive(Debug, thiserror::Error)]
#[error("remote CA does not match fingerprint. Expected: {expected} Got {found}")]
struct FingerprintMismatch {
    expected: RootDigest,
    found: RootDigest,
}

/// Why a certificate was refused, for users.
pub fn reason(error: &rustls::Error) -> String {
    use CertificateError as E;
    let rustls::Error::InvalidCertificate(refused) = error else {
        return error.to_string();
    };
    if let E::Other(OtherError(inner)) = refused {
        return inner.to_string();
    }
    let words = if matches!(refused, E::Expired | E::ExpiredContext { .. }) {
        "its certificate has expired, or this host's clock is wrong"
    } else if matches!(refused, E::NotValidYet | E::NotValidYetContext { .. }) {
        "its certificate is not valid yet: check the clocks of both hosts"
    } else if matches!(refused, E::UnknownIssuer | E::BadSignature) {
        "its certificate was not issued by this swarm's CA"
    } else {
        return error.to_string();
    };
    words.to_owned()
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}

impl ServerCertVerifier for PinnedRoot {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let root = shown_root(intermediates, self.expected).map_err(refused)?;
        let found = root.digest();
        if found != self.expected {
            return Err(refused(FingerprintMismatch {
                expected: self.expected,
                found,
            }));
        }
        let moment = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(now.as_secs());
        root.check_validity(moment).map_err(refused)?;
        let roots = store(&[root]).map_err(refused)?;
        WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&self.provider))
            .build()
            .map_err(refused)?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{YEAR, cluster, issue};
    use crate::pki::PkiError;
    use crate::pki::ca::new_root;

    fn verify(
        expected: RootDigest,
        chain: &[CertificateDer<'_>],
        at: SystemTime,
    ) -> Result<(), String> {
        let pinned = PinnedRoot {
            expected,
            provider: provider(),
        };
        let now = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap());
        let name = manager_name().unwrap();
        pinned
            .verify_server_cert(&chain[0], &chain[1..], &name, &[], now)
            .map(|_| ())
            .map_err(|e| reason(&e))
    }

    #[test]
    fn joining_host_trusts_only_the_root_named_by_its_token() {
        let (_, manager) = cluster(1);
        let (_, foreign) = cluster(2);
        let expected = manager.roots()[0].digest();
        let now = SystemTime::now();
        assert_eq!(verify(expected, &manager.chain(), now), Ok(()));
        let error = verify(expected, &foreign.chain(), now).unwrap_err();
        assert!(
            error.contains("remote CA does not match fingerprint"),
            "{error}"
        );
        // A foreign certificate with the right root is refused too.
        let mixed = [foreign.chain()[0].clone(), manager.chain()[1].clone()];
        assert!(verify(expected, &mixed, now).is_err());
        // So is a chain without a root.
        assert!(verify(expected, &manager.chain()[..1], now).is_err());
    }

    #[test]
    fn joining_host_refuses_a_server_that_is_a_worker_or_has_an_expired_root() {
        let (root, manager) = cluster(1);
        let now = SystemTime::now();
        let worker = issue(&root, 1, 5, Role::Worker, now, YEAR);
        let expected = manager.roots()[0].digest();
        assert!(verify(expected, &worker.chain(), now).is_err());
        let error = verify(expected, &manager.chain(), now + 21 * YEAR).unwrap_err();
        assert!(error.contains("root certificate"), "{error}");
    }

    #[test]
    fn expired_node_certificate_is_refused_before_connecting() {
        let past = SystemTime::now() - YEAR;
        let root = new_root(past).unwrap();
        let old = issue(&root, 1, 5, Role::Worker, past, YEAR / 2);
        let error = client(&old).unwrap_err();
        // The message must not advise to leave the swarm: an only manager's data would be lost.
        assert!(!error.to_string().contains("leave"), "{error}");
        assert!(matches!(
            error,
            PkiError::NotValidNow {
                what: "node certificate",
                ..
            }
        ));
    }
}
