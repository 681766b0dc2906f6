//! Mounts of containers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Labels;
use super::options::files::VolumeFiles;

/// A mount of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Path in the container.
    pub target: String,
    /// What is mounted.
    pub source: MountSource,
    /// Whether it cannot be written.
    pub read_only: bool,
}

/// Whether later mounts below a folder also appear on the other side, host or container (mount(8),
/// "shared subtrees"). With an `R`, this includes those below other mounts in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Propagation {
    /// To neither side.
    Private,
    /// To neither side.
    RPrivate,
    /// To both sides.
    Shared,
    /// To both sides.
    RShared,
    /// From the host to the container.
    Slave,
    /// From the host to the container.
    RSlave,
}

impl Propagation {
    /// All of them, in Docker's order.
    pub const ALL: [Self; 6] = [
        Self::Private,
        Self::RPrivate,
        Self::Shared,
        Self::RShared,
        Self::Slave,
        Self::RSlave,
    ];

    /// Docker's name for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::RPrivate => "rprivate",
            Self::Shared => "shared",
            Self::RShared => "rshared",
            Self::Slave => "slave",
            Self::RSlave => "rslave",
        }
    }
}

/// How mounts below a read-only folder are treated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Submounts {
    /// They are read-only too where the host's kernel can do that.
    #[default]
    ReadOnlyIfPossible,
    /// They are read-only too, or the container does not start.
    ReadOnly,
    /// They stay writable.
    Writable,
}

/// What is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A folder or file of the host.
    Bind {
        /// Its path.
        path: String,
        /// Which later mounts it shares with the host.
        propagation: Option<Propagation>,
        /// Whether the host's mounts below it are left out.
        #[serde(default)]
        non_recursive: bool,
        /// Whether a missing folder is created.
        #[serde(default)]
        create: bool,
        /// How mounts below it are treated if it is read-only.
        #[serde(default)]
        submounts: Submounts,
    },
    /// A volume of the host's engine; an anonymous one without a name.
    Volume {
        /// Its name.
        name: Option<String>,
        /// Labels it is created with.
        labels: Labels,
        /// Driver it is created with.
        driver: Option<String>,
        /// That driver's options.
        options: BTreeMap<String, String>,
        /// Whether the image's content is not copied into a new volume.
        no_copy: bool,
        /// The part of it that is mounted; `None` is all.
        #[serde(default)]
        subpath: Option<String>,
    },
    /// A file system in memory.
    Tmpfs {
        /// Bytes; `None` is unlimited.
        size_bytes: Option<u64>,
        /// File mode.
        mode: Option<u32>,
        /// Further options in the form of mount(8).
        #[serde(default)]
        options: Vec<String>,
    },
}

impl MountSource {
    /// A folder or file of the host, with the engine's default options.
    pub fn bind(path: String) -> Self {
        Self::Bind {
            path,
            propagation: None,
            non_recursive: false,
            create: false,
            submounts: Submounts::default(),
        }
    }
}

impl Mount {
    /// The files that fill this volume, if any.
    pub fn files(&self) -> Option<VolumeFiles> {
        match &self.source {
            MountSource::Volume { labels, .. } => VolumeFiles::from_labels(labels).ok()?,
            MountSource::Bind { .. } | MountSource::Tmpfs { .. } => None,
        }
    }
}
