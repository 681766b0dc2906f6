//! Certificates for nodes whose last one ended while their host was off.
//!
//! The request is signed with the key of that certificate, and the new one is for the same key. So
//! a copied request is worth nothing without the key. The managers must check that the node has no
//! newer one: keys are replaced with each renewal.

use std::time::{Duration, SystemTime};

use orch_core::cluster::trust;
use orch_core::objects::Cluster;
use orch_core::objects::cluster::Fingerprint;
use rcgen::PublicKeyData as _;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};

use super::{Identity, PkiError, RootCertificate, ca, parse_certificate, tls, validity};

/// Days after its end in which a certificate is replaced. Otherwise, the disk of a host that was
/// thrown away would open the swarm for ever.
const DAYS: u64 = 180;

/// The last certificate of a node that needs another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastCertificate {
    /// Its owner.
    pub owner: Identity,
    /// The key that it is for.
    pub key: Fingerprint,
}

impl LastCertificate {
    /// Reads a certificate (DER), which may have ended. Fails unless this cluster's authority has
    /// issued it, its key has signed `request` (PKCS#10, DER), and it has not ended too long before
    /// `now`.
    pub fn read(
        cluster: &Cluster,
        certificate: &[u8],
        request: &[u8],
        now: SystemTime,
    ) -> Result<Self, PkiError> {
        const WHAT: &str = "expired certificate";
        let certificate = CertificateDer::from(certificate);
        let parsed = parse_certificate(WHAT, &certificate)?;
        let key = &parsed.public_key().subject_public_key.data;
        if ca::read_request(request)?.public_key.der_bytes() != &key[..] {
            return Err(PkiError::Irreplaceable(
                "another key has signed the request".to_owned(),
            ));
        }
        let lifetime = validity(WHAT, &certificate)?;
        if now > lifetime.end + Duration::from_secs(DAYS * 24 * 3600) {
            return Err(PkiError::Irreplaceable(format!(
                "it expired more than {DAYS} days ago. Leave the swarm here and join it again"
            )));
        }
        // At that time it was valid.
        let then = lifetime.start;
        let authorities = [&cluster.root_ca, trust::wanted(cluster)];
        let mut refusal = None;
        for authority in authorities {
            let root = RootCertificate::from_pem(&authority.certificate_pem)?;
            match tls::verify(&root, &certificate, &[], then) {
                Ok(()) => {
                    return Ok(Self {
                        owner: Identity::of(&certificate)?,
                        key: fingerprint(key),
                    });
                }
                Err(error) => refusal = Some(tls::reason(&error)),
            }
        }
        Err(PkiError::Irreplaceable(refusal.unwrap_or_default()))
    }
}

/// The fingerprint of a public key, given as in a certificate.
pub(super) fn fingerprint(key: &[u8]) -> Fingerprint {
    let digest: [u8; 32] = Sha256::digest(key).into();
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use orch_core::objects::node::Role;

    use super::*;
    use crate::fixtures::{YEAR, issue};
    use crate::pki::ca::new_root;
    use crate::pki::fixtures::cluster;

    #[test]
    fn expired_certificate_is_replaceable_only_with_its_own_key_and_authority() {
        let past = SystemTime::now() - YEAR;
        let (root, foreign) = (new_root(past).unwrap(), new_root(past).unwrap());
        let ended = |root| issue(root, 1, 5, Role::Manager, past, YEAR * 3 / 4);
        let (old, other, stranger) = (ended(&root), ended(&root), ended(&foreign));
        let cluster = cluster(root);
        let read = |of: &crate::pki::credentials::Credentials, request: Vec<u8>| {
            LastCertificate::read(&cluster, of.certificate(), &request, past + YEAR)
        };
        let last = read(&old, old.request().unwrap()).unwrap();
        assert_eq!(last.owner, *old.identity());
        assert_eq!(Some(last.key), old.tls_info().key);
        assert!(read(&old, other.request().unwrap()).is_err());
        let error = read(&stranger, stranger.request().unwrap()).unwrap_err();
        assert!(error.to_string().contains("CA"), "{error}");
        let (request, later) = (old.request().unwrap(), past + YEAR * 2);
        let late = LastCertificate::read(&cluster, old.certificate(), &request, later);
        let error = late.unwrap_err().to_string();
        assert!(error.contains("180 days ago"), "{error}");
    }
}
