//! The directories of `run --volume`, which get the files that its command creates.
//!
//! One that no service mounts has a volume for this command alone. So the command sees the current
//! local files, and all that is new in the volume afterwards is its own work.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_common::host_path::is_on_every_node;
use orch_content::pack::SINGLE_FILE;

use super::Project;
use super::directory::{Kind, Shipment};
use super::mounts::{Mount, Source, normalized};

/// A writable directory of a one-off command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GivenDirectory {
    /// Its path on this machine.
    pub path: PathBuf,
    /// Its path in the container.
    pub target: PathBuf,
    /// The name of the volume that has it.
    pub volume: String,
    /// Its path in that volume.
    pub subpath: PathBuf,
    /// Who else uses that.
    pub sharing: Sharing,
}

/// What the volume of a [`GivenDirectory`] is to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// Nothing: it is made for one command.
    Private,
    /// It has the writes of earlier one-off commands: detached ones, or those of orchctl 0.5.0.
    EarlierRuns,
    /// Services get their files from it.
    Files,
    /// It is data, or a service can write its data there at any time. Nothing is copied from it.
    Data,
}

/// What the cluster knows about the usual volume of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// It has no writes, and no service.
    None,
    /// It has writes, but no service has mounted it.
    OneOffCommands,
    /// A service mounts it, or did so and has written to it.
    Services,
}

impl Project {
    /// The text of `--volume` with a relative source, if that is an absolute path inside `base`.
    /// A path that a service has from its node must stay the node's.
    pub fn relative_volume(&self, text: &str, base: &Path) -> Option<String> {
        let (source, rest) = text.split_once(':')?;
        let source = normalized(Path::new(source));
        let inside = source.strip_prefix(base).ok()?;
        let mut mounts = self.services.values().flat_map(|service| &service.mounts);
        let is_of_node = mounts.any(|mount| match &mount.source {
            Source::Host(path) if !mount.is_given && !is_on_every_node(path, mount.read_only) => {
                source.starts_with(path) || path.starts_with(&source)
            }
            Source::Host(_)
            | Source::Volume(_)
            | Source::Anonymous(_)
            | Source::Directory(_)
            | Source::Memory => false,
        });
        if is_of_node || base.parent().is_none() || is_on_every_node(&source, false) {
            return None;
        }
        Some(format!("./{}:{rest}", inside.display()))
    }

    fn mounts_from<'a>(&'a self, key: &'a Path) -> impl Iterator<Item = &'a Mount> {
        let mounts = self.services.values().flat_map(|service| &service.mounts);
        mounts.filter(move |mount| matches!(&mount.source, Source::Directory(own) if own == key))
    }

    /// Whether `run --volume` mounts a directory, and no enabled service does.
    pub fn is_only_given(&self, key: &Path) -> bool {
        let mut mounts = self.mounts_from(key).peekable();
        mounts.peek().is_some() && mounts.all(|mount| mount.is_given)
    }

    /// Gives each such directory a volume whose name ends with `suffix`, unless its usual volume is
    /// in use. Call this after [`Self::nest`], which may give it other users.
    pub fn make_given_private(&mut self, suffix: &str, usage_of: &dyn Fn(&str) -> Usage) {
        for key in Vec::from_iter(self.directories.keys().cloned()) {
            let usage = usage_of(&self.volume_of(&key));
            if self.is_only_given(&key)
                && let Some(directory) = self.directories.get_mut(&key)
                && directory.is_writable
            {
                match usage {
                    Usage::None => directory.private_suffix = Some(suffix.to_owned()),
                    Usage::OneOffCommands => directory.has_earlier_runs = true,
                    Usage::Services => {}
                }
            }
        }
    }

    /// The writable directories that `run --volume` has added to a service, or else its own.
    pub fn writable_directories(
        &self,
        service: &str,
        shipments: &BTreeMap<PathBuf, Shipment>,
        are_given: bool,
    ) -> Vec<GivenDirectory> {
        let mut given = Vec::new();
        for mount in self.mounts_of(service, &|_| Vec::new()) {
            if let Source::Directory(key) = &mount.source
                && mount.is_given == are_given
                && !mount.read_only
            {
                let mut path = self.directories[key].path.clone();
                path.extend(&mount.subpath);
                let is_file = shipments.get(key).is_some_and(|it| it.version.is_file);
                let whole = PathBuf::from(if is_file { SINGLE_FILE } else { "" });
                given.push(GivenDirectory {
                    path,
                    target: PathBuf::from(&mount.target),
                    volume: self.volume_of(key),
                    subpath: mount.subpath.clone().unwrap_or(whole),
                    sharing: self.sharing(key, shipments.get(key)),
                });
            }
        }
        given
    }

    fn sharing(&self, key: &Path, shipment: Option<&Shipment>) -> Sharing {
        let directory = &self.directories[key];
        let mut of_services = self.mounts_from(key).filter(|mount| !mount.is_given);
        if directory.private_suffix.is_some() {
            Sharing::Private
        } else if directory.has_earlier_runs && directory.stated != Some(Kind::Data) {
            Sharing::EarlierRuns
        } else if shipment.is_none_or(|shipment| shipment.is_data) {
            Sharing::Data
        } else if directory.stated == Some(Kind::Files)
            || (!self.is_only_given(key) && of_services.all(|mount| mount.read_only))
        {
            Sharing::Files
        } else {
            Sharing::Data
        }
    }
}
