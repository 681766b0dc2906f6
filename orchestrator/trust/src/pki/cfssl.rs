//! CFSSL's protocol, by which an external CA signs keys.
//!
//! Owns requests, answers and the connection. `signing` decides what to request, and checks the
//! certificates.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::uri::Scheme;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::{PkiError, pem, tls};
use crate::https;

/// Time limit for all external CAs together: shorter than a node waits for its certificate.
const PATIENCE: Duration = Duration::from_secs(8);
/// Bytes of an answer, far more than a certificate needs.
const MAX_ANSWER: usize = 256 * 1024;
/// Characters of an answer that an error shows.
const MAX_SHOWN: usize = 200;

/// A request to sign a key, in the form that Docker Swarm sends.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Order {
    /// The names that the certificate is for.
    pub hosts: Vec<String>,
    /// PKCS#10, PEM.
    pub certificate_request: String,
    /// The name of the certificate's owner.
    pub subject: Subject,
    /// The CA's profile to sign with; empty for the default one.
    pub profile: &'static str,
    /// CFSSL ignores these and uses its profile; other CAs use these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<Extension>,
}

/// The name in a certificate.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Subject {
    /// Common name.
    #[serde(rename = "CN")]
    pub common_name: String,
    /// The other parts of the name.
    pub names: Vec<Name>,
}

/// Parts of a name.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Name {
    /// Country.
    #[serde(rename = "C")]
    pub country: String,
    /// State or province.
    #[serde(rename = "ST")]
    pub province: String,
    /// City.
    #[serde(rename = "L")]
    pub locality: String,
    /// Organisation.
    #[serde(rename = "O")]
    pub organization: String,
    /// Organisational unit.
    #[serde(rename = "OU")]
    pub organizational_unit: String,
}

/// An extension of the certificate.
#[derive(Debug, Clone, Serialize)]
pub struct Extension {
    /// Its object identifier.
    pub id: &'static str,
    /// Whether programs that do not know it must refuse the certificate.
    pub critical: bool,
    /// DER in hexadecimal.
    pub value: &'static str,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    success: bool,
    result: Option<Signed>,
    errors: Option<Vec<Problem>>,
}

#[derive(Deserialize)]
struct Signed {
    certificate: String,
}

#[derive(Deserialize)]
struct Problem {
    message: String,
}

/// Why one authority did not sign.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Unreachable(#[from] io::Error),
    #[error("it cannot be trusted: {0}")]
    Untrusted(String),
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    #[error("it refuses: {0}")]
    Refused(String),
    #[error("it answers {0}: {1}")]
    Nonsense(StatusCode, String),
    #[error(transparent)]
    Unusable(#[from] PkiError),
}

/// Parses the URL of an external CA, which must be an HTTPS URL with a host.
pub fn parse_url(text: &str) -> Result<Uri, PkiError> {
    let url = text.parse::<Uri>().ok();
    let url = url.filter(|url| url.scheme() == Some(&Scheme::HTTPS) && url.host().is_some());
    url.ok_or_else(|| {
        PkiError::External(format!(
            "\"{text}\" is not the URL of an external CA: it must be like https://ca.example.com/sign"
        ))
    })
}

/// Asks the external CAs at `urls` one after the other, and returns the first certificate that
/// passes `check`.
pub async fn sign(
    urls: &[&str],
    tls: ClientConfig,
    order: &Order,
    check: impl Fn(&CertificateDer<'static>) -> Result<(), PkiError>,
) -> Result<CertificateDer<'static>, PkiError> {
    let body =
        serde_json::to_string(order).map_err(|e| PkiError::crypto("cannot write a request", e))?;
    let client = https::client(Some(tls));
    let patience = PATIENCE / u32::try_from(urls.len().max(1)).unwrap_or(u32::MAX);
    let mut failures = Vec::new();
    for url in urls {
        let asked = async {
            let certificate = ask(&parse_url(url)?, &client, body.clone()).await?;
            check(&certificate)?;
            Ok(certificate)
        };
        let answer = tokio::time::timeout(patience, asked).await;
        match answer.unwrap_or(Err(Failure::TimedOut(patience))) {
            Ok(certificate) => return Ok(certificate),
            Err(failure) => {
                failures.push(format!(
                    "the external CA at {url} did not sign the request: {failure}"
                ));
            }
        }
    }
    Err(PkiError::External(failures.join("; ")))
}

async fn ask(
    url: &Uri,
    client: &https::Client<Full<Bytes>>,
    body: String,
) -> Result<CertificateDer<'static>, Failure> {
    let request = Request::post(url)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::<Bytes>::from(body))
        .map_err(io::Error::other)?;
    let response = client.request(request).await.map_err(|e| cause_of(&e))?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_ANSWER).collect();
    let body = body.await.map_err(io::Error::other)?.to_bytes();
    read(status, &body)
}

/// Separates certificate and TLS errors from those of the network.
fn cause_of(error: &(dyn Error + 'static)) -> Failure {
    if let Some(error) = error.downcast_ref() {
        return Failure::Untrusted(tls::reason(error));
    }
    // The source of an I/O error skips the error that it wraps.
    let wrapped = error.downcast_ref().and_then(io::Error::get_ref);
    match wrapped.map(|inner| inner as &dyn Error).or(error.source()) {
        Some(inner) => cause_of(inner),
        None => io::Error::other(error.to_string()).into(),
    }
}

fn read(status: StatusCode, body: &[u8]) -> Result<CertificateDer<'static>, Failure> {
    let nonsense = || {
        let shown = String::from_utf8_lossy(body);
        Failure::Nonsense(status, shown.trim().chars().take(MAX_SHOWN).collect())
    };
    let answer: Answer = serde_json::from_slice(body).map_err(|_| nonsense())?;
    let problems = answer.errors.unwrap_or_default();
    match answer.result {
        Some(signed) if answer.success => {
            let certificates = pem::certificates(&signed.certificate)?;
            certificates.into_iter().next().ok_or_else(nonsense)
        }
        _ if problems.is_empty() => Err(nonsense()),
        _ => {
            let words: Vec<_> = problems.into_iter().map(|p| p.message).collect();
            let words = words.join(", ");
            Err(Failure::Refused(words.chars().take(MAX_SHOWN).collect()))
        }
    }
}
