//! A directory of the project, its versions, and the labels that describe them. The module
//! [`decision`](super::decision) says how it is mounted.

use std::path::{Component, Path, PathBuf};

use orch_api_types::Labels;
use orch_common::labels::files::FILES;
use orch_common::labels::files::FILES_MODE as MODE;
use orch_common::labels::files::FILES_SYNC as SYNC;
use orch_content::Digest;
use orch_content::manifest::{Manifest, Role, path_of};
use orch_content::pack::SINGLE_FILE;
use orch_project::labels::CONTENT;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Label of a volume: [`Version::plain`], if that differs from the archive.
const PLAIN: &str = "orchctl.compose.plain";
/// Label of a volume: [`Version::inventory`] as JSON.
const INVENTORY: &str = "orchctl.compose.inventory";

/// A directory or file that services mount by a relative path.
#[derive(Debug, Clone)]
pub struct Directory {
    /// Its absolute path on this machine.
    pub path: PathBuf,
    /// Whether some service mounts it without `ro`.
    pub is_writable: bool,
    /// Whether Compose would refuse to create it.
    pub must_exist: bool,
    /// What `x-orch` says that it is.
    pub stated: Option<Kind>,
    /// The absolute paths inside it that `x-orch.data` lists.
    pub data: Vec<PathBuf>,
    /// The path whose volume it has, if `x-orch` says that it was moved.
    pub former: Option<PathBuf>,
    /// Directories inside it that are mounted by themselves, or that other mounts hide.
    pub excluded: Vec<PathBuf>,
    /// The relative paths in it at which its services get the volumes of other directories.
    pub overlaid: Vec<PathBuf>,
    /// Whether only its volume tells of it: no enabled service names it.
    pub is_recalled: bool,
    /// The end of its volume's name, if that is for one `run` alone.
    pub private_suffix: Option<String>,
    /// Whether only `run` mounts it, and its volume has the writes of earlier ones.
    pub has_earlier_runs: bool,
}

/// The lists of `x-orch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Local changes always reach the tasks.
    Files,
    /// They never do.
    Data,
}

/// The values of the label `orch.files.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Each version has its own volume.
    ReadOnly,
    /// The volume follows the local files.
    Files,
    /// It does, except where a task has changed a file.
    Auto,
    /// It does not.
    Data,
}

const MODES: [(Mode, &str); 4] = [
    (Mode::ReadOnly, "read-only"),
    (Mode::Files, "files"),
    (Mode::Auto, "auto"),
    (Mode::Data, "data"),
];

/// One version of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The digest of its archive.
    pub archive: Digest,
    /// The same, except in a version of 0.6.0 or earlier. There it leaves out times and hard links.
    pub plain: Digest,
    /// The fingerprint of its files, which is the same in every checkout. Version 0.4.0 has none.
    pub content: Option<Digest>,
    /// Whether it is a single file.
    pub is_file: bool,
    /// What it contains. A missing path and version 0.4.0 have none.
    pub inventory: Option<Inventory>,
}

/// What is known about a version after the cluster has removed its archive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// Identifies the checkout that it was read from.
    pub checkout: u64,
    /// The number of files, without placeholders.
    pub files: usize,
    /// Those that Git does not track, in a version without a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untracked: Option<Names>,
    /// The number of those that are shipped, in a version with a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shipped: Option<usize>,
    /// [`Version::is_file`], for a volume that no service mounts.
    pub is_file: bool,
}

/// A set of file names as hashes, small enough for a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Names {
    /// Each of them, followed by zeros.
    Few([u32; 16]),
    /// Their sum, which tells only whether another set is the same.
    Many(u64),
}

impl Version {
    pub(super) fn labeled(labels: &Labels) -> Option<Self> {
        let inventory: Option<Inventory> = labels
            .get(INVENTORY)
            .and_then(|text| serde_json::from_str(text).ok());
        Some(Self {
            archive: labels.get(FILES)?.parse().ok()?,
            plain: labels.get(PLAIN).or(labels.get(FILES))?.parse().ok()?,
            content: labels.get(CONTENT).and_then(|digest| digest.parse().ok()),
            is_file: inventory.is_some_and(|inventory| inventory.is_file),
            inventory,
        })
    }

    /// If its archive has no manifest, gives a role to each of the `listed` files that the `local`
    /// ones lack. A volume that `has_data` keeps all but those that Git has tracked.
    pub fn assign_roles(self, listed: &mut Manifest, local: &Manifest, has_data: bool) {
        let is_tracked = |key: &str| match self.inventory.and_then(|it| it.untracked) {
            Some(Names::Few(hashes)) => {
                let digest = Sha256::digest(path_of(key).as_os_str().as_encoded_bytes());
                let hash = u32::from_be_bytes(std::array::from_fn(|index| digest[index]));
                !hashes.contains(&hash.max(1))
            }
            Some(Names::Many(_)) | None => false,
        };
        let checkout = self.inventory.map(|inventory| inventory.checkout);
        let checkout = checkout.or(local.checkout.map(|own| own.id)).unwrap_or(0);
        for (key, entry) in &mut listed.entries {
            if entry.role != Role::Unknown || local.entries.contains_key(key) {
                continue;
            }
            entry.role = if !entry.is_directory() && is_tracked(key) {
                Role::Tracked
            } else if has_data {
                Role::Seed(checkout)
            } else {
                Role::Untracked(checkout)
            };
        }
    }
}

/// What the mounts of a directory say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shipment {
    /// The files.
    pub version: Version,
    /// When they replace what a volume has.
    pub mode: Mode,
    /// The time of the last `--sync`, in seconds since 1970.
    pub sync: u64,
    /// Whether it counts as data now.
    pub is_data: bool,
}

/// The rest of the relative path `inner` below `outer`, which may be `.`.
pub(super) fn below<'a>(inner: &'a Path, outer: &Path) -> Option<&'a Path> {
    let rest = inner
        .strip_prefix(outer.strip_prefix(".").unwrap_or(outer))
        .ok()?;
    matches!(rest.components().next(), Some(Component::Normal(_))).then_some(rest)
}

/// A directory as users write it.
pub fn shown(key: &Path) -> String {
    match key.starts_with(".") || key.starts_with("..") {
        true => key.display().to_string(),
        false => format!("./{}", key.display()),
    }
}

impl Directory {
    /// A read-only directory about which nothing is stated.
    pub fn at(path: PathBuf) -> Self {
        Self {
            path,
            is_writable: false,
            must_exist: false,
            stated: None,
            data: Vec::new(),
            former: None,
            excluded: Vec::new(),
            overlaid: Vec::new(),
            is_recalled: false,
            private_suffix: None,
            has_earlier_runs: false,
        }
    }

    /// Whether its volume may get data that only it has.
    pub fn may_be_data(&self) -> bool {
        self.stated
            .map_or(self.is_writable, |kind| kind == Kind::Data)
    }
}

impl Shipment {
    /// Whether its version says nothing about the files in its volume.
    pub fn only_keeps_volume(&self) -> bool {
        self.mode == Mode::Data && self.version.content.is_none()
    }

    /// The labels of its volume.
    pub fn labels(&self) -> Labels {
        let mode = MODES
            .iter()
            .find(|(mode, _)| *mode == self.mode)
            .map_or("", |(_, name)| name);
        let mut labels = Labels::from([
            (FILES.to_owned(), self.version.archive.to_string()),
            (MODE.to_owned(), mode.to_owned()),
        ]);
        labels.extend((self.sync > 0).then(|| (SYNC.to_owned(), self.sync.to_string())));
        labels.extend(
            self.version
                .content
                .map(|digest| (CONTENT.to_owned(), digest.to_string())),
        );
        if let Some(inventory) = self.version.inventory {
            labels.insert(
                INVENTORY.to_owned(),
                serde_json::json!(inventory).to_string(),
            );
        }
        if self.version.plain != self.version.archive {
            labels.insert(PLAIN.to_owned(), self.version.plain.to_string());
        }
        labels
    }

    /// What a deployed mount says.
    pub fn of(mount: &orch_api_types::Mount) -> Option<Self> {
        let labels = &mount.volume_options.labels;
        let mode = labels.get(MODE)?;
        Some(Self {
            version: Version {
                is_file: mount.volume_options.subpath == SINGLE_FILE,
                ..Version::labeled(labels)?
            },
            mode: MODES.iter().find(|(_, name)| name == mode)?.0,
            sync: labels
                .get(SYNC)
                .and_then(|sync| sync.parse().ok())
                .unwrap_or(0),
            is_data: false,
        })
    }
}
