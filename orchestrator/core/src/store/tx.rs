//! Transactions: decisions against a snapshot, recorded as changes.

use std::ops::Deref;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha12Rng;

use super::kinds::{Object, ObjectKey, State};
use super::state::Change;
use crate::base::ids::ServiceId;
use crate::base::time::Timestamp;
use crate::objects::ServiceStats;
use crate::store::usage::Usage;

/// Randomness as an input: the same seed gives the same ids and choices.
#[derive(Debug, Clone)]
pub struct Entropy(ChaCha12Rng);

impl Entropy {
    /// A source that repeats itself for the same seed.
    pub fn from_seed(seed: u64) -> Self {
        Self(ChaCha12Rng::seed_from_u64(seed))
    }

    /// The next 128 random bits, as ids need them.
    pub fn bits(&mut self) -> u128 {
        (u128::from(self.0.next_u64()) << 64) | u128::from(self.0.next_u64())
    }
}

/// A decision that is not committed yet: only its own reads see its writes.
///
/// A transaction that is dropped has no effect. What it decided is [`Tx::into_changes`], to be
/// committed as one entry.
#[derive(Debug)]
pub struct Tx<'a> {
    now: Timestamp,
    entropy: &'a mut Entropy,
    working: State,
    changes: Vec<Change>,
    usage: Option<Usage>,
}

impl Deref for Tx<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.working
    }
}

impl<'a> Tx<'a> {
    /// A transaction against `base` at the moment `now`.
    pub fn new(base: &State, now: Timestamp, entropy: &'a mut Entropy) -> Self {
        Self {
            now,
            entropy,
            working: base.clone(),
            changes: Vec::new(),
            usage: None,
        }
    }

    /// The same transaction, which places tasks by these measurements.
    #[must_use]
    pub fn with_usage(mut self, usage: &Usage) -> Self {
        self.usage = Some(usage.clone());
        self
    }

    /// The use of memory after the changes so far.
    pub fn usage(&self) -> Usage {
        let mut usage = self.usage.clone().unwrap_or_default();
        usage.follow(&self.working);
        usage
    }

    /// Changes the statistics of a service.
    pub(crate) fn update_stats(&mut self, id: &ServiceId, change: impl FnOnce(&mut ServiceStats)) {
        if self.service(id).is_none() {
            return;
        }
        let known = self.stats_of(id).map(|stats| ServiceStats::clone(stats));
        let mut stats = known.unwrap_or_else(|| ServiceStats::new(id.clone()));
        change(&mut stats);
        self.put(stats);
    }

    /// The moment of the decision.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// 128 random bits for a new id or a choice.
    pub fn random(&mut self) -> u128 {
        self.entropy.bits()
    }

    /// Creates or replaces an object and stamps its `updated_at` (and `created_at` when new).
    pub fn put(&mut self, object: impl Into<Object>) {
        let mut object = object.into();
        let meta = object.meta_mut();
        if meta.version == 0 && meta.created_at == Timestamp::default() {
            meta.created_at = self.now;
        }
        meta.updated_at = self.now;
        self.working.put(object.clone());
        self.changes.push(Change::Put(object));
    }

    /// Removes an object; nothing happens when it is not there.
    pub fn remove(&mut self, key: ObjectKey) {
        if self.working.remove(&key) {
            self.changes.push(Change::Remove(key));
        }
    }

    /// Runs a part of the decision. If that fails, its changes are undone and the rest stays.
    pub(crate) fn attempt<T, E>(
        &mut self,
        part: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let (before, count) = (self.working.clone(), self.changes.len());
        let result = part(self);
        if result.is_err() {
            self.working = before;
            self.changes.truncate(count);
        }
        result
    }

    /// Whether nothing was decided so far.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// What was decided, in order, to be committed as one entry.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes
    }
}
