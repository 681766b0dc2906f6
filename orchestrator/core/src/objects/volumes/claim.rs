//! Which copy of a local volume a slot used last.
//!
//! An engine creates a missing volume without a word, so a slot that moves to another node gets a
//! second copy of the same name. Only this record tells the two apart.

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, TaskId};
use crate::objects::{Meta, Node};

/// Identifies a [`VolumeClaim`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimKey {
    /// The service's name, not its id: a stack that is removed and deployed again finds its data.
    pub service: String,
    /// The replica's number. Global tasks never change their node, and have no claims.
    pub slot: u64,
    /// The volume's name or a host path, with templates filled in.
    pub volume: String,
}

impl ClaimKey {
    /// Whether it is for a host path. Such a claim has only a current copy.
    pub fn is_host_path(&self) -> bool {
        self.volume.starts_with('/')
    }
}

/// The copies of a local volume that a slot has used. It outlives the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    /// The slot and the volume.
    pub key: ClaimKey,
    /// Versions and times.
    pub meta: Meta,
    /// The last task whose start is recorded here.
    pub task: TaskId,
    /// The copy that the slot's next task gets.
    pub current: VolumeCopy,
    /// Whether the slot had used the current copy before, and left it.
    pub is_reused: bool,
    /// The copies that it has left, in that order.
    pub earlier: Vec<EarlierCopy>,
}

/// A volume on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// The node.
    pub node: NodeId,
    /// Its name, for messages after it was removed.
    pub hostname: String,
}

/// A copy that a slot has left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierCopy {
    /// Where it is.
    pub copy: VolumeCopy,
    /// Whether a user has confirmed that the slot continues without it.
    pub is_accepted: bool,
}

impl VolumeCopy {
    /// The copy on this node.
    pub fn on(node: &Node) -> Self {
        Self {
            node: node.id.clone(),
            hostname: node.name().to_owned(),
        }
    }
}

impl VolumeClaim {
    /// The copies that were left without a user's confirmation.
    pub fn left_behind(&self) -> impl Iterator<Item = &VolumeCopy> {
        let open = self.earlier.iter().filter(|earlier| !earlier.is_accepted);
        open.map(|earlier| &earlier.copy)
    }

    /// Whether the slot has left a copy on this node.
    pub fn has_left(&self, node: &NodeId) -> bool {
        self.earlier
            .iter()
            .any(|earlier| earlier.copy.node == *node)
    }

    /// Whether it has left a copy on a node. A host that has left and joined again is another node,
    /// with the same volumes.
    pub fn has_copy_on(&self, node: &Node) -> bool {
        let mut earlier = self.earlier.iter();
        let has_name = earlier.any(|earlier| earlier.copy.hostname == node.name());
        self.has_left(&node.id) || (has_name && node.has_volume(&self.key.volume))
    }

    /// Makes the copy on `node` the current one.
    pub fn switch_to(&mut self, node: &Node) {
        let copy = std::mem::replace(&mut self.current, VolumeCopy::on(node));
        if copy.node != node.id {
            self.is_reused = self.has_left(&node.id);
            self.earlier.retain(|earlier| earlier.copy.node != node.id);
            self.earlier.push(EarlierCopy {
                copy,
                is_accepted: false,
            });
        }
    }

    /// Confirms the current copy.
    pub fn accept(&mut self) {
        for earlier in &mut self.earlier {
            earlier.is_accepted = true;
        }
    }
}
