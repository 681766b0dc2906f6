//! Reads the copies of a volume from its directory, with the note that each one has.
//!
//! A note is a file `NAME/orchd-notes/ID`. It does not move with the data, so no rename has to
//! include it. A copy may lack one. All methods block.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use orch_content::walk::{self, walk};
use orch_core::base::ids::CopyId;
use orch_core::base::time::Timestamp;
use orch_core::objects::disk::{DiskCopy, DiskState, DiskVolume, StagingSource};
use orch_core::objects::lineage::Lineage;
use orch_core::tasks::agent::volume::Marker;
use orchd_trust::durable;
use serde::{Deserialize, Serialize};

use super::Layout;
use super::layout::{DATA, Description, MARKER};

const NOTES: &str = "orchd-notes";
/// Inodes may store whole seconds, and their clock lags by a tick.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// What a node knows about one copy, beyond the marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Note {
    /// Stored when it becomes current, before a task starts on it.
    lineage: Option<Lineage>,
    /// What an operation has made it from.
    source: StagingSource,
    /// Whether that operation was interrupted.
    is_incomplete: bool,
    /// The move that has left it.
    release: Option<Release>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Release {
    operation: CopyId,
    at: Timestamp,
}

impl Layout {
    fn note_path(&self, id: &CopyId) -> PathBuf {
        self.root().join(NOTES).join(id.as_str())
    }

    fn note(&self, id: &CopyId) -> io::Result<Note> {
        match fs::read(self.note_path(id)) {
            Ok(json) => Ok(serde_json::from_slice(&json)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Note::default()),
            Err(error) => Err(error),
        }
    }

    fn write_note(&self, id: &CopyId, note: &Note) -> io::Result<()> {
        durable::create_dir(&self.root().join(NOTES))?;
        durable::sync_dir(self.root())?;
        durable::write(&self.note_path(id), &serde_json::to_vec(note)?)
    }

    /// Notes that a copy is current. Its lineage never goes back to an earlier generation.
    pub(super) fn note_current(&self, id: &CopyId, lineage: Option<&Lineage>) -> io::Result<()> {
        // A damaged note must not keep a task from its data.
        let known = self.note(id).ok();
        let stored = known.iter().filter_map(|note| note.lineage.as_ref());
        let newest = lineage.into_iter().chain(stored);
        let next = Note {
            lineage: newest.max_by_key(|known| known.generation).cloned(),
            ..Note::default()
        };
        match known.as_ref() == Some(&next) {
            true => Ok(()),
            false => self.write_note(id, &next),
        }
    }

    /// Notes the move whose final pass begins.
    pub(super) fn note_release(&self, id: &CopyId, operation: &CopyId) -> io::Result<()> {
        let release = Some(Release {
            operation: operation.clone(),
            at: SystemTime::now().into(),
        });
        let known = self.note(id)?;
        self.write_note(id, &Note { release, ..known })
    }

    /// Creates the directory for an operation's copy. Fails if tasks have already used that copy.
    pub(super) fn begin_staging(&self, id: &CopyId, source: StagingSource) -> io::Result<()> {
        let disk = self.inventory()?.unwrap_or_default();
        if disk.copy(id).is_some_and(|copy| !copy.is_staged()) {
            return Err(io::Error::other(
                "this operation has already been completed",
            ));
        }
        let note = Note {
            source,
            ..Note::default()
        };
        self.write_note(id, &note)?;
        durable::create_dir(&self.partial(id))
    }

    /// Gives the remainder of an interrupted operation a place among the copies that a user can
    /// adopt.
    pub(super) fn keep_partial(&self, id: &CopyId) -> io::Result<()> {
        let partial = self.partial(id);
        if !partial.exists() {
            return Ok(());
        }
        let note = Note {
            is_incomplete: true,
            ..self.note(id)?
        };
        self.write_note(id, &note)?;
        let description = serde_json::to_vec(&Description::default())?;
        durable::write(&partial.join(MARKER), &description)?;
        self.seal(id)
    }

    /// Turns a copy into garbage, and removes its note.
    pub(super) fn delete(&self, id: &CopyId) -> io::Result<()> {
        self.discard(id)?;
        durable::remove(&self.note_path(id))
    }

    /// The copies in this directory. `None` if no cluster has tracked the volume.
    pub fn inventory(&self) -> io::Result<Option<DiskVolume>> {
        let (marker, beside, partial) = (self.marker()?, self.copies(), self.partial_copies());
        if marker.is_none() && beside.is_empty() && partial.is_empty() {
            return Ok(None);
        }
        // After a crash during an installation, a directory may lack its data.
        let beside = beside.into_iter();
        let beside = Vec::from_iter(beside.filter(|id| self.beside(id).join(DATA).exists()));
        let marker = marker.unwrap_or_default();
        let in_place = marker.copy().filter(|id| !beside.contains(id));
        let mut copies = Vec::new();
        for id in in_place.into_iter().chain(&beside).chain(&partial) {
            copies.push(self.read_copy(id, &marker)?);
        }
        Ok(Some(DiskVolume {
            has_unmarked_data: in_place.is_none() && !self.has_no_files(self.root())?,
            copies,
        }))
    }

    /// The directory that contains a copy's `_data`.
    pub(super) fn directory_of(&self, id: &CopyId) -> PathBuf {
        let beside = Some(self.beside(id)).filter(|path| path.join(DATA).exists());
        let partial = Some(self.partial(id)).filter(|path| path.exists());
        beside.or(partial).unwrap_or_else(|| self.root().to_owned())
    }

    fn read_copy(&self, id: &CopyId, marker: &Marker) -> io::Result<DiskCopy> {
        let (note, directory) = (self.note(id)?, self.directory_of(id));
        let (is_in_place, is_partial) = (directory == self.root(), directory == self.partial(id));
        // rsync and restic bring their source's marker along, and an installation removes it.
        let is_staged = is_partial || (note.lineage.is_none() && directory.join(MARKER).exists());
        let state = match marker {
            Marker::Active(_) if is_in_place => DiskState::Active,
            Marker::Released { aborts, .. } if is_in_place => DiskState::Released {
                operation: (note.release.as_ref()).map(|release| release.operation.clone()),
                aborts: *aborts,
            },
            _ if is_staged && !is_in_place => DiskState::Staged {
                source: note.source,
                is_complete: !is_partial && !note.is_incomplete,
            },
            Marker::Vacant
            | Marker::Active(_)
            | Marker::Released { .. }
            | Marker::Superseded(_) => DiskState::Retired,
        };
        let release = note.release.filter(|_| state != DiskState::Active);
        Ok(DiskCopy {
            id: id.clone(),
            state,
            is_in_place,
            is_empty: self.has_no_files(&directory)?,
            lineage: note.lineage,
            as_of: release.map(|release| release.at),
        })
    }

    fn has_no_files(&self, directory: &Path) -> io::Result<bool> {
        // The engine mounts such a volume only for a container, and it may be a server that hangs.
        if self.has_options() && directory == self.root() {
            return Ok(false);
        }
        match fs::read_dir(directory.join(DATA)) {
            Ok(mut entries) => Ok(entries.next().is_none()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn walk(&self, id: &CopyId) -> impl Iterator<Item = fs::Metadata> + use<> {
        let entries = walk(self.directory_of(id).join(DATA)).same_file_system(true);
        let entries = entries.into_iter().flatten();
        entries.filter_map(|entry| walk::metadata(&entry).ok())
    }

    /// The latest modification time of the files that are found within `limit`.
    pub(super) fn last_write(&self, id: &CopyId, limit: Duration) -> Option<Timestamp> {
        let (began, now) = (Instant::now(), SystemTime::now());
        let files = self.walk(id).take_while(|_| began.elapsed() < limit);
        let times = files.filter_map(|file| file.modified().ok());
        times.filter(|time| *time <= now).max().map(Timestamp::from)
    }

    /// A number that changes with each write to a copy, whatever the clock says. Setting the copy
    /// aside changes the change time of its root, so that has its modification time instead.
    pub(super) fn fingerprint(&self, id: &CopyId) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let hashes = self.walk(id).enumerate().map(|(index, file)| match index {
            0 => hasher.hash_one((file.ino(), file.mtime(), file.mtime_nsec())),
            _ => hasher.hash_one((file.ino(), file.ctime(), file.ctime_nsec())),
        });
        hashes.fold(0, u64::wrapping_add)
    }

    /// Whether anything in a copy has changed since a move left it.
    pub(super) fn is_written_since_move(&self, copy: &DiskCopy) -> io::Result<bool> {
        let released = match self.note(&copy.id)?.release {
            Some(release) => release.at,
            None if copy.is_in_place => fs::metadata(self.root().join(MARKER))?.modified()?.into(),
            None => return Ok(false),
        };
        let limit = Duration::from_nanos((released + CLOCK_MARGIN).as_nanos()).as_secs();
        let is_later = |seconds: i64| u64::try_from(seconds).is_ok_and(|time| time > limit);
        // Setting a copy aside changes the change time of its root.
        let mut files = self.walk(&copy.id);
        let root = files.next();
        Ok(root.is_some_and(|root| is_later(root.mtime())) || files.any(|f| is_later(f.ctime())))
    }
}

#[cfg(test)]
mod tests;
