//! This host's private keys on its disk. They must survive a reboot: without a manager, the other
//! hosts could not learn new ones.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use orch_core::base::time::Timestamp;
use orch_dataplane::wireguard::{OwnKeys, PrivateKey};
use orchd_trust::seal::Seal;
use serde::{Deserialize, Serialize};

/// The keys, and the certificate of the node for which the main one was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub own: OwnKeys,
    /// In DER.
    pub certificate: Vec<u8>,
    /// See [`orch_core::networking::key_change::LatestTime`].
    #[serde(default)]
    pub latest_time: Timestamp,
}

/// A new private key. The generator is a cryptographic one, with a seed from the kernel.
pub fn fresh_key() -> PrivateKey {
    PrivateKey::new(rand::random())
}

/// The time of the wall clock.
pub fn now() -> Timestamp {
    SystemTime::now().into()
}

impl Keys {
    /// New keys for a certificate.
    pub fn fresh(certificate: &[u8]) -> Self {
        Self {
            own: OwnKeys::settled(fresh_key()),
            certificate: certificate.to_vec(),
            latest_time: now(),
        }
    }
}

/// The sealed file with the keys. It exists only once a network has needed them.
#[derive(Clone)]
pub struct KeyFile {
    path: PathBuf,
    seal: Seal,
}

impl KeyFile {
    /// The file in the agent's folder.
    pub fn new(folder: &Path, seal: Seal) -> Self {
        let path = folder.join("encryption.key");
        Self { path, seal }
    }

    /// The saved keys. If they cannot be read, the host goes on with new ones.
    pub fn load(&self) -> Option<Keys> {
        let read = || anyhow::Ok(rmp_serde::from_slice(&self.seal.read_file(&self.path)?)?);
        let read = self.path.exists().then(read)?;
        read.inspect_err(|error| {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "generating a new key for encrypted networks: the previous one is lost"
            );
        })
        .ok()
    }

    /// Saves the keys durably.
    pub async fn save(&self, keys: &Keys) -> anyhow::Result<()> {
        let (file, plain) = (self.clone(), rmp_serde::to_vec_named(keys)?);
        let saved = tokio::task::spawn_blocking(move || file.seal.write_file(&file.path, &plain));
        saved
            .await?
            .context("cannot save the keys for encrypted networks")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keys_survive_a_restart_and_a_damaged_file_counts_as_none() {
        let directory = tempfile::tempdir().unwrap();
        let seal = orchd_trust::fixtures::seal(directory.path());
        let file = KeyFile::new(directory.path(), seal);
        assert_eq!(file.load(), None);
        let keys = Keys::fresh(b"certificate");
        file.save(&keys).await.unwrap();
        assert_eq!(file.load(), Some(keys));
        std::fs::write(&file.path, "damaged").unwrap();
        assert_eq!(file.load(), None);
    }
}
