//! A project's table of data: what each mount of each service has.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use orch_common::host_path::is_local_data;
use orch_common::labels::files::FILES_MODE;
use serde::{Deserialize, Serialize};

use crate::labels::{ANONYMOUS, CONTENT, adopted_volumes, is_of_replica};
use crate::{Labels, Names};

/// By the key of a service: its mounts, except those of read-only files. The rows of a removed
/// service stay as long as their data does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataTable(pub BTreeMap<String, Vec<Mount>>);

/// A mount without its driver options, which may have passwords. Its JSON is the Engine API's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    /// `volume` or `bind`. Rows of version 0.6.0 have it only for directories.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The volume's name or template, or the host path.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether tasks cannot write to it.
    pub read_only: bool,
    /// The options of a volume.
    pub volume_options: VolumeOptions,
}

/// The options of a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    /// Whether the image's files stay out of a new volume.
    pub no_copy: bool,
    /// The labels that the volume is created with.
    pub labels: Labels,
    /// The part of the volume that is mounted.
    pub subpath: String,
}

impl Mount {
    /// Whether it gives some replica the volume with this name.
    pub fn has_volume(&self, name: &str) -> bool {
        self.source == name
            || (self.source.contains("{{")
                && (is_of_replica(name, &self.source)
                    || adopted_volumes(&self.source).values().any(|it| it == name)))
    }

    /// Whether tasks can write data to a path of their node through it.
    pub fn writes_to_host(&self) -> bool {
        !self.read_only && self.source.starts_with('/') && is_local_data(Path::new(&self.source))
    }

    /// Whether it stands for an anonymous volume.
    pub fn is_anonymous(&self) -> bool {
        self.volume_options.labels.contains_key(ANONYMOUS)
    }

    /// Such a volume has no data, and nodes remove it when it is unused.
    pub(crate) fn is_read_only_files(&self) -> bool {
        self.files_mode() == Some("read-only")
    }

    fn files_mode(&self) -> Option<&str> {
        let mode = self.volume_options.labels.get(FILES_MODE);
        mode.map(String::as_str)
    }

    /// Whether it mounts a directory's volume without saying which files have reached that.
    fn only_keeps_volume(&self) -> bool {
        self.files_mode() == Some("data") && !self.volume_options.labels.contains_key(CONTENT)
    }
}

impl DataTable {
    /// The row of a service's mount at this path in the container.
    pub fn get(&self, key: &str, target: &str) -> Option<&Mount> {
        let mut rows = self.0.get(key)?.iter();
        rows.find(|row| Path::new(&row.target) == Path::new(target))
    }

    /// The rows of all services.
    pub fn rows(&self) -> impl Iterator<Item = &Mount> {
        self.0.values().flatten()
    }

    /// Replaces the rows of a service.
    pub(crate) fn set(&mut self, key: &str, mut mounts: Vec<Mount>) {
        mounts.retain(|mount| !mount.is_read_only_files() && !mount.source.is_empty());
        for mount in mounts.iter_mut().filter(|mount| mount.only_keeps_volume()) {
            if let Some(earlier) = self.rows().find(|row| row.source == mount.source) {
                let labels = &earlier.volume_options.labels;
                mount.volume_options.labels.clone_from(labels);
            }
        }
        if mounts.is_empty() {
            self.0.remove(key);
        } else {
            self.0.insert(key.to_owned(), mounts);
        }
    }

    /// Makes the version of the files in a leaving service's directories that of all their rows.
    pub(crate) fn spread_versions(&mut self, key: &str) {
        let mut directories = self.0.get(key).cloned().unwrap_or_default();
        directories.retain(|mount| mount.files_mode().is_some());
        for latest in directories {
            let rows = self.0.values_mut().flatten();
            for row in rows.filter(|row| row.source == latest.source) {
                let labels = &latest.volume_options.labels;
                row.volume_options.labels.clone_from(labels);
            }
        }
    }

    /// Keeps only some rows. `keeps` also gets the key of their service.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&str, &Mount) -> bool) {
        self.0.retain(|key, rows| {
            rows.retain(|row| keeps(key, row));
            !rows.is_empty()
        });
    }
}

/// A part of a name that sets new anonymous volumes apart from all `earlier` ones of their service.
/// The hash may differ between builds, because the name is stored and never derived again.
pub(crate) fn generation_after(project_id: Option<&str>, earlier: &Names) -> String {
    let mut hasher = DefaultHasher::new();
    (project_id, earlier).hash(&mut hasher);
    format!("{:011x}", hasher.finish() >> 20)
}
