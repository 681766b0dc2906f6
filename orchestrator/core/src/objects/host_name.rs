//! Host names of HTTP routes and certificates.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A DNS name in lowercase ASCII, without the final dot. A leading `*.` stands for exactly one
/// label, as in a certificate. It has nothing that a proxy's rules or templates would interpret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostName(String);

impl HostName {
    /// The name, with its wildcard.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it begins with `*.`.
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with('*')
    }

    /// The name without its wildcard.
    pub fn base(&self) -> &str {
        self.0.trim_start_matches("*.")
    }

    /// Whether it matches every name that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        let parent = other.0.split_once('.').map(|(_, parent)| parent);
        self == other || (self.is_wildcard() && parent == Some(self.base()))
    }

    /// Like [`Self::covers`], but a wildcard stands for one or more labels, as in a grant.
    pub fn includes(&self, other: &Self) -> bool {
        self == other
            || self
                .0
                .strip_prefix('*')
                .is_some_and(|suffix| other.0.ends_with(suffix))
    }
}

impl FromStr for HostName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.trim_matches('-') == label
                && label
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let is_address = name.parse::<std::net::IpAddr>().is_ok();
        let base = name.strip_prefix("*.").unwrap_or(&name);
        match name.len() <= 253 && !is_address && base.split('.').all(is_label) {
            true => Ok(Self(name)),
            false => Err(format!(
                "invalid host name {text:?}: expected a name such as shop.example.com or \
                 *.example.com, with only ASCII letters, digits and hyphens"
            )),
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
