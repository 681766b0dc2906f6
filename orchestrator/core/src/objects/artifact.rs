//! Images and project files that the cluster stores itself. The Raft log has only their digests;
//! the content is on the disks of two nodes.

use std::collections::{BTreeMap, BTreeSet};

pub use orch_units::{Blob, Digest};
use serde::{Deserialize, Serialize};

use super::Meta;
use super::task::ContainerSpec;
use crate::base::ids::NodeId;

/// A pushed image, or an archive of files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// The digest of its first blob.
    pub id: Digest,
    /// Versions and times.
    pub meta: Meta,
    /// An image's configuration and layers, or the archive.
    pub blobs: Vec<Blob>,
    /// The platform of an image; `None` for files.
    pub platform: Option<Platform>,
    /// The paths of an image's `VOLUME` instructions.
    pub volumes: Vec<String>,
    /// The names that currently mean this image, as `REPOSITORY:TAG`.
    pub names: BTreeSet<String>,
    /// The nodes that are assigned to keep its blobs.
    pub holders: BTreeMap<NodeId, CopyState>,
    /// The nodes that have loaded it into their engines.
    pub loaded: BTreeSet<NodeId>,
    /// The holders that have not reported since the cluster went back to an earlier state.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed: BTreeSet<NodeId>,
}

/// What an image was built for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// Such as `linux`.
    pub os: String,
    /// Such as `amd64`.
    pub architecture: String,
}

/// The state of a holder's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// The node does not have all blobs yet.
    Pending,
    /// It has them.
    Stored,
    /// It cannot store them, for this reason.
    Failed(String),
}

/// What a node reports about its artifacts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The copies that it is assigned.
    pub copies: BTreeMap<Digest, CopyState>,
    /// The images that orchd has loaded into its engine.
    pub loaded: BTreeSet<Digest>,
    /// Whether it wants to know which of these it may remove.
    pub is_low_on_space: bool,
    /// The artifacts that it was assigned earlier, and of which something is left.
    #[serde(default)]
    pub former: BTreeSet<Digest>,
    /// Those of them of which it still has a complete copy.
    #[serde(default)]
    pub offered: BTreeSet<Digest>,
}

/// What the leader knows about a node's [former](Inventory::former) artifacts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The version of its state.
    pub version: u64,
    /// Those that the cluster has.
    pub known: BTreeMap<Digest, Redundancy>,
}

/// Whether an artifact can do without one node's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Redundancy {
    /// Enough other nodes have confirmed their copies.
    Enough,
    /// They have not.
    TooFew,
}

/// What a node knows about an artifact that it holds, or that one of its tasks needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedArtifact {
    /// See [`Artifact::blobs`].
    pub blobs: Vec<Blob>,
    /// See [`Artifact::names`].
    pub names: BTreeSet<String>,
    /// Whether the node has to keep a copy.
    pub is_held: bool,
}

impl Artifact {
    /// The holders that have a complete copy.
    pub fn stored_on(&self) -> impl Iterator<Item = &NodeId> {
        let stored = self
            .holders
            .iter()
            .filter(|(_, copy)| **copy == CopyState::Stored);
        stored.map(|(node, _)| node)
    }
}

impl ContainerSpec {
    /// The digest by which its image is pinned.
    pub fn pinned_digest(&self) -> Option<Digest> {
        self.image_ref().digest?.parse().ok()
    }

    /// The archives of the files in its mounts.
    pub fn archives(&self) -> impl Iterator<Item = Digest> {
        let files = self.mounts.iter().filter_map(|mount| mount.files());
        files.map(|files| files.archive)
    }
}
