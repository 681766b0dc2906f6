//! The links that log a browser in to the web UI. Each works once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use orch_core::base::ids::TokenId;
use orch_units::Digest;
use serde::{Deserialize, Serialize};

use crate::secret::hash;

/// Time in which a link has to be used.
pub const LINK_LIFE: Duration = Duration::from_secs(60);
/// Unused links that are kept. A further one replaces the oldest.
const LINKS: usize = 100;

/// Whose login it is. The default is a login of an earlier release, which reads everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The caller that asked for the link.
    pub name: String,
    /// Its API token, whose rights the login has and with which it ends; `None` for an admin.
    pub token: Option<TokenId>,
    /// Whether it may change anything.
    pub may_act: bool,
}

/// The links that have not been used. Clones share them.
#[derive(Clone, Default)]
pub struct Logins(Arc<Mutex<VecDeque<Link>>>);

struct Link {
    /// The hash of its key.
    hash: Digest,
    made: Instant,
    /// Length of the login.
    length: Duration,
    login: Login,
}

impl Logins {
    pub fn add(&self, (login, length): (Login, Duration), made: Instant) -> String {
        let key = BASE64.encode(rand::random::<[u8; 24]>());
        let mut links = self.links();
        links.truncate(LINKS - 1);
        let hash = hash(key.as_bytes());
        links.push_front(Link {
            hash,
            made,
            length,
            login,
        });
        key
    }

    /// Uses a key up, and returns its login with the length.
    pub fn take(&self, key: &str, now: Instant) -> Option<(Login, Duration)> {
        let (hash, mut links) = (hash(key.as_bytes()), self.links());
        let place = links.iter().position(|link| link.hash == hash)?;
        let link = links.remove(place)?;
        (now.duration_since(link.made) < LINK_LIFE).then_some((link.login, link.length))
    }

    fn links(&self) -> MutexGuard<'_, VecDeque<Link>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_works_once_and_only_for_a_minute() {
        let (logins, start) = (Logins::default(), Instant::now());
        let login = (Login::default(), Duration::from_secs(3600));
        let (key, late) = (
            logins.add(login.clone(), start),
            logins.add(login.clone(), start),
        );
        assert_eq!(logins.take("", start), None);
        assert_eq!(logins.take(&key, start), Some(login));
        assert_eq!(logins.take(&key, start), None);
        assert_eq!(logins.take(&late, start + LINK_LIFE), None);
    }
}
