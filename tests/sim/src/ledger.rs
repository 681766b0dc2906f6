//! The committed log, recorded outside of all managers so that no crash loses a part of it, and the
//! checks of each entry.

use std::collections::{BTreeMap, BTreeSet};

use orch_core::base::time::Timestamp;
use orch_core::store::{self, Change, State};

use super::clockwork::Clockwork;
use super::data::Data;
use super::shop::lease::Recoveries;
use super::shop::primary::Claims;
use super::{Check, Violation, drains, ensure, invariants, placement};

/// Number of past states that are kept, to compare snapshots with them.
const KEPT: usize = 4096;

/// The committed log, and the state that follows from it.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The newest committed state.
    pub state: State,
    /// Index of the last entry.
    pub last: u64,
    /// Hash of all entries and the times at which they were first applied.
    pub hash: u64,
    /// Maps the index of each entry to its term and the hash of its data.
    entries: BTreeMap<u64, (u64, u64)>,
    /// Maps the hash of an entry's data to the index of the last entry with this data.
    contents: BTreeMap<u64, u64>,
    states: BTreeMap<u64, State>,
    /// Maps each term to the raft id of its leader.
    leaders: BTreeMap<u64, u64>,
    /// Raft ids that a node had and no longer has.
    former: BTreeSet<u64>,
    clockwork: Clockwork,
    pub data: Data,
    claims: Claims,
    pub recoveries: Recoveries,
    /// Index of the last entry whose commit was acknowledged to a client.
    pub acknowledged: u64,
}

fn raft_ids(state: &State) -> BTreeSet<u64> {
    let managers = state.nodes().filter_map(|node| node.manager.as_ref());
    managers.map(|manager| manager.raft_id).collect()
}

/// Continues the 64-bit FNV-1a hash `start` over `bytes`.
fn fnv(start: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(start, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn content(bytes: &[u8]) -> u64 {
    fnv(0xcbf2_9ce4_8422_2325, bytes)
}

impl Ledger {
    /// The ledger of a new group. Its first entry is in the snapshot that the first member starts
    /// from.
    pub(super) fn founded() -> Self {
        Self {
            last: 1,
            hash: 0xcbf2_9ce4_8422_2325,
            ..Self::default()
        }
    }

    /// Records that a manager applied an entry, which must be the same one on all managers. Returns
    /// whether this manager is the first to apply it.
    pub(super) fn applied(
        &mut self,
        now: Timestamp,
        index: u64,
        term: u64,
        data: &[u8],
    ) -> Result<bool, Violation> {
        let entry = (term, content(data));
        if let Some(known) = self.entries.get(&index) {
            ensure!(
                Check::SameEntries,
                *known == entry,
                "two managers apply different entries at {index}: {known:?} and {entry:?}"
            );
            return Ok(false);
        }
        ensure!(
            Check::EntriesInOrder,
            index == self.last + 1,
            "entry {index} is applied after {}",
            self.last
        );
        self.last = index;
        self.entries.insert(index, entry);
        self.hash = fnv(self.hash, &now.as_nanos().to_be_bytes());
        self.hash = fnv(self.hash, data);
        if !data.is_empty() {
            self.contents.insert(content(data), index);
            let changes: Vec<Change> =
                store::decode_entry(data).map_err(|e| Violation::error(format!("decode: {e}")))?;
            let before = self.state.clone();
            self.state
                .apply(index, changes.clone())
                .map_err(|e| Violation::error(e.to_string()))?;
            invariants::anytime_moves_are_legal(&before, &self.state, &changes)?;
            self.members_do_not_return(&before)?;
            placement::is_possible(&before, &self.state, &changes)?;
            invariants::anytime(&self.state)?;
            drains::keep_their_word(&before, &self.state)?;
            self.data.check(&before, &self.state)?;
            self.clockwork.check(&before, &self.state)?;
            self.claims.check(&self.state, &changes)?;
            self.recoveries.follow(&before, &self.state);
        }
        self.states.insert(index, self.state.clone());
        if self.states.len() > KEPT {
            self.states.pop_first();
        }
        Ok(true)
    }

    /// Checks that a raft id is never used again. A former member with this id may have voted, and
    /// a new member would not know of that vote.
    fn members_do_not_return(&mut self, before: &State) -> Result<(), Violation> {
        let (before, now) = (raft_ids(before), raft_ids(&self.state));
        let again = now.intersection(&self.former).next();
        ensure!(
            Check::FreshMemberId.given(!self.former.is_empty() && !now.is_subset(&before)),
            again.is_none(),
            "the member {again:?} returns"
        );
        self.former.extend(before.difference(&now));
        Ok(())
    }

    /// Checks the state of a manager that has loaded a snapshot: it must be the state after the
    /// committed entry `index`. States older than the last `KEPT` entries are not compared.
    pub(super) fn restored(&self, index: u64, state: &State) -> Result<(), Violation> {
        ensure!(
            Check::EntriesInOrder,
            index <= self.last,
            "a snapshot of {index} entries, of which only {} are committed",
            self.last
        );
        let known = self.states.get(&index);
        ensure!(
            Check::SnapshotMatchesLog.given(known.is_some()),
            known.is_none_or(|known| known == state),
            "the snapshot of entry {index} is not the state after it"
        );
        Ok(())
    }

    /// Notes that a write was acknowledged to a client. Fails if the log does not have this write.
    pub(super) fn acknowledge(&mut self, data: &[u8]) -> Result<(), Violation> {
        let index = self.contents.get(&content(data));
        ensure!(
            Check::AcknowledgedIsCommitted,
            index.is_some(),
            "a write was acknowledged and is not committed"
        );
        self.acknowledged = self.acknowledged.max(index.copied().unwrap_or_default());
        Ok(())
    }

    /// The number of terms that had a leader.
    pub(super) fn terms(&self) -> usize {
        self.leaders.len()
    }

    /// Notes which manager won the election of a term. Fails if another manager has won the same
    /// term.
    pub(super) fn leads(&mut self, term: u64, id: u64) -> Result<(), Violation> {
        let known = *self.leaders.entry(term).or_insert(id);
        ensure!(
            Check::OneLeaderPerTerm,
            known == id,
            "{known} and {id} both lead term {term}"
        );
        Ok(())
    }
}
