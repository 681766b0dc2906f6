//! Seals every secret that this host stores on its disk: the raft log, the node's private key, its
//! assignment.
//!
//! All of it is sealed with the keys in one file of the state folder, the key file. On the managers
//! of a locked swarm, the key file is itself sealed with the swarm's unlock key, which the disk has
//! only in sealed form. Each value is bound to its context, so that values cannot be swapped.

mod cipher;
mod unlock_key;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use self::cipher::{KEY_LEN, Key};
pub use self::unlock_key::UnlockKey;
use crate::durable;

/// AEAD context (associated data) of the keys.
const KEYS: &[u8] = b"keys";

/// Why something cannot be sealed or opened.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The key file has no key.
    #[error("{0} is damaged: it holds no key")]
    NoKey(PathBuf),
    /// The key file was written by a newer orchd.
    #[error("{0} was written by a newer orchd: install that one again")]
    Newer(PathBuf),
    /// A value was changed, belongs to another context, or was sealed with another key.
    #[error("an encrypted value is damaged or belongs to another key")]
    Damaged,
    /// A value cannot be sealed.
    #[error("a value is too large to encrypt")]
    TooLarge,
    /// The swarm's unlock key is needed. The message is Docker's.
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker \
         swarm unlock\" to unlock it."
    )]
    Locked,
    /// The unlock key is wrong. The message begins with Docker's.
    #[error(
        "swarm could not be unlocked: invalid key provided. If the key was changed while this \
         manager was offline, use the previous key"
    )]
    WrongKey,
}

impl SealError {
    fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        |source| Self::File { path, source }
    }
}

/// The content of the key file.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    /// Raised with every change that an older orchd would misread; absent in the first format.
    /// Sealed values have no format number: the key that opens a value determines how it was
    /// sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    format: Option<u32>,
    /// Whether the keys are sealed with the swarm's unlock key.
    locked: bool,
    /// All keys concatenated, the newest first, in base 64.
    keys: String,
}

/// The keys, and the unlock key that seals their file.
#[derive(Clone)]
struct Held {
    /// The newest first: it seals new values, and each can open old ones. Never empty.
    keys: Vec<Key>,
    lock: Option<UnlockKey>,
}

impl Held {
    fn write(&self, path: &Path) -> Result<(), SealError> {
        let mut keys = self
            .keys
            .iter()
            .map(Key::bytes)
            .copied()
            .collect::<Vec<_>>()
            .concat();
        if let Some(UnlockKey(lock)) = &self.lock {
            keys = lock.seal(KEYS, &keys).map_err(|_| SealError::TooLarge)?;
        }
        let content = KeyFile {
            format: None,
            locked: self.lock.is_some(),
            keys: STANDARD.encode(keys),
        };
        let text = serde_json::to_vec_pretty(&content)
            .map_err(io::Error::from)
            .map_err(SealError::file(path))?;
        durable::write(path, &text).map_err(SealError::file(path))
    }

    fn read(path: &Path, unlock: Option<&UnlockKey>) -> Result<Self, SealError> {
        let text = std::fs::read(path).map_err(SealError::file(path))?;
        let no_key = || SealError::NoKey(path.to_owned());
        let content: KeyFile = serde_json::from_slice(&text).map_err(|_| no_key())?;
        if content.format.is_some() {
            return Err(SealError::Newer(path.to_owned()));
        }
        let mut keys = STANDARD.decode(content.keys).map_err(|_| no_key())?;
        let lock = match (content.locked, unlock) {
            (false, _) => None,
            (true, None) => return Err(SealError::Locked),
            (true, Some(unlock)) => {
                keys = unlock
                    .0
                    .open(KEYS, &keys)
                    .map_err(|_| SealError::WrongKey)?;
                Some(unlock.clone())
            }
        };
        let (keys, rest) = keys.as_chunks::<KEY_LEN>();
        if keys.is_empty() || !rest.is_empty() {
            return Err(no_key());
        }
        let keys = keys.iter().copied().map(Key::from_bytes).collect();
        Ok(Self { keys, lock })
    }
}

/// Seals and opens this host's secrets. Clones share the keys.
#[derive(Clone)]
pub struct Seal {
    path: Arc<Path>,
    held: Arc<RwLock<Held>>,
}

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seal")
    }
}

impl Seal {
    /// Creates a key and the key file, sealed with `lock` if there is one.
    pub fn create(path: &Path, lock: Option<UnlockKey>) -> Result<Self, SealError> {
        let keys = vec![Key::random()];
        let held = Held { keys, lock };
        held.write(path)?;
        Ok(Self::of(path, held))
    }

    /// Reads the key file; a locked one needs its unlock key.
    pub fn read(path: &Path, unlock: Option<&UnlockKey>) -> Result<Self, SealError> {
        Ok(Self::of(path, Held::read(path, unlock)?))
    }

    fn of(path: &Path, held: Held) -> Self {
        Self {
            path: path.into(),
            held: Arc::new(RwLock::new(held)),
        }
    }

    /// Seals the key file with another unlock key, or stores it unsealed. Returns whether that
    /// changed anything.
    ///
    /// Keys that were unsealed on the disk may be in a copy of it, so new values are sealed with a
    /// new key.
    pub fn lock(&self, lock: Option<&UnlockKey>) -> Result<bool, SealError> {
        let mut held = self.held.write().unwrap_or_else(PoisonError::into_inner);
        if held.lock.as_ref() == lock {
            return Ok(false);
        }
        let mut next = held.clone();
        if next.lock.is_none() {
            next.keys.insert(0, Key::random());
        }
        next.lock = lock.cloned();
        next.write(&self.path)?;
        *held = next;
        Ok(true)
    }

    /// Seals `plain` and binds it to `context`.
    pub fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Vec<u8>, SealError> {
        let held = self.held.read().unwrap_or_else(PoisonError::into_inner);
        let newest = held.keys.first().ok_or(SealError::TooLarge)?;
        newest.seal(context, plain).map_err(|_| SealError::TooLarge)
    }

    /// Opens a value that [`seal`](Self::seal) made with the same `context`.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let held = self.held.read().unwrap_or_else(PoisonError::into_inner);
        let mut keys = held.keys.iter();
        keys.find_map(|key| key.open(context, sealed).ok())
            .ok_or(SealError::Damaged)
    }

    /// Seals a file and writes it durably. Its name is the context.
    pub fn write_file(&self, path: &Path, plain: &[u8]) -> Result<(), SealError> {
        let sealed = self.seal(name(path), plain)?;
        durable::write(path, &sealed).map_err(SealError::file(path))
    }

    /// Reads a file that [`write_file`](Self::write_file) wrote.
    pub fn read_file(&self, path: &Path) -> Result<Vec<u8>, SealError> {
        let sealed = std::fs::read(path).map_err(SealError::file(path))?;
        self.open(name(path), &sealed)
    }
}

fn name(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_file_opens_after_a_restart_but_not_with_another_key() {
        let dir = tempfile::tempdir().unwrap();
        let (path, secret) = (dir.path().join("seal.key"), dir.path().join("secret"));
        let seal = Seal::create(&path, None).unwrap();
        seal.write_file(&secret, b"secret").unwrap();
        assert!(!std::fs::read(&secret).unwrap().ends_with(b"secret"));
        let read = Seal::read(&path, None).unwrap();
        assert_eq!(read.read_file(&secret).unwrap(), b"secret");
        let moved = dir.path().join("moved");
        std::fs::rename(&secret, &moved).unwrap();
        assert!(matches!(read.read_file(&moved), Err(SealError::Damaged)));
        let other = Seal::create(&path, None).unwrap();
        assert!(other.read_file(&moved).is_err());
    }

    #[test]
    fn locked_key_file_opens_only_with_the_latest_unlock_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal.key");
        let (first, second) = (UnlockKey::random(), UnlockKey::random());
        let seal = Seal::create(&path, Some(first.clone())).unwrap();
        let sealed = seal.seal(b"place", b"secret").unwrap();
        assert!(matches!(Seal::read(&path, None), Err(SealError::Locked)));
        assert!(seal.lock(Some(&second)).unwrap());
        assert!(!seal.lock(Some(&second)).unwrap());
        let wrong = Seal::read(&path, Some(&first)).unwrap_err();
        assert!(matches!(wrong, SealError::WrongKey));
        let unlocked = Seal::read(&path, Some(&second)).unwrap();
        assert_eq!(unlocked.open(b"place", &sealed).unwrap(), b"secret");
        unlocked.lock(None).unwrap();
        let open = Seal::read(&path, None).unwrap();
        assert_eq!(open.open(b"place", &sealed).unwrap(), b"secret");
    }

    #[test]
    fn key_copied_before_locking_opens_no_later_values() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal.key");
        let seal = Seal::create(&path, None).unwrap();
        let old = seal.seal(b"place", b"old").unwrap();
        let copy = Seal::read(&path, None).unwrap();
        seal.lock(Some(&UnlockKey::random())).unwrap();
        let new = seal.seal(b"place", b"new").unwrap();
        assert_eq!(seal.open(b"place", &old).unwrap(), b"old");
        assert!(copy.open(b"place", &new).is_err());
    }

    #[test]
    fn key_file_of_a_newer_orchd_is_not_reported_as_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal.key");
        Seal::create(&path, None).unwrap();
        let first = std::fs::read_to_string(&path).unwrap();
        assert!(!first.contains("format"), "{first}");
        std::fs::write(&path, first.replacen('{', r#"{"format": 1,"#, 1)).unwrap();
        let error = Seal::read(&path, None).unwrap_err();
        assert!(matches!(error, SealError::Newer(_)), "{error}");
    }

    #[test]
    fn key_file_without_a_valid_key_is_reported_as_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal.key");
        for keys in ["", "c2hvcnQ=", "?"] {
            let text = format!(r#"{{"locked": false, "keys": "{keys}"}}"#);
            std::fs::write(&path, text).unwrap();
            let error = Seal::read(&path, None).unwrap_err().to_string();
            assert!(error.contains("damaged"), "{keys}: {error}");
        }
    }
}
