//! The certificate authority (CA) of a cluster.

use serde::{Deserialize, Serialize};

/// The certificate authority that signs node certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCa {
    /// Self-signed root certificate, PEM.
    pub certificate_pem: String,
    /// Its private key, PKCS#8 PEM. Stored only in the managers' sealed log. `None` if only an
    /// external CA has it.
    pub key_pem: Option<String>,
}

/// SHA-256 of a root certificate, in the form that join tokens have.
pub type Fingerprint = String;
