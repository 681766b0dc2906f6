//! The last assignment on the disk, so that a restarted orchd knows what its containers are for
//! while no manager can be reached.
//!
//! One file has a whole assignment, and another one the changes since. So saving a change takes as
//! long as the change is large, and not as the whole cluster. When the changes have become larger
//! than the whole, everything is written again, except for the [`contents`] of secrets and configs.

mod contents;

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use orch_core::base::codec::{Decode as _, Encode as _};
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::{Assignment, AssignmentChange};
use orch_core::networking::network::DesiredNetwork;
use orch_core::objects::Content;
use orchd_trust::durable;
use orchd_trust::seal::Seal;
use rmp_serde::decode::Error as DecodeError;
use serde::{Deserialize, Serialize};

use contents::Contents;

/// AEAD context (associated data) of a whole assignment.
pub(crate) const PLACE: &[u8] = b"assignment";
/// AEAD context of a change.
const CHANGE_PLACE: &[u8] = b"assignment change";
/// Bytes of changes that are always kept, so that a small assignment is not written again and
/// again.
const LEAST_CHANGES: u64 = 64 << 10;

/// The saved assignment of one node.
#[derive(Debug)]
pub struct SavedAssignment {
    folder: PathBuf,
    node: NodeId,
    seal: Seal,
    contents: Contents,
    /// What is on the disk; `None` before it was read or written.
    saved: Option<Saved>,
}

#[derive(Debug)]
struct Saved {
    /// Its files have the names of their contents.
    assignment: Assignment,
    /// Counts whole assignments and changes.
    number: u64,
    whole_bytes: u64,
    change_bytes: u64,
}

/// The file of a whole assignment.
#[derive(Serialize, Deserialize)]
struct Whole {
    /// Readable without the key: a host that leaves must know which node its containers belong to.
    node: NodeId,
    /// The number of the last change that it contains.
    number: u64,
    /// The sealed [`Assignment`]: tasks have secrets in their environment.
    sealed: Content,
}

/// An entry of the file of changes.
#[derive(Serialize, Deserialize)]
struct Entry {
    /// Its number: one more than that of the entry before. Entries that the whole assignment
    /// contains may still be there after a crash.
    number: u64,
    /// The sealed [`AssignmentChange`].
    sealed: Content,
}

impl SavedAssignment {
    /// The files in the agent's `folder`, for the assignments of `node`.
    pub fn new(folder: &Path, node: NodeId, seal: Seal) -> Self {
        Self {
            folder: folder.to_owned(),
            node,
            contents: Contents::new(contents_in(folder), seal.clone()),
            seal,
            saved: None,
        }
    }

    /// The last assignment; `None` if there was none, or if it belongs to another membership.
    pub fn load(&mut self) -> anyhow::Result<Option<Assignment>> {
        let Some(whole) = read(&self.folder)? else {
            return Ok(None);
        };
        if whole.node != self.node {
            return Ok(None);
        }
        let plain = self.seal.open(PLACE, &whole.sealed.0)?;
        let mut assignment =
            Assignment::from_bytes(&plain).context("the assignment cannot be read")?;
        let changes = match std::fs::read(changes_in(&self.folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            changes => changes.context("cannot read the changes of the assignment")?,
        };
        let (mut left, mut number) = (changes.as_slice(), whole.number);
        let mut change_bytes = 0;
        while !left.is_empty() {
            let entry: Entry = match rmp_serde::from_read(&mut left) {
                Ok(entry) => entry,
                // The disk was full. The agent has not acted on a change that it could not save.
                Err(error) if is_cut_off(&error) => break,
                Err(error) => return Err(error).context("a change is damaged"),
            };
            change_bytes = (changes.len() - left.len()) as u64;
            if entry.number <= whole.number {
                continue;
            }
            number += 1;
            anyhow::ensure!(entry.number == number, "change {number} is missing");
            let plain = self.seal.open(CHANGE_PLACE, &entry.sealed.0)?;
            let change = AssignmentChange::from_bytes(&plain).context("a change cannot be read")?;
            assignment.apply_change(change);
        }
        let complete = Assignment {
            files: self.contents.load(&assignment.files)?,
            ..assignment.clone()
        };
        self.saved = Some(Saved {
            assignment,
            number,
            whole_bytes: whole.sealed.0.len() as u64,
            change_bytes,
        });
        Ok(Some(complete))
    }

    /// The node whose assignment is saved in `folder`.
    pub fn owner(folder: &Path) -> anyhow::Result<Option<NodeId>> {
        Ok(read(folder)?.map(|whole| whole.node))
    }

    /// Saves an assignment, and blocks meanwhile. If that fails, the next call tries again.
    ///
    /// Most changes are not synced: a power failure also ends the containers that they describe.
    /// But after a restart, an encrypted network must never be plain again, nor an old key or
    /// permission valid. So such a change is synced, and if it cannot be saved, the old assignment
    /// is removed.
    pub fn save(&mut self, assignment: &Assignment) -> anyhow::Result<()> {
        let (none, saved) = (DesiredNetwork::default(), self.saved.as_ref());
        let before = saved.map_or(&none, |saved| &saved.assignment.network);
        if !assignment.network.is_stricter_than(before) {
            return self.write(assignment);
        }
        let saved = self.write(assignment).and_then(|()| self.sync());
        if saved.is_err() {
            self.remove()?;
        }
        saved
    }

    /// Removes the assignment durably, so that the next start waits for a manager.
    pub fn remove(&mut self) -> anyhow::Result<()> {
        self.saved = None;
        let path = whole_in(&self.folder);
        let removed = durable::remove(&path).and_then(|()| durable::sync_dir(&self.folder));
        removed.with_context(|| format!("cannot remove {}", path.display()))
    }

    /// Makes the assignment and its changes durable.
    pub fn sync(&self) -> anyhow::Result<()> {
        for path in [whole_in(&self.folder), changes_in(&self.folder)] {
            if path.exists() {
                File::open(path)?.sync_all()?;
            }
        }
        durable::sync_dir(&self.folder).context("cannot sync the assignment")
    }

    fn write(&mut self, assignment: &Assignment) -> anyhow::Result<()> {
        let files = self.contents.store(&assignment.files)?;
        self.save_change(Assignment {
            files: files.clone(),
            ..assignment.clone()
        })?;
        let removed = self.contents.keep_only(&files);
        removed.context("cannot remove the contents of secrets and configs")
    }

    fn save_change(&mut self, next: Assignment) -> anyhow::Result<()> {
        let Some(saved) = &mut self.saved else {
            return self.save_whole(next);
        };
        let Some(change) = saved.assignment.change_to(&next) else {
            return Ok(());
        };
        let plain = change.to_bytes().context("cannot encode a change")?;
        let entry = Entry {
            number: saved.number + 1,
            sealed: Content(self.seal.seal(CHANGE_PLACE, &plain)?),
        };
        let entry = rmp_serde::to_vec_named(&entry).context("cannot encode a change")?;
        let length = saved.change_bytes + entry.len() as u64;
        if length > saved.whole_bytes.max(LEAST_CHANGES) {
            return self.save_whole(next);
        }
        append(&changes_in(&self.folder), saved.change_bytes, &entry)
            .context("cannot write a change of the assignment")?;
        saved.assignment = next;
        (saved.number, saved.change_bytes) = (saved.number + 1, length);
        Ok(())
    }

    fn save_whole(&mut self, assignment: Assignment) -> anyhow::Result<()> {
        let plain = assignment
            .to_bytes()
            .context("cannot encode the assignment")?;
        let number = self.saved.as_ref().map_or(0, |saved| saved.number + 1);
        let whole = Whole {
            node: self.node.clone(),
            number,
            sealed: Content(self.seal.seal(PLACE, &plain)?),
        };
        let bytes = rmp_serde::to_vec_named(&whole).context("cannot encode the assignment")?;
        let (folder, is_first) = (&self.folder, self.saved.is_none());
        let write = || {
            if is_first {
                // The numbers of these changes do not fit the new assignment. Without them, the old
                // one is outdated and must never be read: the agent would remove newer containers.
                durable::remove(&whole_in(folder))?;
                durable::remove(&changes_in(folder))?;
            }
            durable::write_for_now(&whole_in(folder), &bytes)?;
            durable::remove(&changes_in(folder))
        };
        write().with_context(|| format!("cannot write to {}", folder.display()))?;
        self.saved = Some(Saved {
            assignment,
            number,
            whole_bytes: whole.sealed.0.len() as u64,
            change_bytes: 0,
        });
        Ok(())
    }
}

/// Whether the bytes ended in the middle of an entry.
fn is_cut_off(error: &DecodeError) -> bool {
    matches!(
        error,
        DecodeError::InvalidMarkerRead(error) | DecodeError::InvalidDataRead(error)
            if error.kind() == io::ErrorKind::UnexpectedEof
    )
}

fn contents_in(folder: &Path) -> PathBuf {
    folder.join("assigned.contents")
}

fn whole_in(folder: &Path) -> PathBuf {
    folder.join("assigned")
}

fn changes_in(folder: &Path) -> PathBuf {
    folder.join("assigned.changes")
}

/// Writes an entry behind the first `from` bytes. What follows them is the rest of an entry that
/// could not be written.
fn append(path: &Path, from: u64, entry: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    if File::metadata(&file)?.len() > from {
        file.set_len(from)?;
    }
    file.write_all(entry)
}

/// The whole assignment that was written last.
fn read(folder: &Path) -> anyhow::Result<Option<Whole>> {
    let path = whole_in(folder);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let whole = rmp_serde::from_slice(&bytes);
    whole
        .map(Some)
        .with_context(|| format!("{} is damaged", path.display()))
}

#[cfg(test)]
mod tests;
