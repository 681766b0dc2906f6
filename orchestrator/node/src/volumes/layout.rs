//! The files that orchd keeps in the engine's directory of a volume. Containers see only `_data`.
//!
//! ```text
//! NAME/_data                  the engine's volume
//! NAME/orchd-volume.json      which copy that is
//! NAME/orchd-copies/ID        a complete copy: staged, or set aside
//! NAME/orchd-copies/ID.partial, ID.trash
//! NAME/orchd-notes/ID         the lineage of a copy, wherever that is
//! ```
//!
//! A copy has the same entries as `NAME`. It is on the same file system, so a rename installs it.
//! All methods block, and each can be repeated after a crash at any point.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use orch_content::unpack::RECORD;
use orch_core::base::ids::CopyId;
use orch_core::objects::Labels;
use orch_core::tasks::agent::volume::Marker;
use orchd_trust::durable;
use serde::{Deserialize, Serialize};

use crate::engine::EngineVolume;

pub(super) const DATA: &str = "_data";
pub(super) const MARKER: &str = "orchd-volume.json";
const COPIES: &str = "orchd-copies";
const PARTIAL: &str = "partial";
const TRASH: &str = "trash";

/// The content of [`MARKER`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Description {
    pub marker: Marker,
    /// A restore creates the engine's volume with them.
    pub labels: Labels,
}

/// The engine's directory of a volume.
#[derive(Debug, Clone)]
pub struct Layout {
    root: PathBuf,
    labels: Labels,
    has_options: bool,
}

impl Layout {
    /// `None` for the volume of a plugin.
    pub fn of(volume: &EngineVolume) -> Option<Self> {
        let data = Some(&volume.directory.0).filter(|data| volume.is_local && data.ends_with(DATA));
        Some(Self {
            root: data?.parent()?.to_owned(),
            labels: volume.labels.clone(),
            has_options: volume.has_options,
        })
    }

    #[cfg(test)]
    pub(super) fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            labels: Labels::new(),
            has_options: false,
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// See [`EngineVolume::has_options`].
    pub(super) fn has_options(&self) -> bool {
        self.has_options
    }

    /// The directory of a complete copy beside the data.
    pub(super) fn beside(&self, id: &CopyId) -> PathBuf {
        self.root.join(COPIES).join(id.as_str())
    }

    /// The directory in which an operation makes its copy.
    pub(super) fn partial(&self, id: &CopyId) -> PathBuf {
        self.beside(id).with_extension(PARTIAL)
    }

    /// The directory of a copy that has become garbage.
    pub(super) fn discarded(&self, id: &CopyId) -> PathBuf {
        self.beside(id).with_extension(TRASH)
    }

    /// The data directories of all complete copies, beginning with the engine's own.
    pub fn directories(&self) -> Vec<(Option<CopyId>, PathBuf)> {
        let marker = self.marker().ok().flatten();
        let is_unused = marker == Some(Marker::Vacant) && self.is_empty().unwrap_or(false);
        let in_place = (
            marker.and_then(|of| of.copy().cloned()),
            self.root.join(DATA),
        );
        let beside = self.copies().into_iter();
        let beside = beside.map(|id| (Some(id.clone()), self.beside(&id).join(DATA)));
        (!is_unused)
            .then_some(in_place)
            .into_iter()
            .chain(beside)
            .collect()
    }

    /// `None` if the volume was never tracked.
    pub(super) fn marker(&self) -> io::Result<Option<Marker>> {
        match fs::read(self.root.join(MARKER)) {
            Ok(json) => Ok(Some(serde_json::from_slice::<Description>(&json)?.marker)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn mark(&self, marker: Marker) -> io::Result<()> {
        self.describe(&self.root, marker)
    }

    /// Gives a copy beside the data the description that each snapshot has.
    pub(super) fn describe_copy(&self, id: &CopyId) -> io::Result<()> {
        self.describe(&self.beside(id), Marker::Superseded(id.clone()))
    }

    fn describe(&self, directory: &Path, marker: Marker) -> io::Result<()> {
        let labels = self.labels.clone();
        let json = serde_json::to_vec(&Description { marker, labels })?;
        durable::write(&directory.join(MARKER), &json)
    }

    pub(super) fn is_empty(&self) -> io::Result<bool> {
        Ok(fs::read_dir(self.root.join(DATA))?.next().is_none())
    }

    /// The complete copies beside the data.
    pub(super) fn copies(&self) -> Vec<CopyId> {
        let id = |path: PathBuf| CopyId::parse(path.file_name()?.to_str()?).ok();
        self.entries().into_iter().filter_map(id).collect()
    }

    /// The copies that operations have begun and not completed.
    pub(super) fn partial_copies(&self) -> Vec<CopyId> {
        let id = |path: PathBuf| CopyId::parse(path.file_stem()?.to_str()?).ok();
        self.entries_with(PARTIAL)
            .into_iter()
            .filter_map(id)
            .collect()
    }

    /// The directories of deleted copies.
    pub(super) fn trash(&self) -> Vec<PathBuf> {
        self.entries_with(TRASH)
    }

    fn entries_with(&self, extension: &str) -> Vec<PathBuf> {
        let mut entries = self.entries();
        entries.retain(|path| path.extension().is_some_and(|own| own == extension));
        entries
    }

    /// Whether the engine's volume has no purpose any more.
    pub(super) fn is_vacant(&self) -> bool {
        self.marker()
            .is_ok_and(|marker| marker == Some(Marker::Vacant))
            && self.entries().is_empty()
            && self.is_empty().unwrap_or(false)
    }

    fn entries(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.root.join(COPIES)).into_iter().flatten();
        entries.flatten().map(|entry| entry.path()).collect()
    }

    /// Makes a partial copy durable, and then gives it the name of a complete one.
    pub(super) fn seal(&self, id: &CopyId) -> io::Result<()> {
        if !self.beside(id).exists() {
            fs::metadata(self.partial(id).join(DATA))?;
            sync_file_system(&self.root)?;
            fs::rename(self.partial(id), self.beside(id))?;
        }
        durable::sync_dir(&self.root.join(COPIES))
    }

    /// Puts a copy from beside the data in its place.
    pub(super) fn install(&self, id: &CopyId) -> io::Result<()> {
        let staged = self.beside(id);
        if staged.join(DATA).exists() {
            self.set_aside()?;
            // The record first, so that the data is never there without it.
            rename_if_present(&staged.join(RECORD), &self.root.join(RECORD))?;
            fs::rename(staged.join(DATA), self.root.join(DATA))?;
            durable::sync_dir(&self.root)?;
        }
        self.mark(Marker::Active(id.clone()))?;
        durable::remove(&staged)
    }

    /// Makes the volume empty, and keeps what it had as a copy beside it.
    pub(super) fn clear(&self, next: Marker) -> io::Result<()> {
        self.set_aside()?;
        let data = self.root.join(DATA);
        fs::DirBuilder::new().mode(0o755).create(&data)?;
        let root = super::remap::RootIds::of_volume(&self.root)?;
        if root.user != 0 {
            std::os::unix::fs::chown(&data, Some(root.user), Some(root.group))?;
        }
        self.mark(next)
    }

    /// Leaves no `_data`. Content that is no known copy gets an ID, and is kept too.
    fn set_aside(&self) -> io::Result<()> {
        let data = self.root.join(DATA);
        let known = self.marker()?.and_then(|marker| marker.copy().cloned());
        let known = known.filter(|id| !self.beside(id).join(DATA).exists());
        if !data.exists() {
            return Ok(());
        } else if known.is_none() && self.is_empty()? {
            durable::remove(&self.root.join(RECORD))?;
            return fs::remove_dir(data);
        }
        let aside = self.beside(&known.unwrap_or_else(|| CopyId::from_random(rand::random())));
        durable::create_dir(&aside)?;
        // A crash may have left the marker that makes a copy count as staged.
        durable::remove(&aside.join(MARKER))?;
        rename_if_present(&self.root.join(RECORD), &aside.join(RECORD))?;
        fs::rename(data, aside.join(DATA))?;
        durable::sync_dir(&aside)
    }

    /// Turns a copy into garbage, wherever it is.
    pub(super) fn discard(&self, id: &CopyId) -> io::Result<()> {
        if self
            .marker()?
            .is_some_and(|marker| marker.copy() == Some(id))
        {
            self.clear(Marker::Vacant)?;
        }
        let trash = self.discarded(id);
        for copy in [self.beside(id), self.partial(id)] {
            if copy.exists() {
                durable::remove(&trash)?;
                fs::rename(copy, &trash)?;
            }
        }
        sync_file_system(&self.root)
    }
}

fn rename_if_present(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

pub(super) fn sync_file_system(path: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(content: &str) -> (tempfile::TempDir, Layout) {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::at(directory.path());
        fill(layout.root(), content);
        (directory, layout)
    }

    fn fill(copy: &Path, content: &str) {
        fs::create_dir_all(copy.join(DATA)).unwrap();
        fs::write(copy.join(DATA).join("file"), content).unwrap();
        fs::write(copy.join(RECORD), content).unwrap();
    }

    fn contents(copy: &Path) -> [String; 2] {
        [copy.join(DATA).join("file"), copy.join(RECORD)].map(|of| fs::read_to_string(of).unwrap())
    }

    #[test]
    fn installation_keeps_the_former_copy_and_continues_after_a_crash_at_any_step() {
        let (old, new) = (CopyId::from_random(1), CopyId::from_random(2));
        for completed in 0..=4 {
            let (_directory, layout) = volume("old");
            layout.mark(Marker::Active(old.clone())).unwrap();
            fill(&layout.partial(&new), "new");
            layout.seal(&new).unwrap();
            let (root, aside, staged) = (layout.root(), &layout.beside(&old), &layout.beside(&new));
            fs::create_dir(aside).unwrap();
            let steps: [(&Path, &Path, _); 4] = [
                (root, aside, RECORD),
                (root, aside, DATA),
                (staged, root, RECORD),
                (staged, root, DATA),
            ];
            for (from, to, name) in &steps[..completed] {
                fs::rename(from.join(name), to.join(name)).unwrap();
            }
            layout.install(&new).unwrap();
            assert_eq!([contents(root), contents(aside)], [["new"; 2], ["old"; 2]]);
            assert_eq!(layout.marker().unwrap(), Some(Marker::Active(new.clone())));
            assert_eq!(layout.copies(), std::slice::from_ref(&old));
        }
    }

    #[test]
    fn unknown_content_is_kept_and_only_the_named_copy_is_discarded() {
        let (_directory, layout) = volume("foreign");
        let id = CopyId::from_random(1);
        layout.discard(&id).unwrap();
        assert_eq!(contents(layout.root()), ["foreign"; 2]);
        layout.clear(Marker::Active(id.clone())).unwrap();
        layout.discard(&id).unwrap();
        assert_eq!(
            contents(&layout.beside(&layout.copies()[0])),
            ["foreign"; 2]
        );
        assert_eq!(layout.trash().len(), 1);
        assert!(!layout.is_vacant());
    }
}
