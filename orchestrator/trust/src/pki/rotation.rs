//! Rotation of the certificate authority: cross-signing the new one, and checks of what users give.

use std::time::{Duration, SystemTime};

use orch_core::objects::Cluster;
use orch_core::objects::cluster::{RootCa, Rotation};
use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;

use super::ca::CertificateAuthority;
use super::credentials::{Credentials, NodeKey};
use super::{PkiError, RootCertificate, pem, signing, tls, token, validity};

/// Shortest remaining lifetime of a new root: users would not replace a shorter one in time.
const MIN_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Prepares the rotation to `next`: the current authority cross-signs its key. `cluster` already
/// has the new settings. `asking` are the credentials of this manager.
pub async fn prepare(
    cluster: &Cluster,
    next: RootCa,
    asking: &Credentials,
) -> Result<Rotation, PkiError> {
    let cross_signed = cross_sign(cluster, &next, asking).await?;
    let digest = RootCertificate::from_pem(&next.certificate_pem)?.digest();
    let rotation = Rotation {
        fingerprint: digest.to_string(),
        cross_signed_pem: pem::of_certificate(&cross_signed),
        join_tokens: token::new_tokens(digest),
        root_ca: next,
    };
    let mut begun = cluster.clone();
    begun.rotation = Some(rotation.clone());
    prove(&begun, asking).await?;
    Ok(rotation)
}

/// The cross-signature: the new authority's key, signed by the current one.
async fn cross_sign(
    cluster: &Cluster,
    next: &RootCa,
    asking: &Credentials,
) -> Result<CertificateDer<'static>, PkiError> {
    let current = &cluster.root_ca;
    let root = RootCertificate::from_pem(&next.certificate_pem)?;
    if next.certificate_pem == current.certificate_pem {
        return Ok(root.der().clone());
    }
    match (&current.key_pem, &next.key_pem) {
        (Some(_), _) => CertificateAuthority::open(current)?.cross_sign(&root, SystemTime::now()),
        (None, Some(_)) => {
            let next = CertificateAuthority::open(next)?;
            let signed = signing::cross_sign(cluster, &next, asking).await;
            signed.map_err(|error| none_signs("current", &error))
        }
        (None, None) => Err(PkiError::External(
            "rotating from one external CA to a different external CA is not supported".to_owned(),
        )),
    }
}

/// Checks that the cluster's authority issues certificates that all nodes accept, during a rotation
/// also those that trust only the old or only the new root.
pub async fn prove(cluster: &Cluster, asking: &Credentials) -> Result<(), PkiError> {
    let request = NodeKey::generate()?.request()?;
    let issued = signing::sign(cluster, &request, asking.identity(), Some(asking)).await;
    let issued = issued.map_err(|error| match (&error, &cluster.rotation) {
        (PkiError::External(_) | PkiError::KeyOutside, Some(_)) => none_signs("desired", &error),
        (PkiError::External(_) | PkiError::KeyOutside, None) => none_signs("current", &error),
        _ => error,
    })?;
    for root in &issued.roots {
        let now = SystemTime::now();
        let believed = tls::verify(root, &issued.certificate, &issued.intermediates, now);
        believed.map_err(|error| {
            PkiError::Unsuitable(format!(
                "nodes do not trust certificates that it signs: {}",
                tls::reason(&error)
            ))
        })?;
    }
    Ok(())
}

/// Docker's message, then the cause.
fn none_signs(which: &str, error: &PkiError) -> PkiError {
    PkiError::External(format!(
        "there must be at least one valid, reachable external CA corresponding to the {which} CA \
         certificate: {error}"
    ))
}

/// Reads an authority that a user gives as PEM; without its key if only an external CA has it.
pub fn given(certificate: &str, key: Option<&str>, now: SystemTime) -> Result<RootCa, PkiError> {
    let unsuitable = |why: &str| Err(PkiError::Unsuitable(why.to_owned()));
    let der = match &pem::certificates(certificate)?[..] {
        [one] => one.clone(),
        [] => return unsuitable("there is no certificate in it"),
        _ => return unsuitable("it contains more than one certificate: provide only the root"),
    };
    let key = key.map(|key| {
        KeyPair::try_from(&pem::private_key(key)?)
            .map_err(|e| PkiError::Unsuitable(format!("its key cannot be used: {e}")))
    });
    let key = key.transpose()?;
    check_root(&der, key.as_ref(), now)?;
    Ok(RootCa {
        certificate_pem: pem::of_certificate(&der),
        key_pem: key.map(|key| key.serialize_pem()),
    })
}

fn check_root(
    der: &CertificateDer<'_>,
    key: Option<&KeyPair>,
    now: SystemTime,
) -> Result<(), PkiError> {
    let unsuitable = |why: &str| Err(PkiError::Unsuitable(why.to_owned()));
    let parsed = super::parse_certificate("CA certificate", der)?;
    if !parsed.is_ca() {
        return unsuitable("it is not a CA certificate (basic constraint CA)");
    }
    let own = &parsed.public_key().subject_public_key.data;
    if key.is_some_and(|key| *own != key.public_key_raw()) {
        return unsuitable("the key does not belong to the certificate");
    }
    let valid = validity("CA certificate", der)?;
    if valid.start > now || valid.end < now + MIN_LIFE {
        return unsuitable("it must be valid now and for at least a year");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::pki::ca::new_root;
    use crate::pki::fixtures::{cluster, member, shake};

    fn refused(certificate: &str, key: &str) -> String {
        let outcome = given(certificate, Some(key), SystemTime::now());
        outcome.unwrap_err().to_string()
    }

    /// Begins the rotation from `first` to `next`.
    async fn begin(first: &RootCa, next: &RootCa) -> (Cluster, CertificateAuthority) {
        let mut cluster = cluster(first.clone());
        let manager = member(&CertificateAuthority::open(first).unwrap(), 1);
        let rotation = prepare(&cluster, next.clone(), &manager).await;
        cluster.rotation = Some(rotation.unwrap());
        let authority = CertificateAuthority::of(&cluster).unwrap();
        (cluster, authority)
    }

    #[test]
    fn user_supplied_authority_is_accepted_or_refused_with_a_reason() {
        let now = SystemTime::now();
        let [one, other] = [(); 2].map(|()| new_root(now).unwrap());
        let old = new_root(now - 20 * MIN_LIFE).unwrap();
        let text = format!("some text\n{}", one.certificate_pem);
        let [one_key, other_key, old_key] =
            [&one, &other, &old].map(|root| root.key_pem.as_deref().unwrap());
        assert_eq!(given(&text, Some(one_key), now).unwrap(), one);
        let two = format!("{}{}", one.certificate_pem, other.certificate_pem);
        let cases = [
            (one.certificate_pem.as_str(), other_key, "does not belong"),
            (two.as_str(), one_key, "more than one"),
            ("", one_key, "no certificate"),
            (one.certificate_pem.as_str(), "", "no private key"),
            (old.certificate_pem.as_str(), old_key, "at least a year"),
        ];
        for (certificate, key, words) in cases {
            let error = refused(certificate, key);
            assert!(error.contains(words), "{error}");
        }
    }

    fn all_believe(nodes: &[(&str, &Credentials)]) {
        for (one, client) in nodes {
            for (other, server) in nodes {
                let shaken = shake(client, server);
                assert_eq!(shaken, Ok(()), "{one} to {other}");
            }
        }
    }

    fn none_believe(stranger: &Credentials, nodes: &[(&str, &Credentials)]) {
        for (name, node) in nodes {
            assert!(shake(stranger, node).is_err(), "a stranger to {name}");
            assert!(shake(node, stranger).is_err(), "{name} to a stranger");
            // Not even if the stranger trusts the nodes' roots.
            let roots = node.roots().to_vec();
            let cunning = stranger.trusting(roots).unwrap();
            assert!(shake(&cunning, node).is_err(), "a cunning one to {name}");
        }
    }

    #[tokio::test]
    async fn nodes_trust_each_other_during_rotations_of_the_authority() {
        let now = SystemTime::now();
        let [first, second, third, foreign] = [(); 4].map(|()| new_root(now).unwrap());
        let stranger = member(&CertificateAuthority::open(&foreign).unwrap(), 9);
        let authority = CertificateAuthority::open(&first).unwrap();
        let old = member(&authority, 1);

        let renewed = member(&begin(&first, &second).await.1, 2);
        // A rotation to a third authority begins before the one to the second is complete.
        let newest = member(&begin(&first, &third).await.1, 3);
        let meanwhile = [("old", &old), ("renewed", &renewed), ("newest", &newest)];
        all_believe(&meanwhile);
        none_believe(&stranger, &meanwhile);

        // All nodes have certificates of the third authority, and some know that the rotation is
        // complete.
        let alone = CertificateAuthority::open(&third).unwrap();
        let updated = newest.trusting(vec![alone.root().clone()]).unwrap();
        let fresh = member(&alone, 4);
        let afterwards = [("newest", &newest), ("heard", &updated), ("fresh", &fresh)];
        all_believe(&afterwards);
        none_believe(&stranger, &afterwards);
        for gone in [&old, &renewed] {
            assert!(shake(gone, &fresh).is_err());
            assert!(shake(&gone.trusting(fresh.roots().to_vec()).unwrap(), &fresh).is_err());
        }
    }

    #[tokio::test]
    async fn authority_made_with_openssl_can_replace_the_current_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let (key, certificate) = (path("key"), path("certificate"));
        for algorithm in ["rsa:2048", "ed25519"] {
            let words = format!(
                "req -x509 -newkey {algorithm} -nodes -days 400 -subj /C=DE/O=Example/CN=swarm \
                 -keyout {key} -out {certificate}"
            );
            let made = Command::new("openssl")
                .args(words.split_whitespace())
                .output();
            assert!(made.unwrap().status.success());
            let read = |path: &str| std::fs::read_to_string(path).unwrap();
            let now = SystemTime::now();
            let root = given(&read(&certificate), Some(&read(&key)), now).unwrap();
            let first = new_root(now).unwrap();
            let (cluster, next) = begin(&first, &root).await;
            let authority = CertificateAuthority::open(&first).unwrap();
            let (old, new) = (member(&authority, 1), member(&next, 2));
            all_believe(&[("old", &old), ("new", &new)]);
            let wanted = cluster.rotation.unwrap().fingerprint;
            assert_eq!(new.tls_info().issuer, Some(wanted));
        }
    }
}
