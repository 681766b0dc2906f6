//! Paths of the project that lead to the same directory through symbolic links.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_api_types::orch::NodeVolume;

use super::Project;
use super::directory::shown;
use super::mounts::Source;
use crate::advice;

impl Project {
    /// Gives such paths one volume: the one that has data, or else that of the real path. `resolve`
    /// follows the links in an absolute path.
    pub fn unify_links(
        &mut self,
        resolve: &dyn Fn(&Path) -> Option<PathBuf>,
        volumes: &[NodeVolume],
    ) {
        let mut aliases: BTreeMap<PathBuf, Vec<_>> = BTreeMap::new();
        for (key, directory) in &self.directories {
            let Some(real) = resolve(&directory.path) else {
                continue;
            };
            let volume = self.volume_of(key);
            let has_data = volumes
                .iter()
                .any(|copy| copy.name == volume && !copy.unchanged);
            let rank = (has_data, real == directory.path, key.clone());
            aliases.entry(real).or_default().push(rank);
        }
        for mut others in aliases.into_values() {
            others.sort();
            let Some((.., kept)) = others.pop() else {
                continue;
            };
            for (has_data, _, alias) in others {
                match has_data {
                    true => self.warnings.push(format!(
                        "{} and {} are one directory here, but each has its own data on the \
                         cluster: merge it with \"{}\", and mount only one path",
                        shown(&alias),
                        shown(&kept),
                        advice::compose("cp")
                    )),
                    false => self.merge(&alias, &kept),
                }
            }
        }
    }

    fn merge(&mut self, alias: &Path, kept: &Path) {
        let removed = self.directories.remove(alias);
        if let Some((removed, directory)) = removed.zip(self.directories.get_mut(kept)) {
            directory.is_writable |= removed.is_writable;
            directory.stated = directory.stated.or(removed.stated);
            // What is hidden in one mount may show in the other.
            directory.excluded.clear();
        }
        let services = self.services.values_mut();
        for mount in services.flat_map(|service| &mut service.mounts) {
            if matches!(&mount.source, Source::Directory(key) if key == alias) {
                mount.source = Source::Directory(kept.to_owned());
            }
        }
    }
}
