//! The parts of the Engine API's objects that orchctl reads. Specs and the responses of `/orch/`
//! are in `orch-api-types`. Words that the daemon chooses (states, modes) stay text, so that a
//! newer daemon's word is shown, not refused.

#![expect(
    missing_docs,
    reason = "the fields are the Engine API's own, named as it names them"
)]

mod container;
mod file;
mod network;
mod node;
mod schedule;
mod service;
mod system;
mod task;

pub use container::{Container, Ended, ExecState, PathStat, Processes, Usage};
pub use file::{FileSpec, StoredFile};
pub use network::{ENCRYPTED_OPTION, Network, asks_for_encryption};
pub use node::{Node, NodeDescription, NodeStatus, Platform, Resources, TlsInfo};
pub use schedule::Schedule;
pub use service::{Service, ServiceStatus, UpdateStatus};
pub use system::{Cluster, Info, JoinTokens, Peer, Swarm, SwarmInfo, Version};
pub use task::{Task, TaskStatus};

use serde::Deserialize;

/// The answer to a request that creates an object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Created {
    /// The new object's id.
    #[serde(rename = "ID", alias = "Id")]
    pub id: String,
    /// Problems that did not prevent it.
    #[serde(alias = "Warning", deserialize_with = "one_or_many")]
    pub warnings: Vec<String>,
}

/// `Warnings` is a list, `Warning` (networks) a text with one warning on each line.
fn one_or_many<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Shape {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Shape::deserialize(deserializer)? {
        Shape::One(text) => text.lines().map(str::to_owned).collect(),
        Shape::Many(list) => list,
    })
}
