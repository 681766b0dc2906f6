//! The one login to a forwarded web UI. Other users and every web site can reach a loopback port.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, anyhow};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use sha2::{Digest as _, Sha256};

/// The key of the link, and the token that one browser gets for it. Both end with the process.
pub struct Login {
    key: String,
    token: String,
    is_used: AtomicBool,
}

impl Login {
    pub fn new() -> Result<Self> {
        Ok(Self {
            key: random_secret()?,
            token: random_secret()?,
            is_used: AtomicBool::new(false),
        })
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Returns the token to the first caller that has the key.
    pub fn redeem(&self, key: &str) -> Option<&str> {
        let is_first = is_same(key, &self.key) && !self.is_used.swap(true, Ordering::Relaxed);
        is_first.then_some(self.token.as_str())
    }

    pub fn accepts(&self, token: &str) -> bool {
        is_same(token, &self.token)
    }
}

/// Compares hashes, so that the time taken reveals nothing about the secret.
fn is_same(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

fn random_secret() -> Result<String> {
    let mut bytes = [0; 24];
    crate::client::tls::provider()
        .secure_random
        .fill(&mut bytes)
        .map_err(|_| anyhow!("cannot create a login link: the system gave no random bytes"))?;
    Ok(BASE64.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_gives_the_token_once_and_a_wrong_key_does_not_use_it_up() {
        let (login, other) = (Login::new().unwrap(), Login::new().unwrap());
        assert_eq!(login.redeem(other.key()), None);
        let token = login.redeem(login.key()).unwrap();
        assert_eq!(login.redeem(login.key()), None);
        assert!(login.accepts(token));
        assert!(!login.accepts(login.key()) && !login.accepts("") && !other.accepts(token));
    }
}
