//! The snapshots of one repository, by volume.

use std::collections::{BTreeMap, BTreeSet};

use super::tags::{Listed, VolumeSnapshot};

/// What a node could read of a repository.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    by_volume: BTreeMap<String, Vec<VolumeSnapshot>>,
    /// The IDs of the receipts, by backup.
    receipts: BTreeMap<String, String>,
    unreadable: Vec<String>,
}

impl Catalog {
    /// `unreadable` has the IDs of the snapshots that exist, but are not `listed`.
    pub fn new(listed: &[Listed], unreadable: Vec<String>) -> Self {
        let mut by_volume = BTreeMap::<_, Vec<_>>::new();
        for snapshot in VolumeSnapshot::all(listed) {
            by_volume
                .entry(snapshot.volume.clone())
                .or_default()
                .push(snapshot);
        }
        let receipts = listed
            .iter()
            .filter_map(|receipt| Some((receipt.confirms()?.to_owned(), receipt.id.clone())));
        Self {
            by_volume,
            receipts: receipts.collect(),
            unreadable,
        }
    }

    /// The names of the volumes that have a snapshot.
    pub fn volumes(&self) -> impl Iterator<Item = &String> {
        self.by_volume.keys()
    }

    /// The snapshots of all volumes.
    pub fn snapshots(&self) -> impl Iterator<Item = &VolumeSnapshot> {
        self.by_volume.values().flatten()
    }

    /// The snapshots of a volume, by their times.
    pub fn of(&self, volume: &str) -> &[VolumeSnapshot] {
        self.by_volume.get(volume).map_or(&[], Vec::as_slice)
    }

    /// The snapshot of a volume that was made at the same instant as `other`.
    pub fn beside(&self, other: &VolumeSnapshot, volume: &str) -> Option<&VolumeSnapshot> {
        let all = self.of(volume);
        let later = all[all.partition_point(|own| own.time < other.time)..].iter();
        let mut snapshots = later.take_while(|own| own.time == other.time);
        snapshots.find(|own| own.backup.is_some() && own.backup == other.backup)
    }

    /// Names the snapshots that could not be read, if there are any.
    pub fn gap(&self) -> Option<String> {
        let first = self.unreadable.first()?;
        let others = match self.unreadable.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "snapshot {first:.8}{others} cannot be read, and may be the newest: check the \
             repository's server, or move snapshots/{first} out of the repository if it is damaged"
        ))
    }

    /// The IDs of these snapshots, and of the receipts that only they need. The catalog must have
    /// all snapshots of the repository.
    pub fn with_receipts(&self, doomed: &[&VolumeSnapshot]) -> Vec<String> {
        let mut ids = BTreeSet::from_iter(doomed.iter().map(|snapshot| &snapshot.id));
        let mut unneeded = BTreeSet::from_iter(doomed.iter().flat_map(|snapshot| &snapshot.backup));
        for snapshot in self.snapshots() {
            if let Some(backup) = &snapshot.backup
                && !ids.contains(&snapshot.id)
            {
                unneeded.remove(backup);
            }
        }
        ids.extend(
            unneeded
                .into_iter()
                .filter_map(|backup| self.receipts.get(backup)),
        );
        ids.into_iter().cloned().collect()
    }
}
