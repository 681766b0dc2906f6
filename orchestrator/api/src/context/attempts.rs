//! Counts failed logins by client, and remembers successful ones.
//!
//! Only failures are limited. A valid credential always works, even from the address of a client
//! that keeps failing, so that nobody can lock others out.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orch_core::base::ids::TokenId;
use tokio::time::Instant;

use crate::server::client::Client;

/// Failures of one client in a [`WINDOW`] that get a prompt response and an audit record.
const FAILURES: u32 = 20;
const WINDOW: Duration = Duration::from_secs(60);
/// Requests of a caller from one address count as one login for this long.
const LOGIN: Duration = Duration::from_secs(3600);
/// Pause before another attempt to record the use of a token.
const RECORD_PAUSE: Duration = Duration::from_secs(30);
/// Entries of each table.
const CAPACITY: usize = 10_000;

/// What this node remembers about logins.
#[derive(Default)]
pub struct Attempts(Mutex<Tables>);

#[derive(Default)]
struct Tables {
    failures: Counts<Option<Client>>,
    logins: Counts<(String, Option<Client>)>,
    uses: Counts<TokenId>,
}

/// How often each key was seen, with the end of its window.
struct Counts<K>(BTreeMap<K, (Instant, u32)>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Counts<K> {
    fn get(&self, key: &K) -> u32 {
        let current = self.0.get(key).filter(|(end, _)| *end > Instant::now());
        current.map_or(0, |(_, count)| *count)
    }

    /// Counts a key once more, and returns the count.
    fn add(&mut self, key: K, window: Duration) -> u32 {
        let now = Instant::now();
        if self.0.len() >= CAPACITY && !self.0.contains_key(&key) {
            self.0.retain(|_, (end, _)| *end > now);
            // Makes room for many, so that a flood does not scan the table each time.
            while self.0.len() > CAPACITY / 2 {
                self.0.pop_first();
            }
        }
        let (end, count) = self.0.entry(key).or_insert((now, 0));
        if *end <= now {
            (*end, *count) = (now + window, 0);
        }
        *count = count.saturating_add(1);
        *count
    }
}

impl Attempts {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a client has used up its failures.
    pub fn is_limited(&self, client: Option<Client>) -> bool {
        self.tables().failures.get(&client) >= FAILURES
    }

    /// Counts a failure. Returns whether it is within the limit.
    pub fn fail(&self, client: Option<Client>) -> bool {
        self.tables().failures.add(client, WINDOW) <= FAILURES
    }

    /// Whether a request is the first of its caller from this client in a while.
    pub fn is_login(&self, caller: &str, client: Option<Client>) -> bool {
        self.tables().logins.add((caller.to_owned(), client), LOGIN) == 1
    }

    /// Whether no other request is recording the use of this token.
    pub fn may_record_use(&self, token: &TokenId) -> bool {
        self.tables().uses.add(token.clone(), RECORD_PAUSE) == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_limit_only_their_own_client_and_only_for_a_minute() {
        let attempts = Attempts::default();
        let [one, other] = [1, 2].map(|user| Some(Client::User(user)));
        let prompt = (0..10 * FAILURES).filter(|_| attempts.fail(one)).count();
        assert_eq!(prompt, FAILURES as usize);
        assert!(attempts.is_limited(one) && !attempts.is_limited(other));
        tokio::time::advance(WINDOW).await;
        assert!(!attempts.is_limited(one) && attempts.fail(one));
    }

    #[tokio::test]
    async fn many_clients_do_not_fill_the_memory() {
        let attempts = Attempts::default();
        (0..10 * CAPACITY as u32).for_each(|user| _ = attempts.fail(Some(Client::User(user))));
        assert!(attempts.tables().failures.0.len() <= CAPACITY);
    }
}
