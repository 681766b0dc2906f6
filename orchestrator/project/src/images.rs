//! What `compose pull` and `build` have found for the next `up`, which may run on another machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The successors of a project's deployed images. Both maps have the references of those as keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NextImages {
    /// The image that was pulled while one was deployed.
    pub pulled: BTreeMap<String, PulledImage>,
    /// The ID of an older image that was built meanwhile, and so may replace it.
    pub reverts: BTreeMap<String, String>,
}

/// An image in a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PulledImage {
    /// `NAME:TAG@DIGEST`.
    pub reference: String,
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
}

impl NextImages {
    /// Adds what a command has found, and keeps only the successors of `deployed` images.
    pub fn merge(&mut self, found: Self, is_deployed: impl Fn(&str) -> bool) {
        self.pulled.extend(found.pulled);
        self.reverts.extend(found.reverts);
        self.pulled.retain(|reference, _| is_deployed(reference));
        self.reverts.retain(|reference, _| is_deployed(reference));
    }
}
