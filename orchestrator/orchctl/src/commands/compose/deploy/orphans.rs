//! The services of a project that its files do not define.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::commands::compose::data::files::Deployed;
use crate::commands::compose::tool::Tool;
use crate::output;
use crate::project::Project;

/// The variable that stands for `--remove-orphans`.
pub const REMOVE: &str = "COMPOSE_REMOVE_ORPHANS";
const IGNORE: &str = "COMPOSE_IGNORE_ORPHANS";

/// What a command does with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handling {
    /// It has `--remove-orphans`.
    Remove,
    /// It removes them if [`REMOVE`] says so.
    AsConfigured,
    /// It removes no service.
    Keep,
}

/// The orphans of a project.
#[derive(Debug)]
pub struct Orphans {
    /// The deployed and removed services that the files do not define, in any profile.
    pub undefined: BTreeSet<String>,
    /// Whether the command removes the deployed ones.
    pub are_removed: bool,
    /// Those that it removes, by their names in the cluster.
    pub removed: Vec<String>,
}

impl Orphans {
    /// Names those that stay, unless [`IGNORE`] is set.
    pub fn find(
        tool: &Tool,
        project: &Project,
        deployed: &Deployed,
        handling: Handling,
    ) -> Result<Self> {
        let known = deployed.services.keys().chain(deployed.removed.keys());
        let mut undefined = BTreeSet::from_iter(known.cloned());
        undefined.retain(|name| !project.services.contains_key(name));
        if !undefined.is_empty() {
            let defined = tool.all_services()?;
            undefined.retain(|name| !defined.contains(name));
        }
        let names = undefined
            .iter()
            .filter(|name| deployed.services.contains_key(*name));
        let mut names = Vec::from_iter(names.map(|name| project.cluster_name(name)));
        let mut are_removed = handling == Handling::Remove;
        if !names.is_empty() {
            if handling == Handling::AsConfigured {
                are_removed = tool.is_enabled(&project.name, REMOVE)?;
            }
            let are_ignored = tool.is_enabled(&project.name, IGNORE)?;
            ensure!(
                !(are_ignored && are_removed),
                "cannot combine {IGNORE} with --remove-orphans or {REMOVE}"
            );
            if !are_removed && !are_ignored {
                output::diagnostic(&format!(
                    "Found orphan services ({}) for this project: remove them with \
                     --remove-orphans",
                    names.join(", ")
                ));
            }
        }
        if !are_removed {
            names.clear();
        }
        Ok(Self {
            undefined,
            are_removed,
            removed: names,
        })
    }
}
