//! Certificates of the HTTP proxy, and the cluster's own CAs for them.
//!
//! People add such a CA to their browsers, so each can sign for only one domain.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use orch_core::objects::http::certificate::{KeyPair, Leaf};
use orch_core::objects::{Content, HostName};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyUsagePurpose, NameConstraints,
};
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;

use super::ca::{BACKDATE, ROOT_LIFETIME, new_key};
use super::{PkiError, parse_certificate, pem, validity};

const LIFETIME: Duration = Duration::from_secs(90 * 86_400);

/// A new private key, as PEM.
pub fn key() -> Result<Content, PkiError> {
    Ok(Content(new_key()?.serialize_pem().into_bytes()))
}

/// The request (PKCS#10, DER) for a certificate with this name and key.
pub fn request(name: &HostName, key: &Content) -> Result<Vec<u8>, PkiError> {
    let request = named(name)?.serialize_request(&open(key)?);
    Ok(request.map_err(cannot_sign)?.der().to_vec())
}

/// Creates a CA for a domain and all names below it.
pub fn new_authority(domain: &str, now: SystemTime) -> Result<KeyPair, PkiError> {
    let addresses = [
        CidrSubnet::V4([0; 4], [0; 4]),
        CidrSubnet::V6([0; 16], [0; 16]),
    ];
    let mut params = CertificateParams::default();
    // A common name has at most 64 characters.
    params
        .distinguished_name
        .push(DnType::CommonName, format!("orchd CA for {domain:.50}"));
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + ROOT_LIFETIME).into();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain.to_owned())],
        excluded_subtrees: addresses.map(GeneralSubtree::IpAddress).into(),
    });
    let key = key()?;
    let chain = params.self_signed(&open(&key)?).map_err(cannot_sign)?.pem();
    Ok(KeyPair { chain, key })
}

/// Signs a certificate with such a CA. Returns it with its key, for [`read`].
pub fn issue(authority: &KeyPair, name: &HostName, now: SystemTime) -> Result<String, PkiError> {
    let issuer = Issuer::from_ca_cert_pem(&authority.chain, open(&authority.key)?);
    let mut params = named(name)?;
    params
        .distinguished_name
        .push(DnType::OrganizationName, "orchd");
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + LIFETIME).into();
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let certificate = params.signed_by(&key, &issuer.map_err(cannot_sign)?);
    Ok(certificate.map_err(cannot_sign)?.pem() + &key.serialize_pem())
}

/// Reads a chain and its key from one PEM file, in any order, and checks that they serve `name`.
/// The result has nothing else of the file.
pub fn read(file: &[u8], name: &HostName, now: SystemTime) -> Result<Leaf, String> {
    let (chain, key) = decode(file)?;
    let names = names_of(&chain[0]).map_err(|error| error.to_string())?;
    if !names.iter().any(|own| own.covers(name)) {
        let names = Vec::from_iter(names.iter().map(HostName::as_str)).join(", ");
        return Err(format!(
            "the certificate is not for {name}; its DNS names are: {names}"
        ));
    }
    let valid = validity("certificate", &chain[0]).map_err(|error| error.to_string())?;
    let chain = chain.iter().map(pem::of_certificate).collect();
    let leaf = Leaf {
        pair: KeyPair { chain, key },
        names,
        not_before: valid.start.into(),
        not_after: valid.end.into(),
    };
    if valid.end <= now || valid.start > now + BACKDATE {
        let [from, to] = [leaf.not_before, leaf.not_after].map(|time| time.to_utc_text());
        return Err(format!(
            "the certificate is valid from {from} to {to}, and not now"
        ));
    }
    Ok(leaf)
}

/// The certificates, beginning with that of the key, and the key.
fn decode(file: &[u8]) -> Result<(Vec<CertificateDer<'static>>, Content), String> {
    // PEM is ASCII, so this also reads UTF-16, and skips byte-order marks.
    let ascii = file.iter().filter(|byte| (1..0x80).contains(*byte));
    let text: String = ascii.map(|byte| char::from(*byte)).collect();
    let unreadable = |error| {
        let reason = if let PkiError::Unsuitable(reason) = error {
            reason
        } else {
            error.to_string()
        };
        format!("expected a certificate chain and its key as PEM, but {reason}")
    };
    let mut chain = pem::certificates(&text).map_err(unreadable)?;
    let key = pem::private_key(&text).map_err(unreadable)?;
    let signer = crate::https::provider()
        .key_provider
        .load_private_key(key.clone_key().into());
    let signer = signer
        .map_err(|_| "the key must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")?;
    let is_of_key = |certificate: &CertificateDer<'static>| {
        CertifiedKey::new(vec![certificate.clone()], signer.clone())
            .keys_match()
            .is_ok()
    };
    let own = chain.iter().position(is_of_key);
    chain[..=own.ok_or("there is no certificate for its private key")?].rotate_right(1);
    Ok((chain, Content(pem::of_key(&key).into_bytes())))
}

fn names_of(certificate: &CertificateDer<'_>) -> Result<BTreeSet<HostName>, PkiError> {
    let certificate = parse_certificate("certificate", certificate)?;
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension
        .iter()
        .flat_map(|extension| &extension.value.general_names);
    let host = |name: &GeneralName<'_>| {
        let GeneralName::DNSName(name) = name else {
            return None;
        };
        name.parse().ok()
    };
    Ok(names.filter_map(host).collect())
}

fn named(name: &HostName) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new([name.to_string()]).map_err(cannot_sign)?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

fn open(key: &Content) -> Result<rcgen::KeyPair, PkiError> {
    let key = rcgen::KeyPair::from_pem(&String::from_utf8_lossy(&key.0));
    key.map_err(|error| PkiError::malformed("private key", error))
}

fn cannot_sign(error: rcgen::Error) -> PkiError {
    PkiError::crypto("cannot sign the certificate", error)
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn authority_is_trusted_only_within_its_domain() {
        let authority = new_authority("dev.test", SystemTime::now()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pem::certificates(&authority.chain).unwrap());
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), crate::https::provider())
                .build()
                .unwrap();
        let is_trusted = |name: &str| {
            let file = issue(&authority, &name.parse().unwrap(), SystemTime::now()).unwrap();
            let leaf = pem::certificates(&file).unwrap().remove(0);
            let server = name.replace('*', "a").try_into().unwrap();
            verifier
                .verify_server_cert(&leaf, &[], &server, &[], UnixTime::now())
                .is_ok()
        };
        assert_eq!(
            ["dev.test", "*.dev.test", "bank.test"].map(is_trusted),
            [true, true, false]
        );
    }

    #[test]
    fn file_is_read_as_people_save_it_or_refused_with_the_cause() {
        let (name, now) = ("*.dev.test".parse().unwrap(), SystemTime::now());
        let authority = new_authority("dev.test", now).unwrap();
        let (own, root) = (issue(&authority, &name, now).unwrap(), &authority.chain);
        let clean = read(format!("{own}{root}").as_bytes(), &name, now).unwrap();
        let saved = format!("\u{feff}{root}Bag Attributes {{{{\n{own}").replace('\n', "\r\n");
        let wide = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
        for file in [saved.as_bytes(), &wide] {
            assert_eq!(read(file, &name, now).as_ref(), Ok(&clean));
        }
        let other_key = [clean.pair.chain.as_bytes(), &key().unwrap().0].concat();
        for (file, name, time, words) in [
            (root.as_bytes(), "a.dev.test", now, "no private key"),
            (&other_key, "a.dev.test", now, "no certificate for"),
            (own.as_bytes(), "dev.test", now, "names are: *.dev.test"),
            (own.as_bytes(), "a.dev.test", now + LIFETIME, "not now"),
        ] {
            assert!(
                read(file, &name.parse().unwrap(), time)
                    .unwrap_err()
                    .contains(words),
                "{words}"
            );
        }
    }
}
