//! The contents of secrets and configs on the disk, apart from the saved assignment. Each content
//! is written once, however often the assignment is, and however many files have it.
//!
//! A content's name is a hash of a random key and the content. Without the key, which is sealed, a
//! thief cannot use the names to check guesses of a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use orch_core::base::ids::FileId;
use orch_core::objects::{Content, FileSpec, StoredFile};
use orchd_trust::durable;
use orchd_trust::seal::Seal;
use sha2::{Digest as _, Sha256};

/// Name of the file with the key.
const KEY: &str = "key";

/// Secrets and configs.
type Files = Vec<Arc<StoredFile>>;

/// The folder of contents.
#[derive(Debug)]
pub(super) struct Contents {
    folder: PathBuf,
    seal: Seal,
    /// The files whose contents were written or read, each with a content's name as its content.
    stored: BTreeMap<FileId, Arc<StoredFile>>,
    /// Whether the folder is known to have no other contents than those of `stored`.
    is_tidy: bool,
}

impl Contents {
    pub fn new(folder: PathBuf, seal: Seal) -> Self {
        Self {
            folder,
            seal,
            stored: BTreeMap::new(),
            is_tidy: false,
        }
    }

    /// Writes the contents that are not on the disk yet. Returns the files with the names of their
    /// contents in place of these.
    pub fn store(&mut self, files: &[Arc<StoredFile>]) -> anyhow::Result<Files> {
        files.iter().map(|file| self.store_one(file)).collect()
    }

    fn store_one(&mut self, file: &StoredFile) -> anyhow::Result<Arc<StoredFile>> {
        // The content of a secret or config never changes.
        if let Some(known) = self.stored.get(&file.id) {
            return Ok(Arc::clone(known));
        }
        let content = &file.spec.data.0;
        let hash = Sha256::new_with_prefix(self.key()?).chain_update(content);
        let name = orch_content::Digest(hash.finalize().into()).hex();
        if !self.stored.values().any(|known| name_in(known) == name) {
            self.write(&name, content)?;
        }
        let named = with_content(file, name.into_bytes());
        self.stored.insert(file.id.clone(), Arc::clone(&named));
        Ok(named)
    }

    /// Returns files that [`Self::store`] has returned with their contents again.
    pub fn load(&mut self, named: &[Arc<StoredFile>]) -> anyhow::Result<Files> {
        let load = |file: &Arc<StoredFile>| {
            let content = self.read(&name_in(file))?;
            self.stored.insert(file.id.clone(), Arc::clone(file));
            Ok(with_content(file, content))
        };
        named.iter().map(load).collect()
    }

    /// Removes all contents except those of the files that [`Self::store`] has returned last.
    pub fn keep_only(&mut self, named: &[Arc<StoredFile>]) -> anyhow::Result<()> {
        if self.is_tidy && self.stored.len() == named.len() {
            return Ok(());
        }
        let named = named.iter();
        self.stored = named.map(|f| (f.id.clone(), Arc::clone(f))).collect();
        self.is_tidy = false;
        self.remove_others()?;
        self.is_tidy = true;
        Ok(())
    }

    fn remove_others(&self) -> anyhow::Result<()> {
        if self.stored.is_empty() {
            return Ok(durable::remove(&self.folder)?);
        }
        let names: BTreeSet<_> = self.stored.values().map(|file| name_in(file)).collect();
        for entry in std::fs::read_dir(&self.folder)? {
            let name = entry?.file_name();
            if name != KEY && !names.contains(&name.to_string_lossy()) {
                durable::remove(&self.folder.join(name))?;
            }
        }
        Ok(())
    }

    /// The key. Makes a new one if there is none, or if a power cut has destroyed it.
    fn key(&self) -> anyhow::Result<Vec<u8>> {
        self.read(KEY).or_else(|_| {
            let key = rand::random::<[u8; 32]>().to_vec();
            durable::create_dir(&self.folder)?;
            self.write(KEY, &key).map(|()| key)
        })
    }

    fn read(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        let path = self.folder.join(name);
        let failed = || format!("cannot read {}", path.display());
        let sealed = std::fs::read(&path).with_context(failed)?;
        self.seal
            .open(name.as_bytes(), &sealed)
            .with_context(failed)
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let path = self.folder.join(name);
        let sealed = self.seal.seal(name.as_bytes(), content)?;
        let written = durable::write_for_now(&path, &sealed);
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}

/// The name that a file has in place of its content.
fn name_in(named: &StoredFile) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&named.spec.data.0)
}

fn with_content(file: &StoredFile, content: Vec<u8>) -> Arc<StoredFile> {
    Arc::new(StoredFile {
        id: file.id.clone(),
        spec: FileSpec {
            name: file.spec.name.clone(),
            labels: file.spec.labels.clone(),
            data: Content(content),
            is_template: file.spec.is_template,
        },
        ..*file
    })
}
