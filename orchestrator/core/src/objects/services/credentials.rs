//! Credentials for private registries.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Credentials to pull an image, as engines accept them: the value of an `X-Registry-Auth` header.
/// Never shown in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RegistryCredentials(pub String);

impl fmt::Debug for RegistryCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryCredentials")
    }
}
