//! What ties a sidecar's task to the tasks whose namespaces it joins.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::ids::TaskId;
use crate::objects::TaskSpec;
use crate::objects::options::namespaces::Namespaces;

/// The task of an owner. The scheduler chooses it together with the node, and it never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Its ID.
    pub task: TaskId,
    /// The name of its container, which no other task's container ever has.
    pub container: String,
}

impl TaskSpec {
    /// The namespaces of its container.
    pub fn namespaces(&self) -> &Namespaces {
        &self.container.options().namespaces
    }

    /// The names of the services whose namespaces it joins.
    pub fn owners(&self) -> BTreeSet<&String> {
        self.namespaces().owners()
    }
}
