//! A node's credentials: its key, its certificate and the roots that it trusts.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};

use orch_core::objects::node::TlsInfo;

use super::chain::Issued;
use super::{
    Identity, PkiError, RootCertificate, ca, check_validity, parse_certificate, replacement, tls,
};
use crate::durable;
use crate::seal::Seal;

/// Root certificates, DER, one after the other.
const ROOT: &str = "root.der";
/// Sealed MessagePack of [`NodeFile`]: one file, because certificate and key change together.
const NODE: &str = "node.cert";

/// Certificates are DER, the key is PKCS#8.
#[derive(Serialize, Deserialize)]
struct NodeFile {
    certificate: Vec<u8>,
    #[serde(default)]
    intermediates: Vec<Vec<u8>>,
    key: Vec<u8>,
}

/// A node's private key, before and after it has a certificate.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// A new key.
    pub fn generate() -> Result<Self, PkiError> {
        ca::new_key().map(Self)
    }

    /// A certificate request (PKCS#10, DER) signed by the key.
    pub fn request(&self) -> Result<Vec<u8>, PkiError> {
        let request = CertificateParams::default()
            .serialize_request(&self.0)
            .map_err(|e| PkiError::crypto("cannot sign the certificate request", e))?;
        Ok(request.der().to_vec())
    }
}

/// A node's key and certificate, with the roots that it trusts.
pub struct Credentials {
    identity: Identity,
    issued: Issued,
    key: PrivatePkcs8KeyDer<'static>,
    tls_info: TlsInfo,
}

/// Leaves out the key.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Credentials").field(self.identity()).finish()
    }
}

impl Credentials {
    /// Combines a key with the certificate that was issued for it, and reads the owner from that.
    pub fn new(key: &NodeKey, issued: Issued) -> Result<Self, PkiError> {
        Self::with_key(PrivatePkcs8KeyDer::from(key.0.serialize_der()), issued)
    }

    fn with_key(key: PrivatePkcs8KeyDer<'static>, issued: Issued) -> Result<Self, PkiError> {
        Ok(Self {
            identity: Identity::of(&issued.certificate)?,
            tls_info: tls_info(&issued)?,
            issued,
            key,
        })
    }

    /// The node that the certificate names.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The certificate, DER.
    pub fn certificate(&self) -> &[u8] {
        &self.issued.certificate
    }

    /// A request (PKCS#10, DER) for another certificate for the same key, which signs it.
    pub fn request(&self) -> Result<Vec<u8>, PkiError> {
        let key = KeyPair::try_from(&self.key);
        NodeKey(key.map_err(|e| PkiError::crypto("cannot use the node's key", e))?).request()
    }

    /// The same key with another certificate.
    pub fn with(&self, issued: Issued) -> Result<Self, PkiError> {
        Self::with_key(self.key.clone_key(), issued)
    }

    /// The roots it trusts.
    pub fn roots(&self) -> &[RootCertificate] {
        &self.issued.roots
    }

    /// The same credentials with other trusted roots.
    pub fn trusting(&self, roots: Vec<RootCertificate>) -> Result<Self, PkiError> {
        self.with(Issued {
            roots,
            ..self.issued.clone()
        })
    }

    /// Fingerprints of the certificate's issuer and of the trusted roots.
    pub fn tls_info(&self) -> &TlsInfo {
        &self.tls_info
    }

    /// In the order in which TLS sends them: the certificate, the intermediates for peers that do
    /// not trust its authority yet, and the roots, one of which a joining host knows by its digest.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        let mut chain = vec![self.issued.certificate.clone()];
        chain.extend(self.issued.intermediates.iter().cloned());
        chain.extend(self.roots().iter().map(|root| root.der().clone()));
        chain
    }

    /// The private key.
    pub(super) fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone_key())
    }

    /// When the certificate is meant to be used: its validity without the backdated part.
    pub fn lifetime(&self) -> Result<Range<SystemTime>, PkiError> {
        let valid = super::validity("node certificate", &self.issued.certificate)?;
        let whole = valid.end.duration_since(valid.start).unwrap_or_default();
        // External CAs may backdate by less.
        Ok(valid.start + ca::BACKDATE.min(whole / 2)..valid.end)
    }

    /// Fails if the certificate, or the root of its authority, is not valid at `now`.
    pub fn check_validity(&self, now: SystemTime) -> Result<(), PkiError> {
        // The last root is that of the certificate's authority.
        if let Some(root) = self.roots().last() {
            root.check_validity(now)?;
        }
        check_validity("node certificate", &self.issued.certificate, now)
    }

    /// Writes the files into `dir`, durably.
    pub fn save(&self, dir: &Path, seal: &Seal) -> Result<(), PkiError> {
        durable::create_dir(dir).map_err(|source| PkiError::File {
            path: dir.to_owned(),
            source,
        })?;
        // The roots come first: a node with a new certificate must also trust its authority.
        let roots: Vec<&[u8]> = self.roots().iter().map(|root| &root.der()[..]).collect();
        let path = dir.join(ROOT);
        durable::write(&path, &roots.concat()).map_err(|source| PkiError::File { path, source })?;
        let intermediates = self.issued.intermediates.iter();
        let pair = NodeFile {
            certificate: self.issued.certificate.to_vec(),
            intermediates: intermediates.map(|der| der.to_vec()).collect(),
            key: self.key.secret_pkcs8_der().to_vec(),
        };
        let content = rmp_serde::to_vec_named(&pair)
            .map_err(|e| PkiError::crypto("cannot encode the node certificate", e))?;
        Ok(seal.write_file(&dir.join(NODE), &content)?)
    }

    /// Reads the files in `dir`.
    pub fn load(dir: &Path, seal: &Seal) -> Result<Self, PkiError> {
        let path = dir.join(ROOT);
        let roots = fs::read(&path).map_err(|source| PkiError::File { path, source })?;
        let roots = RootCertificate::all_in(&roots)?;
        let pair: NodeFile = rmp_serde::from_slice(&seal.read_file(&dir.join(NODE))?)
            .map_err(|e| PkiError::malformed("node certificate", e))?;
        let issued = Issued {
            certificate: pair.certificate.into(),
            intermediates: pair.intermediates.into_iter().map(Into::into).collect(),
            roots,
        };
        Self::with_key(pair.key.into(), issued)
    }
}

fn tls_info(issued: &Issued) -> Result<TlsInfo, PkiError> {
    let Issued {
        certificate, roots, ..
    } = issued;
    // Not the current time: the certificate may have expired.
    let valid = super::validity("node certificate", certificate)?.start;
    let issued_by = |root: &&RootCertificate| tls::verify(root, certificate, &[], valid).is_ok();
    let fingerprint = |root: &RootCertificate| root.digest().to_string();
    let parsed = parse_certificate("node certificate", certificate)?;
    let key = &parsed.public_key().subject_public_key.data;
    Ok(TlsInfo {
        issuer: roots.iter().rfind(issued_by).map(fingerprint),
        roots: roots.iter().map(fingerprint).collect(),
        key: Some(replacement::fingerprint(key)),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use super::*;
    use crate::fixtures::cluster;

    #[test]
    fn saved_credentials_are_loaded_again_only_with_the_key_that_sealed_them() {
        let dir = tempfile::tempdir().unwrap();
        let (_, credentials) = cluster(1);
        let seal = crate::fixtures::seal(dir.path());
        credentials.save(dir.path(), &seal).unwrap();
        let loaded = Credentials::load(dir.path(), &seal).unwrap();
        assert_eq!(loaded.identity, credentials.identity);
        assert_eq!(loaded.chain(), credentials.chain());
        assert_eq!(loaded.key, credentials.key);
        let stranger = Seal::create(&dir.path().join("other.key"), None).unwrap();
        assert!(Credentials::load(dir.path(), &stranger).is_err());
        let mode = fs::metadata(dir.path().join(NODE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(loaded.check_validity(SystemTime::now()).is_ok());
        let late = SystemTime::now() + Duration::from_secs(366 * 24 * 3600);
        assert!(loaded.check_validity(late).is_err());
    }
}
