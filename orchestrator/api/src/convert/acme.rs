//! Checks changes of the ACME settings, and merges them with the stored ones.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Uri;
use orch_api_types::orch::{Acme, AcmeSpec};
use orch_core::objects::http::settings::{AccountBinding, AcmeSettings};
use orch_core::objects::{Content, HostName};
use orchd_trust::pki::RootCertificate;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Limits of what is stored.
const MAX_ROOTS: usize = 20;
const MAX_TEXT: usize = 1000;

pub fn render(settings: &AcmeSettings) -> Acme {
    Acme {
        email: settings.email.clone(),
        directory: settings.directory.clone(),
        roots: settings.roots.clone(),
        eab_id: settings.binding.as_ref().map(|binding| binding.id.clone()),
    }
}

/// The settings after a change. Roots and a binding belong to one server.
pub fn merge(
    stored: Option<&AcmeSettings>,
    spec: &AcmeSpec,
) -> Result<Option<AcmeSettings>, String> {
    if *spec == AcmeSpec::default() {
        return Ok(stored.cloned());
    }
    let directory = match &spec.directory {
        Some(text) => parse_directory(text.trim())?,
        None => stored
            .map_or(LETS_ENCRYPT, |stored| &stored.directory)
            .to_owned(),
    };
    let kept = stored.filter(|stored| stored.directory == directory);
    let roots = match &spec.roots {
        Some(text) => parse_roots(text)?,
        None => kept.map(|kept| kept.roots.clone()).unwrap_or_default(),
    };
    let binding = match (&spec.eab_id, &spec.eab_key) {
        (Some(id), Some(key)) => Some(parse_binding(id.trim(), key)?),
        (None, None) => kept.and_then(|kept| kept.binding.clone()),
        _ => return Err("an external account binding needs both an ID and a key".to_owned()),
    };
    let email = match &spec.email {
        Some(text) => parse_email(text.trim())?,
        None => stored
            .ok_or("ACME needs a contact address: add --acme-email")?
            .email
            .clone(),
    };
    Ok(Some(AcmeSettings {
        directory,
        email,
        roots,
        binding,
    }))
}

fn is_word(text: &str) -> bool {
    (1..=MAX_TEXT).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Errors about certificates quote the URL, so it must not have a login.
fn parse_directory(text: &str) -> Result<String, String> {
    let is_https = |url: &Uri| {
        let has_host = url.authority().is_some_and(|authority| {
            let has_valid_port =
                authority.port().is_some() || authority.host() == authority.as_str();
            has_valid_port && !authority.host().is_empty() && !authority.as_str().contains('@')
        });
        is_word(text) && url.scheme_str() == Some("https") && has_host
    };
    let url = text.parse().ok().filter(is_https);
    url.map(|url| url.to_string()).ok_or_else(|| {
        format!(
            "invalid ACME directory: expected an https:// URL without a login, such as \
                 {LETS_ENCRYPT}"
        )
    })
}

fn parse_email(text: &str) -> Result<String, String> {
    let is_valid = text.split_once('@').is_some_and(|(user, domain)| {
        is_word(user)
            && !user.contains([':', ',', ';', '<', '>', '?', '"'])
            && domain
                .parse()
                .is_ok_and(|domain: HostName| !domain.is_wildcard())
    });
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("invalid ACME email {text:?}: expected one address such as ops@example.com")
    })
}

/// Keeps only the certificates: the file may also have the CA's key.
fn parse_roots(text: &str) -> Result<String, String> {
    let text = text.replace('\u{feff}', "");
    let roots: Option<Vec<String>> = CertificateDer::pem_slice_iter(text.as_bytes())
        .map(|der| Some(RootCertificate::from_der(der.ok()?).ok()?.to_pem()))
        .collect();
    let roots = roots.ok_or("invalid ACME root: it has a damaged PEM certificate")?;
    match roots.len() {
        0 => Err("invalid ACME root: it has no PEM certificate (BEGIN CERTIFICATE)".to_owned()),
        1..=MAX_ROOTS => Ok(roots.concat()),
        _ => Err(format!(
            "invalid ACME root: it has more than {MAX_ROOTS} certificates"
        )),
    }
}

/// Some CAs print the key with padding, or as standard base64.
fn parse_binding(id: &str, key: &str) -> Result<AccountBinding, String> {
    if !is_word(id) {
        return Err("invalid EAB ID: expected the key identifier from the CA".to_owned());
    }
    let text = key
        .replace(['\u{feff}', '\r', '\n'], "")
        .replace('+', "-")
        .replace('/', "_");
    let text = text.trim().trim_end_matches('=');
    let key = URL_SAFE_NO_PAD.decode(text).ok().filter(|_| is_word(text));
    let key = key.ok_or("invalid EAB key: expected only the MAC key from the CA, as base64url")?;
    Ok(AccountBinding {
        id: id.to_owned(),
        key: Content(key),
    })
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use orchd_trust::pki::web::new_authority;
    use serde_json::{Value, json};

    use super::*;

    fn changed(stored: Option<&AcmeSettings>, spec: Value) -> Result<AcmeSettings, String> {
        merge(stored, &serde_json::from_value(spec).unwrap()).map(Option::unwrap)
    }

    #[test]
    fn roots_and_binding_are_read_as_saved_and_stay_until_the_directory_changes() {
        let ca = new_authority("ca.test", SystemTime::now()).unwrap();
        let file = format!("\u{feff}{}{}", ca.chain, String::from_utf8_lossy(&ca.key.0));
        let spec = json!({
            "Email": "a@b.test", "Directory": "https://ca.test/dir",
            "Roots": file.replace('\n', "\r\n"), "EabId": "id", "EabKey": "\u{feff}-_8=\r\n",
        });
        let first = changed(None, spec).unwrap();
        assert_eq!(first.roots, ca.chain);
        assert_eq!(first.binding.as_ref().unwrap().key.0, [0xfb, 0xff]);
        for spec in [
            json!({}),
            json!({"Email": first.email}),
            json!({"Directory": first.directory}),
        ] {
            assert_eq!(changed(Some(&first), spec).as_ref(), Ok(&first));
        }
        let other = changed(
            Some(&first),
            json!({"Directory": "https://[::1]:14000/dir"}),
        )
        .unwrap();
        assert_eq!(
            (other.email, other.roots, other.binding),
            (first.email, String::new(), None)
        );
    }

    #[test]
    fn wrong_settings_are_named_without_quoting_a_secret() {
        for (spec, words) in [
            (json!({"Directory": "https://ca.test/"}), "--acme-email"),
            (json!({"Directory": "http://ca.test/"}), "https://"),
            (json!({"Directory": "https://ca.test:port/"}), "https://"),
            (
                json!({"Directory": "https://a:swordfish@ca.test:1/"}),
                "login",
            ),
            (json!({"Email": ""}), "one address"),
            (json!({"Email": "a@b.test,c@b.test"}), "one address"),
            (json!({"Roots": ""}), "no PEM certificate"),
            (
                json!({"Roots": "-----BEGIN CERTIFICATE-----\nAAAA\n"}),
                "damaged",
            ),
            (json!({"EabId": "id"}), "both"),
            (json!({"EabId": "id", "EabKey": "\n"}), "base64url"),
            (
                json!({"EabId": "id", "EabKey": "key: swordfish"}),
                "base64url",
            ),
        ] {
            let error = changed(None, spec).unwrap_err();
            assert!(
                error.contains(words) && !error.contains("swordfish"),
                "{error}"
            );
        }
    }
}
