//! Keys and certificates as text, also in the forms that other tools write them in.

use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::PkiError;

/// DER of the algorithm of a P-256 and a P-384 key (RFC 5480), and of an RSA key (RFC 3279).
const P256: &[u8] = &[
    0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48,
    0xce, 0x3d, 0x03, 0x01, 0x07,
];
const P384: &[u8] = &[
    0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04,
    0x00, 0x22,
];
const RSA: &[u8] = &[
    0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00,
];
/// Version 0 of PKCS#8.
const VERSION: &[u8] = &[0x02, 0x01, 0x00];
const SEQUENCE: u8 = 0x30;
const OCTET_STRING: u8 = 0x04;

fn sections(text: &str) -> Result<Vec<Pem>, PkiError> {
    pem::parse_many(text).map_err(|e| PkiError::Unsuitable(format!("it is not PEM: {e}")))
}

fn encode(tag: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(tag, der), config)
}

/// The certificate as text.
pub fn of_certificate(der: &CertificateDer<'_>) -> String {
    encode("CERTIFICATE", der)
}

/// The private key as text.
pub fn of_key(key: &PrivatePkcs8KeyDer<'_>) -> String {
    encode("PRIVATE KEY", key.secret_pkcs8_der())
}

/// The certificate request (PKCS#10, DER) as text.
pub fn of_request(der: &[u8]) -> String {
    encode("CERTIFICATE REQUEST", der)
}

/// All certificates in a text.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let found = sections(text)?.into_iter();
    let found = found.filter(|section| section.tag() == "CERTIFICATE");
    Ok(found
        .map(|section| section.into_contents().into())
        .collect())
}

/// The private key in a text, which may be PKCS#8, PKCS#1 or SEC 1.
pub fn private_key(text: &str) -> Result<PrivatePkcs8KeyDer<'static>, PkiError> {
    let mut found = sections(text)?.into_iter();
    let key = found.find(|section| section.tag().ends_with("PRIVATE KEY"));
    let key =
        key.ok_or_else(|| PkiError::Unsuitable("there is no private key in it".to_owned()))?;
    let encrypted = key.tag().starts_with("ENCRYPTED") || key.headers().get("DEK-Info").is_some();
    if encrypted {
        let why = "its key is encrypted: decrypt it first, with openssl pkcs8 -topk8 -nocrypt";
        return Err(PkiError::Unsuitable(why.to_owned()));
    }
    let key = match key.tag() {
        "RSA PRIVATE KEY" => pkcs8(RSA, key.contents()),
        "EC PRIVATE KEY" if key.contents().len() < 130 => pkcs8(P256, key.contents()),
        "EC PRIVATE KEY" => pkcs8(P384, key.contents()),
        _ => key.into_contents(),
    };
    Ok(key.into())
}

/// A key of this algorithm in a PKCS#8 envelope (RFC 5208).
fn pkcs8(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    let key = der(OCTET_STRING, &[key]);
    der(SEQUENCE, &[VERSION, algorithm, &key])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut out = vec![tag];
    match length {
        [] => out.push(0),
        [short @ 0..0x80] => out.push(*short),
        // The length has at most 8 bytes.
        long => {
            out.push(0x80 | u8::try_from(long.len()).unwrap_or(0));
            out.extend(long);
        }
    }
    out.extend(content);
    out
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rcgen::KeyPair;

    use super::*;

    /// Keys as `openssl` writes them by default and on demand.
    #[test]
    fn private_keys_made_with_openssl_are_read() {
        let makers = [
            "ecparam -name prime256v1 -genkey",
            "ecparam -name secp384r1 -genkey",
            "genpkey -algorithm ed25519",
            "genrsa 2048",
            "genrsa -traditional 2048",
        ];
        for maker in makers {
            let made = Command::new("openssl")
                .args(maker.split(' '))
                .output()
                .unwrap();
            let text = String::from_utf8(made.stdout).unwrap();
            let key = private_key(&text).unwrap();
            assert!(KeyPair::try_from(&key).is_ok(), "{maker}: {text}");
        }
    }
}
