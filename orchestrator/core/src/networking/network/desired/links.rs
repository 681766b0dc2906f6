//! Gives the tasks that have links their own copy of their project's names.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::network::LINKS;

use super::View;
use crate::networking::network::{Names, Vni};
use crate::objects::TaskSpec;

/// Follows the project's name in the key of a copy. No project has it in its name.
pub(super) const SEPARATOR: char = ' ';

/// The key of the names that a project's task with this spec sees. Without links, that is the
/// project's name.
pub fn names_key(project: &str, spec: &TaskSpec) -> String {
    let mut key = project.to_owned();
    for config in &spec.networks {
        if let Some(links) = config.driver_options.get(LINKS) {
            key += &format!("{SEPARATOR}{}={links}", config.target);
        }
    }
    key
}

/// The project's `names` with the aliases of a task's links. As in Docker, an alias whose service
/// cannot be reached leads nowhere, and not to another service with that name.
pub(super) fn with_links(view: &View<'_>, names: &Names, spec: &TaskSpec) -> Names {
    let mut networks = BTreeSet::new();
    let mut aliases: BTreeMap<String, BTreeMap<Vni, BTreeSet<_>>> = BTreeMap::new();
    for config in &spec.networks {
        let Some(vni) = view.vni(&config.target) else {
            continue;
        };
        networks.insert(vni);
        for link in config.links().flatten() {
            for prefix in ["", "tasks."] {
                let name = |name: &str| format!("{prefix}{name}").to_lowercase();
                let found = aliases.entry(name(link.alias)).or_default();
                if let Some(addresses) = names.get(&(vni, name(link.service))) {
                    found.entry(vni).or_default().extend(addresses);
                }
            }
        }
    }
    let mut linked = names.clone();
    for (alias, found) in aliases {
        for vni in &networks {
            let key = (*vni, alias.clone());
            match found.get(vni) {
                Some(addresses) => linked.insert(key, addresses.clone()),
                None if found.is_empty() => linked.insert(key, BTreeSet::new()),
                None => linked.remove(&key),
            };
        }
    }
    linked
}
