//! Decides how a directory of the project is mounted, and which of its files are shipped.
//!
//! What happens to each file in a volume that exists is the node's decision, in `orch_content`.

use orch_api_types::orch::NodeVolume;
use orch_content::Digest;

use super::directory::{Directory, Kind, Mode, Shipment, Version};

/// The files of a directory whose changes reach the tasks. The others only fill a new volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Every file.
    All,
    /// Those that Git tracks.
    Tracked,
    /// Those that do not belong to a known database.
    AllButDatabases,
    /// No file.
    Nothing,
}

/// What is known about a directory before its files are read.
#[derive(Debug, Clone)]
pub struct Facts<'a> {
    /// The digest of an archive without files.
    pub empty: Digest,
    /// What a deployed service mounts.
    pub running: Option<Shipment>,
    /// What a service mounted before `down`.
    pub recorded: Option<Version>,
    /// Its writable volumes.
    pub copies: Vec<&'a NodeVolume>,
    /// The current time, if the user asks to sync it.
    pub sync: Option<u64>,
    /// Whether it is in a Git repository.
    pub has_repository: bool,
}

impl Facts<'_> {
    /// Whether the cluster has nothing of it.
    pub fn is_new(&self) -> bool {
        self.running.is_none() && self.copies.is_empty()
    }

    /// Whether tasks have written more than empty files, directories, owners and modes.
    pub fn is_written(&self) -> bool {
        let mut copies = self.copies.iter();
        copies.any(|copy| !copy.unchanged && !copy.only_metadata_changed)
    }

    /// The latest version that the cluster is known to have got.
    pub fn earlier(&self) -> Option<Version> {
        let running = self.running.filter(|running| !running.only_keeps_volume());
        let mut copies = self.copies.iter();
        (running.map(|running| running.version))
            .or(self.copies.first().and(self.recorded))
            .or_else(|| copies.find_map(|copy| Version::labeled(&copy.labels)))
    }

    /// Whether the cluster may have files of it that came from a checkout.
    pub fn has_files(&self) -> bool {
        let is_imported = || !self.is_new();
        self.earlier()
            .map_or_else(is_imported, |version| match version.inventory {
                Some(inventory) => inventory.files > 0,
                None => version.archive != self.empty,
            })
    }

    /// Whether its volume neither began empty, nor was imported, nor has only got a database.
    fn has_shipped_files(&self) -> bool {
        let inventory = self.earlier().and_then(|version| version.inventory);
        self.earlier().is_some()
            && self.has_files()
            && inventory.is_none_or(|inventory| inventory.shipped != Some(0))
    }

    /// What a deployed service mounts, unless that is a read-only version with its own volume.
    pub fn mounted(&self) -> Option<Shipment> {
        self.running
            .filter(|running| running.mode != Mode::ReadOnly)
    }

    /// The version without files.
    pub fn empty_version(&self) -> Version {
        Version {
            archive: self.empty,
            plain: self.empty,
            content: None,
            is_file: false,
            inventory: None,
        }
    }
}

impl Directory {
    /// How it is mounted.
    pub fn mode(&self, facts: &Facts<'_>) -> Mode {
        // A service in another profile may have written to a directory that is read-only now.
        let is_unchanged = facts.copies.iter().all(|copy| copy.unchanged);
        match self.stated {
            Some(Kind::Data) => Mode::Data,
            _ if !self.is_writable && is_unchanged => Mode::ReadOnly,
            Some(Kind::Files) => Mode::Files,
            None => Mode::Auto,
        }
    }

    /// Which of its files are shipped.
    pub fn scope(&self, facts: &Facts<'_>) -> Scope {
        match self.mode(facts) {
            Mode::ReadOnly | Mode::Files => Scope::All,
            Mode::Auto if facts.has_repository => Scope::Tracked,
            Mode::Auto if facts.is_new() || facts.has_shipped_files() => Scope::AllButDatabases,
            Mode::Auto | Mode::Data => Scope::Nothing,
        }
    }

    /// What its mounts say if they get this version.
    pub fn ship(&self, facts: &Facts<'_>, version: Version) -> Shipment {
        let (mode, last) = (self.mode(facts), facts.mounted().map_or(0, |it| it.sync));
        let ships_files = (version.inventory).map_or(version.archive != facts.empty, |it| {
            it.shipped.unwrap_or(it.files) > 0
        });
        Shipment {
            version,
            mode,
            sync: match (mode, facts.sync) {
                (Mode::ReadOnly, _) => 0,
                (Mode::Auto | Mode::Data, Some(now)) => now.max(last + 1),
                (Mode::Files, _) | (_, None) => last,
            },
            is_data: match mode {
                Mode::ReadOnly | Mode::Files => false,
                Mode::Auto => facts.is_written() || !ships_files,
                Mode::Data => true,
            },
        }
    }

    /// What its mounts say if it gets no new version. Deployed ones stay as they are, so that no
    /// task is replaced.
    pub fn keep(&self, facts: &Facts<'_>) -> Shipment {
        let version = match facts.running {
            Some(running) if running.only_keeps_volume() => running.version,
            Some(running) => return self.ship(facts, running.version),
            None if facts.copies.is_empty()
                || matches!(self.mode(facts), Mode::ReadOnly | Mode::Files) =>
            {
                return self.ship(facts, facts.empty_version());
            }
            // The cluster may no longer have its archive, and a node without a copy must not start
            // from files that the data has long outgrown.
            None => Version {
                is_file: facts.earlier().is_some_and(|version| version.is_file),
                ..facts.empty_version()
            },
        };
        Shipment {
            version,
            mode: Mode::Data,
            sync: 0,
            is_data: true,
        }
    }
}
