//! The networks, secrets and configs in a request, and how its specs refer to them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::ids::{FileId, NetworkId};
use crate::objects::{FileKind, FileMount, FileSpec, NetworkSpec, ServiceSpec};
use crate::store::State;

/// What the services of a deployment need beside their specs.
///
/// A spec names a new network by its [reference](Self::reference). It names a secret or config by
/// [`FileMount::source`], with the ID [`FileId::LOWEST`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// By name.
    pub networks: BTreeMap<String, PlannedNetwork>,
    /// The secrets to store, by name.
    pub secrets: BTreeMap<String, FileSpec>,
    /// The configs to store, by name.
    pub configs: BTreeMap<String, FileSpec>,
}

/// A network in a project's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlannedNetwork {
    /// It is created if it is missing.
    Declared(NetworkSpec),
    /// It must exist.
    External {
        /// Whether it must be encrypted.
        needs_encryption: bool,
    },
}

impl Resources {
    /// The ID by which a spec names one of the networks, which need not exist yet.
    pub fn reference(&self, state: &State, name: &str) -> Option<NetworkId> {
        let index = self.networks.keys().position(|known| known == name)?;
        Some(match state.network_by_name(name) {
            Some(network) => network.id.clone(),
            None => placeholder(index),
        })
    }

    /// Fills in the IDs of those networks, secrets and configs that `state` has as requested.
    /// Returns whether the spec has all its IDs.
    pub fn link(&self, state: &State, spec: &mut ServiceSpec) -> bool {
        let mut is_complete = true;
        for config in spec.task.networks.iter_mut().chain(&mut spec.networks) {
            if state.network(&config.target).is_some() {
                continue;
            }
            let mut names = self.networks.keys().enumerate();
            if let Some((_, name)) = names.find(|(index, _)| placeholder(*index) == config.target) {
                match state.network_by_name(name) {
                    Some(network) => config.target = network.id.clone(),
                    None => is_complete = false,
                }
            }
        }
        for mount in &mut spec.task.container.files {
            self.link_file(state, mount);
            is_complete &= mount.file != FileId::LOWEST;
        }
        is_complete
    }

    fn link_file(&self, state: &State, mount: &mut FileMount) {
        let wanted = self.files(mount.kind).get(&mount.source);
        if wanted.is_none() && mount.file != FileId::LOWEST {
            return;
        }
        mount.file = match state.file_by_name(mount.kind, &mount.source) {
            Some(file) if wanted.is_none_or(|wanted| has_same_content(&file.spec, wanted)) => {
                file.id.clone()
            }
            Some(_) | None => FileId::LOWEST,
        };
    }

    pub(super) fn files(&self, kind: FileKind) -> &BTreeMap<String, FileSpec> {
        match kind {
            FileKind::Secret => &self.secrets,
            FileKind::Config => &self.configs,
        }
    }

    /// The number of its objects.
    pub fn count(&self) -> usize {
        self.networks.len() + self.secrets.len() + self.configs.len()
    }
}

fn placeholder(index: usize) -> NetworkId {
    NetworkId::from_random(u128::MAX - index as u128)
}

pub(super) fn has_same_content(first: &FileSpec, second: &FileSpec) -> bool {
    first.data == second.data && first.is_template == second.is_template
}
