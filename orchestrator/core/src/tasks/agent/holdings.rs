//! Decides what a node deletes of its blobs, loaded images and read-only volumes.
//!
//! An assignment that lacks an artifact proves nothing: the managers may have gone back to a state
//! from before it was pushed, or in which other nodes held it. So a node remembers what it was
//! assigned, in [`Holdings`], until the leader confirms that other nodes have it, or until a state
//! that knew it has lost it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Timestamp;
use crate::cluster::dispatch::Assignment;
use crate::objects::artifact::{Blob, Digest, Inventory, Redundancy, Standing};
use crate::store::continues;

/// How long an artifact stays that the cluster has forgotten, for the restore of a newer backup.
const FORGOTTEN_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

/// Something that orchd has put on a node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// A file among the blobs.
    Blob {
        /// `None` for a temporary file.
        digest: Option<Digest>,
        /// The time since it was written or asked for.
        age: Duration,
    },
    /// An image that was loaded into the engine.
    Image(Digest),
    /// A volume that was created for read-only files.
    Volume {
        /// The archive of these files.
        archive: Digest,
        /// What it has now.
        content: VolumeContent,
    },
}

/// What a volume for read-only files has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeContent {
    /// Nothing but the files that orchd has put there.
    OwnFiles,
    /// Something has written to it, or it cannot be read.
    Other,
    /// It is a tracked volume, or has copies of one.
    Tracked,
}

/// What a node knows when it frees space.
#[derive(Debug)]
pub struct Evidence {
    blobs_in_use: BTreeSet<Digest>,
    archives_in_use: BTreeSet<Digest>,
    forgotten: BTreeSet<Digest>,
    unused_images: BTreeSet<Digest>,
}

impl Evidence {
    /// `unused_images` are those that the leader has just named, because the disk is low on space.
    pub fn new(
        assignment: &Assignment,
        holdings: &Holdings,
        mut unused_images: BTreeSet<Digest>,
    ) -> Self {
        for (id, holding) in &holdings.0 {
            if holding.is_removed && !assignment.artifacts.contains_key(id) {
                unused_images.insert(*id);
            }
        }
        let assigned = assignment
            .artifacts
            .values()
            .map(|artifact| &artifact.blobs);
        let remembered = holdings.0.values().map(|holding| &holding.blobs);
        let containers = assignment.tasks.iter().map(|task| &task.spec.container);
        let forgotten = holdings.0.iter().filter(|(_, holding)| {
            holding.doubted_since.is_some() || !continues(holding.version, assignment.version)
        });
        Self {
            blobs_in_use: (assigned.chain(remembered).flatten())
                .map(|blob| blob.digest)
                .collect(),
            archives_in_use: containers.flat_map(|spec| spec.archives()).collect(),
            forgotten: forgotten.map(|(id, _)| *id).collect(),
            unused_images,
        }
    }

    /// The decision.
    pub fn may_delete(&self, found: Found) -> bool {
        match found {
            Found::Blob { digest, age } => {
                age > Blob::UPLOAD_PERIOD
                    && digest.is_none_or(|id| !self.blobs_in_use.contains(&id))
            }
            Found::Image(id) => self.unused_images.contains(&id) && !self.forgotten.contains(&id),
            Found::Volume { archive, content } => {
                content == VolumeContent::OwnFiles
                    && !self.archives_in_use.contains(&archive)
                    && !self.forgotten.contains(&archive)
            }
        }
    }
}

/// The artifacts that a node is or was assigned. It saves them beside its blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings(BTreeMap<Digest, Holding>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Holding {
    /// The copy that the node keeps as a holder. Empty if only a task has needed the artifact.
    blobs: Vec<Blob>,
    /// A version at which the cluster had it, or at which the doubt began.
    version: u64,
    /// Since when the cluster may have forgotten it.
    doubted_since: Option<Timestamp>,
    /// Whether the cluster has removed it, and only its image in the engine is left.
    #[serde(default)]
    is_removed: bool,
}

impl Holdings {
    /// For a node that cannot read what it has saved: any of its blobs may be a last copy.
    pub fn of_unknown_origin(blobs: Vec<Blob>, now: Timestamp) -> Self {
        let holding = |blob: Blob| Holding {
            blobs: vec![blob],
            version: 0,
            doubted_since: Some(now),
            is_removed: false,
        };
        let holdings = blobs.into_iter().map(|blob| (blob.digest, holding(blob)));
        Self(holdings.collect())
    }

    /// Notes what is assigned now, and whether the cluster has gone back.
    pub fn follow(&mut self, assignment: &Assignment, now: Timestamp) {
        for holding in self.0.values_mut() {
            if !continues(holding.version, assignment.version) {
                holding.version = assignment.version;
                holding.doubted_since = Some(now);
            }
        }
        for (id, artifact) in &assignment.artifacts {
            let holding = self.0.entry(*id).or_insert_with(|| Holding {
                version: assignment.version,
                ..Holding::default()
            });
            (holding.doubted_since, holding.is_removed) = (None, false);
            if artifact.is_held {
                holding.blobs.clone_from(&artifact.blobs);
            }
        }
    }

    /// The artifacts that are no longer assigned, each with the copy that the node has held.
    pub fn former<'a>(
        &'a self,
        assignment: &'a Assignment,
    ) -> impl Iterator<Item = (&'a Digest, &'a [Blob])> {
        let former = self.0.iter().filter(|(id, holding)| {
            let assigned = assignment.artifacts.get(id);
            assigned.is_none_or(|artifact| !artifact.is_held && !holding.blobs.is_empty())
        });
        former.map(|(id, holding)| (id, holding.blobs.as_slice()))
    }

    /// Takes the leader's response to an inventory. Returns the blobs that the node
    /// need not keep any more.
    pub fn settle(
        &mut self,
        inventory: &Inventory,
        standing: &Standing,
        now: Timestamp,
    ) -> Vec<Blob> {
        let mut released = Vec::new();
        self.0.retain(|id, holding| {
            // If the cluster has gone back again, its next assignment shows that.
            if !inventory.former.contains(id) || !continues(holding.version, standing.version) {
                return true;
            }
            let Some(redundancy) = standing.known.get(id) else {
                let is_recent = |since| now.since(since) < FORGOTTEN_PERIOD;
                if holding.doubted_since.is_some_and(is_recent) {
                    return true;
                }
                released.append(&mut holding.blobs);
                (holding.doubted_since, holding.is_removed) = (None, true);
                return inventory.loaded.contains(id);
            };
            (holding.doubted_since, holding.is_removed) = (None, false);
            if *redundancy == Redundancy::Enough {
                released.append(&mut holding.blobs);
            }
            true
        });
        released
    }
}
