//! Makes a raft group of one member, from the log of a member of a larger group or from a backup.

use std::path::Path;

use orch_core::cluster::consensus::{EntryType, LogStore as _};
use orch_core::store::{Change, State, UNKNOWN_VERSIONS};
use orchd_trust::seal::Seal;

use super::RaftError;
use super::log::Log;
use super::record::{self, Position};

/// Makes a log in the empty folder `dir`, for a group whose only member is `member`. The group
/// begins with `state` after `changes`.
pub fn restore(
    dir: &Path,
    seal: &Seal,
    member: u64,
    mut state: State,
    changes: Vec<Change>,
) -> Result<(), RaftError> {
    let index = state.version() + UNKNOWN_VERSIONS;
    state.apply(index, changes)?;
    let position = Position { index, term: 1 };
    let snapshot = record::sole_snapshot(member, position, record::encode_state(&state)?);
    Log::create(dir, seal, member, snapshot)?;
    Ok(())
}

/// Rewrites the log in `dir` in one step, for a group whose only member has the id `member`. All
/// entries of the log count as committed. `change` returns the changes that adapt the state.
///
/// That includes entries that no other member may have: each may have been committed, and an
/// acknowledged write must not be lost.
pub fn force_new_cluster(
    dir: &Path,
    seal: &Seal,
    member: u64,
    change: impl FnOnce(&State) -> Result<Vec<Change>, RaftError>,
) -> Result<(), RaftError> {
    let log = Log::open(dir, seal)?;
    let snapshot = log.newest_snapshot()?;
    let mut state = record::decode_state(&snapshot.data)?;
    let first = snapshot.get_metadata().index + 1;
    let unreadable = |reason: orch_core::cluster::consensus::LogError, index| RaftError::BadEntry {
        index,
        reason: reason.to_string(),
    };
    let last = log.last_index().map_err(|e| unreadable(e, first))?;
    // The snapshot may have everything, as after a restore.
    let entries = match first > last {
        true => Ok(Vec::new()),
        false => log.entries(first, last + 1, None),
    };
    for entry in entries.map_err(|e| unreadable(e, first))? {
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            let changes = record::decode_changes(entry.index, &entry.data)?;
            state.apply(entry.index, changes)?;
        }
    }
    // Clients may know versions that only the lost members had.
    let index = last + UNKNOWN_VERSIONS;
    state.apply(index, change(&state)?)?;
    let restored = log.restored().map_err(|e| unreadable(e, index))?;
    // A new term, so that messages of earlier leaders are ignored.
    let term = restored.hard_state.term + 1;
    let data = record::encode_state(&state)?;
    let position = Position { index, term };
    log.start_over(member, &record::sole_snapshot(member, position, data))?;
    Ok(())
}
