//! The file of `swarm backup`: the cluster's state, sealed, because the authority's key is in it.
//!
//! ```text
//! "orchd swarm backup\n" | format, u32 | SHA-256 of the rest | sealed MessagePack of Backup
//! ```
//!
//! The format is the level of the orchd that wrote it, because an older one would lose some of the
//! state. Numbers are big-endian. The module owns the format; it must not know what the state is
//! used for.

use orch_core::base::time::Timestamp;
use orch_core::cluster::level::Level;
use orch_core::store::{DatedState, State};
use orchd_trust::seal::UnlockKey;
use sha2::{Digest, Sha256};

const MAGIC: &[u8] = b"orchd swarm backup\n";
/// The newest format that this orchd reads.
const NEWEST: u32 = Level::CURRENT.0;

/// The state of a cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// When it was taken, by the clock of the manager that was asked.
    pub taken_at: Timestamp,
    /// Everything that was committed by then.
    pub state: State,
}

/// Why a backup cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("this is not a backup created by \"swarm backup\"")]
    Foreign,
    /// A newer orchd wrote it.
    #[error(
        "this backup has the format {0}, and this orchd reads formats up to {NEWEST}: restore it \
         with the version of orchd that made it, or a newer one"
    )]
    Newer(u32),
    /// The file has changed since it was written, or is not complete.
    #[error("this backup is damaged or incomplete (checksum mismatch): use another copy")]
    Damaged,
    /// The file is whole, but sealed with another key.
    #[error("this key does not decrypt this backup: use the one that was printed when it was made")]
    WrongKey,
    /// The manager is starting, or cannot read its log.
    #[error(
        "this manager has not loaded the swarm's state, so it has nothing to back up: use another \
         manager, or see \"orchctl info\""
    )]
    Empty,
    /// The backup cannot be encoded or sealed.
    #[error("the backup cannot be written: {0}")]
    Unwritten(String),
}

impl Backup {
    /// Fails for a state without a cluster, whose useless file could replace a good one.
    pub fn take(state: State, taken_at: Timestamp) -> Result<Self, BackupError> {
        if state.cluster().is_none() {
            return Err(BackupError::Empty);
        }
        Ok(Self { taken_at, state })
    }

    /// Makes the file, which only `key` opens.
    pub fn seal(&self, key: &UnlockKey) -> Result<Vec<u8>, BackupError> {
        let unwritten = |e: String| BackupError::Unwritten(e);
        let Self { taken_at, state } = self.clone();
        let content = DatedState { taken_at, state };
        let plain = content.encode().map_err(|e| unwritten(e.to_string()))?;
        let sealed = key.seal(MAGIC, &plain);
        let sealed = sealed.map_err(|e| unwritten(e.to_string()))?;
        let digest = Sha256::digest(&sealed);
        Ok([MAGIC, &NEWEST.to_be_bytes(), &digest, &sealed].concat())
    }

    /// Reads a file.
    pub fn open(file: &[u8], key: &UnlockKey) -> Result<Self, BackupError> {
        let (format, plain) = unseal(file, key)?;
        let DatedState { taken_at, state } =
            DatedState::decode(&plain, format).map_err(|_| BackupError::Damaged)?;
        Ok(Self { taken_at, state })
    }
}

/// Checks and opens a file, and returns its format and its MessagePack.
pub(super) fn unseal(file: &[u8], key: &UnlockKey) -> Result<(Level, Vec<u8>), BackupError> {
    let rest = file.strip_prefix(MAGIC).ok_or(BackupError::Foreign)?;
    let (format, rest) = rest.split_first_chunk().ok_or(BackupError::Damaged)?;
    let format = u32::from_be_bytes(*format);
    if format > NEWEST {
        return Err(BackupError::Newer(format));
    }
    let (digest, sealed) = rest.split_first_chunk::<32>().ok_or(BackupError::Damaged)?;
    if Sha256::digest(sealed).as_slice() != digest {
        return Err(BackupError::Damaged);
    }
    let plain = key.open(MAGIC, sealed).map_err(|_| BackupError::WrongKey)?;
    Ok((Level(format), plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Backup {
        Backup {
            taken_at: Timestamp::from_nanos(7),
            state: State::default(),
        }
    }

    #[test]
    fn state_without_a_cluster_is_not_backed_up() {
        let taken = Backup::take(State::default(), Timestamp::from_nanos(7));
        assert!(matches!(taken, Err(BackupError::Empty)));
    }

    #[test]
    fn backup_opens_only_if_it_is_complete_and_with_its_own_key() {
        let (key, other) = (UnlockKey::random(), UnlockKey::random());
        let file = backup().seal(&key).unwrap();
        assert_eq!(Backup::open(&file, &key).unwrap(), backup());
        let refused = |file: &[u8], key| Backup::open(file, key).unwrap_err();
        assert!(matches!(refused(&file, &other), BackupError::WrongKey));
        assert!(matches!(refused(b"{}", &key), BackupError::Foreign));
        for length in MAGIC.len()..file.len() {
            let cut = refused(&file[..length], &key);
            assert!(matches!(cut, BackupError::Damaged), "{length}: {cut}");
        }
        for place in MAGIC.len() + 4..file.len() {
            let mut damaged = file.clone();
            damaged[place] ^= 1;
            assert!(matches!(refused(&damaged, &key), BackupError::Damaged));
        }
        let mut newer = file.clone();
        let format = NEWEST + 1;
        newer[MAGIC.len()..][..4].copy_from_slice(&format.to_be_bytes());
        assert!(matches!(refused(&newer, &key), BackupError::Newer(found) if found == format));
    }
}
