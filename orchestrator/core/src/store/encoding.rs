//! Encodes log entries and snapshots, with the level that is needed to read them.
//!
//! At the first level they are only MessagePack, as the first release wrote them. At higher levels,
//! a mark and the level come first, so that an older manager stops instead of dropping what it does
//! not know.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::kinds::{Object, State};
use super::state::Change;
use crate::codec;
use crate::objects::Level;
use crate::time::Timestamp;

/// The byte that MessagePack never uses.
const MARK: u8 = 0xc1;

/// Why an entry or a snapshot cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Only an orchd of this level or a later one can read it.
    #[error("it requires feature level {0}: upgrade orchd on this host")]
    Newer(Level),
    /// The bytes are damaged.
    #[error("{0}")]
    Damaged(String),
}

/// What the file of a backup contains.
#[derive(Debug, Serialize, Deserialize)]
pub struct DatedState {
    /// When the backup was taken.
    pub taken_at: Timestamp,
    /// Everything that was committed by then.
    pub state: State,
}

/// An entry with changes to `state`. An entry that raises the level needs the new level.
#[inline(never)]
pub fn encode_entry(
    state: &State,
    changes: &[Change],
) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    let raised = changes.iter().filter_map(|change| match change {
        Change::Put(Object::Cluster(cluster)) => Some(cluster.level),
        Change::Put(_) | Change::Remove(_) => None,
    });
    encode(raised.fold(state.level(), Level::max), changes)
}

/// A snapshot of `state`.
#[inline(never)]
pub fn encode_state(state: &State) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    encode(state.level(), state)
}

/// The bytes that `content` takes in an entry or a snapshot.
pub(crate) fn size(content: &(impl Serialize + ?Sized)) -> usize {
    // What cannot be encoded fits nowhere.
    codec::append(Vec::new(), content).map_or(usize::MAX, |bytes| bytes.len())
}

/// The bytes that `changes` take in an entry.
#[inline(never)]
pub fn entry_size(changes: &[Change]) -> usize {
    size(changes)
}

fn encode<T: Serialize + ?Sized>(
    level: Level,
    content: &T,
) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    let mut bytes = Vec::new();
    if level > Level::FIRST {
        bytes.push(MARK);
        bytes.extend(level.0.to_be_bytes());
    }
    codec::append(bytes, content)
}

/// The changes of an entry, for an orchd of the level `own`.
#[inline(never)]
pub fn decode_entry(bytes: &[u8], own: Level) -> Result<Vec<Change>, DecodeError> {
    decode(bytes, own)
}

/// The state of a snapshot, for an orchd of the level `own`.
#[inline(never)]
pub fn decode_state(bytes: &[u8], own: Level) -> Result<State, DecodeError> {
    decode(bytes, own)
}

/// An entry or a snapshot as any type. The calling crate compiles the decoder, so the daemon uses
/// [`decode_entry`] and [`decode_state`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8], own: Level) -> Result<T, DecodeError> {
    let content = match bytes.strip_prefix(&[MARK]) {
        None => bytes,
        Some(rest) => {
            let (level, content) = rest
                .split_first_chunk()
                .ok_or_else(|| DecodeError::Damaged("its feature level is missing".to_owned()))?;
            let level = Level(u32::from_be_bytes(*level));
            if level > own {
                return Err(DecodeError::Newer(level));
            }
            content
        }
    };
    rmp_serde::from_slice(content).map_err(|e| DecodeError::Damaged(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Bench;
    use crate::objects::Cluster;

    fn raise(state: &State, level: Level) -> Vec<Change> {
        let mut cluster = Cluster::clone(state.cluster().unwrap());
        cluster.level = level;
        vec![Change::Put(cluster.into())]
    }

    #[test]
    fn state_of_the_first_level_is_encoded_as_by_the_first_release() {
        let state = Bench::with_nodes(1).state;
        let plain = rmp_serde::to_vec_named(&state).unwrap();
        assert_eq!(encode_state(&state).unwrap(), plain);
        assert_eq!(size(&state), plain.len());
        assert_eq!(decode(&plain, Level::FIRST), Ok(state));
    }

    #[test]
    fn older_manager_cannot_read_a_newer_entry_but_learns_the_level_that_is_needed() {
        let mut state = Bench::with_nodes(1).state;
        let changes = raise(&state, Level(2));
        let entry = encode_entry(&state, &changes).unwrap();
        let newer = Err(DecodeError::Newer(Level(2)));
        assert_eq!(decode::<Vec<Change>>(&entry, Level(1)), newer);
        assert_eq!(decode(&entry, Level(2)), Ok(changes.clone()));
        let first_release = rmp_serde::from_slice::<Vec<Change>>(&entry);
        assert!(first_release.is_err(), "it must not pass for another entry");
        state.apply(state.version() + 1, changes).unwrap();
        let later = encode_entry(&state, &[]).unwrap();
        assert_eq!(decode::<Vec<Change>>(&later, Level(1)), newer);
        let snapshot = encode_state(&state).unwrap();
        assert_eq!(
            decode::<State>(&snapshot, Level(1)),
            Err(DecodeError::Newer(Level(2)))
        );
        assert_eq!(decode(&snapshot, Level(3)), Ok(state));
    }
}
