//! Options of volume mounts: files that travel with a service, and fill the volume on each node.

pub use orch_common::labels::files::{FILES, FILES_MODE, FILES_SYNC};
use orch_units::Digest;

use super::{Labels, OptionError};

/// The files of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeFiles {
    /// See [`FILES`].
    pub archive: Digest,
    /// See [`FILES_MODE`].
    pub mode: FilesMode,
    /// See [`FILES_SYNC`].
    pub sync: u64,
}

/// What a volume with files is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilesMode {
    /// It has one version of the files and no writers. Nodes remove it when it is unused.
    ReadOnly,
    /// It follows the archive, even if tasks write to it.
    Files,
    /// It follows the archive until a task writes to it.
    Auto,
    /// The archive is only its initial content.
    Data,
}

impl VolumeFiles {
    /// The options in the labels of a volume. Other labels below `orch.` are the user's, because
    /// released versions accept them.
    pub fn from_labels(labels: &Labels) -> Result<Option<Self>, OptionError> {
        let get = |label| labels.get(label).map(String::as_str);
        let refuse =
            |label, expected| OptionError::value(label, get(label).unwrap_or(""), expected);
        let Some(archive) = get(FILES) else {
            return Ok(None);
        };
        Ok(Some(Self {
            archive: archive.parse().map_err(|_| refuse(FILES, "a digest"))?,
            mode: match get(FILES_MODE) {
                Some("read-only") => FilesMode::ReadOnly,
                Some("files") => FilesMode::Files,
                Some("auto") | None => FilesMode::Auto,
                Some("data") => FilesMode::Data,
                Some(_) => return Err(refuse(FILES_MODE, "read-only, files, auto or data")),
            },
            sync: get(FILES_SYNC)
                .unwrap_or("0")
                .parse()
                .map_err(|_| refuse(FILES_SYNC, "a number"))?,
        }))
    }
}
