//! The record of the files that orchd has put into a volume. It lies beside the volume's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use orch_units::Digest;
use serde::{Deserialize, Serialize};

use super::adopted::Adopted;
use super::compare::{Base, find};
use super::details::{Details, has_attributes};
use super::provisional::Provisional;
use crate::at;
use crate::manifest::{Entry, Role, key, path_of};
use crate::walk::{self, walk};

/// The record's file name.
pub const RECORD: &str = "orchd-files.json";

/// By path, with bytes outside of ASCII escaped. Directories have no stamp.
pub(super) type Files = BTreeMap<String, Option<Stamp>>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// [`Digest::LOWEST`] while the files are of no single archive.
    pub archive: Digest,
    pub sync: u64,
    /// False if an update must be resumed. A sync is resumed only if it is still requested.
    pub is_complete: bool,
    /// Whether the volume has yet to be filled for the first time.
    #[serde(default)]
    pub is_new: bool,
    pub files: Files,
    /// What the `files` were when they were put there. Releases before 0.7.0 did not record that.
    #[serde(default)]
    pub entries: BTreeMap<String, Entry>,
    /// The files of an update in progress, each of which may be in place already.
    #[serde(default, skip_serializing_if = "Files::is_empty")]
    pub staged: Files,
    /// `None` before the first update has ended, and in some records that a backup brings along.
    /// They are added when the next task starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Details>,
    /// Whether it has files that its archive has dropped, because other tasks need them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_spared: bool,
    #[serde(default)]
    pub provisional: Provisional,
    #[serde(default)]
    pub adopted: Adopted,
    /// The IDs of the syncs of single files that it has had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub file_syncs: BTreeSet<u64>,
}

/// What tasks have done to the files in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    /// Nothing, so the archive can replace the volume.
    None,
    /// They have added empty files or directories, or changed owners, modes or attributes.
    Metadata,
    /// They have written, added, renamed or deleted files.
    Content,
}

/// Changes when a file is written or replaced, but not with its owner or mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    size: u64,
    seconds: i64,
    nanoseconds: i64,
}

impl Stamp {
    pub(super) fn of(metadata: &fs::Metadata) -> Option<Self> {
        (!metadata.is_dir()).then(|| Self {
            size: metadata.len(),
            seconds: metadata.mtime(),
            nanoseconds: metadata.mtime_nsec(),
        })
    }
}

impl Record {
    pub(super) fn load(volume: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(volume.with_file_name(RECORD)).ok()?).ok()
    }

    pub(super) fn save(&self, volume: &Path) -> io::Result<()> {
        let path = volume.with_file_name(RECORD);
        let temporary = path.with_extension("new");
        let mut file = BufWriter::new(File::create(&temporary).map_err(at(&temporary))?);
        serde_json::to_writer(&mut file, self)?;
        file.flush()?;
        file.get_ref().sync_all()?;
        fs::rename(&temporary, &path)?;
        File::open(path.with_file_name("."))?.sync_all()
    }

    pub(super) fn base(&self, key: &str) -> Base {
        match (self.files.get(key), self.entries.get(key)) {
            (None, _) => Base::None,
            (Some(_), Some(entry)) => Base::Listed(*entry),
            (Some(Some(_)), None) => Base::Unlisted,
            (Some(None), None) => Base::Listed(Entry::unlisted_directory()),
        }
    }

    /// Whether an archive with a manifest has ever reached the volume.
    pub(super) fn knows_roles(&self) -> bool {
        self.entries.values().any(|it| it.role != Role::Unknown)
    }

    /// Whether a file is as orchd has made it.
    pub(super) fn has(&self, path: &Path, metadata: &fs::Metadata) -> bool {
        let (key, stamp) = (key(path), Stamp::of(metadata));
        self.files.get(&key) == Some(&stamp) || self.staged.get(&key) == Some(&stamp)
    }

    /// Whether the volume's files have the recorded contents.
    pub(super) fn matches(&self, volume: &Path) -> bool {
        self.writes(volume) != Writes::Content
    }

    fn has_details(&self, path: &Path, metadata: &fs::Metadata) -> bool {
        self.details
            .iter()
            .all(|details| details.has(path, metadata))
    }

    pub(super) fn writes(&self, volume: &Path) -> Writes {
        let (mut missing, mut writes) = (self.files.len(), Writes::None);
        for found in walk(volume) {
            let Ok((metadata, found)) = walk::with_metadata(found) else {
                return Writes::Content;
            };
            let path = found.path().strip_prefix(volume).unwrap_or(found.path());
            let is_listed = self.files.contains_key(&key(path));
            let has_no_content = found.depth() == 0 || metadata.is_dir() || metadata.len() == 0;
            if !self.has(path, &metadata) && (is_listed || !has_no_content) {
                return Writes::Content;
            }
            if writes == Writes::None
                && (!self.has_details(path, &metadata) || has_attributes(found.path()))
            {
                writes = Writes::Metadata;
            }
            missing -= usize::from(is_listed);
        }
        match missing > 0 && self.is_complete {
            true => Writes::Content,
            false => writes,
        }
    }

    /// Records which staged files are in place, and forgets the others. Returns the former.
    pub(super) fn settle(&mut self, volume: &Path) -> io::Result<Vec<String>> {
        let (root, mut placed) = (File::open(volume)?.into(), Vec::new());
        for (key, stamp) in std::mem::take(&mut self.staged) {
            if find(&root, &path_of(&key))?.is_some_and(|found| Stamp::of(&found) == stamp) {
                self.files.insert(key.clone(), stamp);
                self.entries.remove(&key);
                placed.push(key);
            }
        }
        Ok(placed)
    }
}
