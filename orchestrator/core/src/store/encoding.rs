//! Encodes log entries, snapshots and backups, and decodes those of every level.
//!
//! A mark and the level of the format come first, so that an older manager stops instead of
//! dropping what it does not know. Content of an older level is [migrated](super::migrate) while it
//! is read.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::kinds::State;
use super::migrate::{self, Content};
use super::state::Change;
use crate::base::codec;
use crate::base::time::Timestamp;
use crate::objects::Level;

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

impl DatedState {
    /// The content of a backup file of the current level.
    #[inline(never)]
    pub fn encode(&self) -> Result<Vec<u8>, rmp_serde::encode::Error> {
        codec::append(Vec::new(), self)
    }

    /// Reads the content of a backup file, whose header has its `format`.
    #[inline(never)]
    pub fn decode(bytes: &[u8], format: Level) -> Result<Self, DecodeError> {
        decode(bytes, format, Content::Backup)
    }
}

/// An entry with these changes.
#[inline(never)]
pub fn encode_entry(changes: &[Change]) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    codec::append(header(Level::CURRENT), changes)
}

/// A snapshot of `state`.
#[inline(never)]
pub fn encode_state(state: &State) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    codec::append(header(Level::CURRENT), state)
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

/// What an entry or a snapshot of this level begins with.
pub fn header(format: Level) -> Vec<u8> {
    [&[MARK][..], &format.0.to_be_bytes()].concat()
}

/// The level of an entry or a snapshot, and its content.
pub fn split_header(bytes: &[u8]) -> Result<(Level, &[u8]), DecodeError> {
    let Some(rest) = bytes.strip_prefix(&[MARK]) else {
        // The first release wrote no header.
        return Ok((Level(1), bytes));
    };
    let (level, content) = rest
        .split_first_chunk()
        .ok_or_else(|| DecodeError::Damaged("its feature level is missing".to_owned()))?;
    Ok((Level(u32::from_be_bytes(*level)), content))
}

/// The changes of an entry.
#[inline(never)]
pub fn decode_entry(bytes: &[u8]) -> Result<Vec<Change>, DecodeError> {
    let (format, bytes) = split_header(bytes)?;
    decode(bytes, format, Content::Entry)
}

/// The state of a snapshot.
#[inline(never)]
pub fn decode_state(bytes: &[u8]) -> Result<State, DecodeError> {
    let (format, bytes) = split_header(bytes)?;
    decode(bytes, format, Content::Snapshot)
}

fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    format: Level,
    content: Content,
) -> Result<T, DecodeError> {
    let bytes = match format.cmp(&Level::CURRENT) {
        Ordering::Greater => return Err(DecodeError::Newer(format)),
        Ordering::Equal => Cow::Borrowed(bytes),
        Ordering::Less => {
            Cow::Owned(migrate::run(bytes, format, content).map_err(DecodeError::Damaged)?)
        }
    };
    rmp_serde::from_slice(&bytes).map_err(|e| DecodeError::Damaged(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Bench;

    #[test]
    fn everything_is_written_in_the_current_format_also_during_an_upgrade() {
        let state = Bench::with_levels(&[7, 6]).state;
        assert_eq!(state.level(), Level::PREVIOUS);
        let snapshot = encode_state(&state).unwrap();
        for bytes in [&snapshot, &encode_entry(&[]).unwrap()] {
            assert_eq!(split_header(bytes).unwrap().0, Level::CURRENT);
        }
        assert_eq!(decode_state(&snapshot), Ok(state));
    }

    #[test]
    fn newer_entry_is_not_read_and_names_the_level_that_it_needs() {
        let newer = Level(Level::CURRENT.0 + 1);
        let entry = codec::append(header(newer), &[(); 0][..]).unwrap();
        assert_eq!(decode_entry(&entry), Err(DecodeError::Newer(newer)));
    }

    #[test]
    fn damaged_entry_of_any_level_is_an_error() {
        for level in [Level(1), Level::PREVIOUS, Level::CURRENT] {
            for content in [&[0x91][..], &[0x91, 0x01], &[0xa1, b'x']] {
                let decoded = decode_entry(&[&header(level), content].concat());
                assert!(matches!(decoded, Err(DecodeError::Damaged(_))));
            }
        }
    }
}
