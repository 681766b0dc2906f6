//! Applies `x-orch.moved` to paths that were inside other mounted directories.

use std::path::{Component, Path, PathBuf};

use super::directory::{Directory, below, shown};
use super::nested::Outer;
use super::{Project, Surroundings, normalized};
use crate::advice;

impl Project {
    /// Shortens `{c: b, b: a}` to `{c: a}`, unless `b` is mounted or its own volume is in use: then
    /// two directories were renamed, and not one twice.
    pub(super) fn follow_renames(&mut self, found: &Surroundings<'_>) {
        let removed = found
            .removed
            .iter()
            .filter(|(name, _)| !found.deployed.contains_key(*name));
        let used = Vec::from_iter(found.mounts().chain(removed.flat_map(|(_, mounts)| mounts)));
        for step in Vec::from_iter(self.unmounted_moves.keys().cloned()) {
            let (origin, volume) = (self.unmounted_moves[&step].clone(), self.volume_of(&step));
            let is_step = origin != step && self.moves().any(|(_, former)| *former == step);
            if !is_step || used.iter().any(|mount| mount.source == volume) {
                continue;
            }
            self.unmounted_moves.remove(&step);
            let mounted = self
                .directories
                .values_mut()
                .filter_map(|known| known.former.as_mut());
            let formers = mounted.chain(self.unmounted_moves.values_mut());
            for former in formers.filter(|former| **former == step) {
                former.clone_from(&origin);
            }
        }
    }

    /// Mounts a subpath of an outer volume for each directory whose former path lives there.
    pub(super) fn follow_moved_subpaths(&mut self, found: &Surroundings<'_>) {
        let keys = self.directories.keys();
        let moved = keys.filter_map(|key| Some((key.clone(), self.former_holder(key, found)?)));
        for (key, mut outer) in Vec::from_iter(moved) {
            let recalled = Directory {
                former: self.unmounted_moves.get(&outer.key).cloned(),
                ..Directory::at(self.locate(&outer.key, &key))
            };
            self.add_recalled(&outer.key, recalled, found);
            let mut keys = self.directories.keys();
            let Some(holder) = keys.find(|other| self.volume_of(other) == outer.volume) else {
                self.refusals.push(format!(
                    "x-orch.moved: the data of {} is in the former volume of {}, which now has \
                     another one. Fetch it with \"{}\" instead",
                    shown(&key),
                    shown(&outer.key),
                    advice::compose("cp")
                ));
                continue;
            };
            outer.key = holder.clone();
            let place = normalized(&outer.key.join(&outer.subpath));
            let is_seen = |other: &Outer| !self.directories[&other.key].is_recalled;
            if place != key && (is_seen(&outer) || self.around(&key).iter().any(is_seen)) {
                self.warnings.push(format!(
                    "{} keeps its data at {}: mounts of outer directories show it only there",
                    shown(&key),
                    shown(&place)
                ));
            }
            self.redirect(&key, &outer);
            self.moved_subpaths.insert((outer.key, outer.subpath));
        }
    }

    /// The outer volume with the data of a directory that was moved, alone or with its parent.
    fn former_holder(&self, key: &Path, found: &Surroundings<'_>) -> Option<Outer> {
        let (directory, own) = (&self.directories[key], self.volume_of(key));
        if found.exists(&own) || found.has_versions(&own) {
            return None;
        }
        let Some(former) = &directory.former else {
            let parent = self
                .around(key)
                .into_iter()
                .next()
                .filter(|_| directory.is_writable)?;
            let mut outer = self.former_holder(&parent.key, found)?;
            outer.subpath.push(parent.subpath);
            return Some(outer);
        };
        let ancestors = former.ancestors().filter(|_| former != key);
        ancestors.map(normalized).find_map(|ancestor| {
            let subpath = below(former, &ancestor)?.to_owned();
            let volume = self.volume_of(self.unmounted_moves.get(&ancestor).unwrap_or(&ancestor));
            let is_covered = found
                .overlaid(&volume)
                .iter()
                .any(|path| subpath.starts_with(path));
            (found.may_have_data(&volume) && !is_covered).then_some(Outer {
                key: ancestor,
                volume,
                subpath,
            })
        })
    }

    /// The absolute path of a relative one, as far as that of the directory `known` tells.
    fn locate(&self, relative: &Path, known: &Path) -> PathBuf {
        let (mut base, mut rest) = (self.directories[known].path.as_path(), relative);
        for part in known.components() {
            match part {
                Component::ParentDir => rest = rest.strip_prefix("..").unwrap_or(rest),
                Component::Normal(_) => base = base.parent().unwrap_or(base),
                Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
            }
        }
        normalized(&base.join(rest))
    }

    /// The new and the former path of each entry of `x-orch.moved`.
    fn moves(&self) -> impl Iterator<Item = (&PathBuf, &PathBuf)> {
        let mounted = self
            .directories
            .iter()
            .filter_map(|(key, known)| Some((key, known.former.as_ref()?)));
        mounted.chain(&self.unmounted_moves)
    }

    /// The paths in a directory that other volumes cover now. Its volume's label cannot change,
    /// and has them as they were at its creation.
    pub(super) fn covered(&self, key: &Path, found: &Surroundings<'_>) -> Vec<PathBuf> {
        let base = self.directories[key].former.as_deref().unwrap_or(key);
        let current = |subpath: PathBuf| {
            let [own, origin] = [key, base].map(|outer| normalized(&outer.join(&subpath)));
            let is_refilled = self.moves().any(|(path, _)| *path == own);
            match self.moves().find(|(_, former)| **former == origin) {
                Some((path, _)) if !is_refilled => below(path, key).map(Path::to_owned),
                Some(_) | None => Some(subpath),
            }
        };
        let labeled = found.overlaid(&self.volume_of(key));
        labeled.into_iter().filter_map(current).collect()
    }

    /// A refusal for each writable directory whose volume `moved` has given to another one.
    pub(super) fn reused_paths(&self) -> Vec<String> {
        let is_reused = |(path, former): &(&PathBuf, &PathBuf)| {
            let known = self.directories.get(*former);
            self.directories.contains_key(*path)
                && known.is_some_and(|known| {
                    known.is_writable && known.former.is_none() && !known.is_recalled
                })
        };
        let refusal = |(path, former): (&PathBuf, &PathBuf)| {
            let (path, former) = (shown(path), shown(former));
            format!(
                "x-orch.moved gives {path} the data of {former}, which is still mounted. Mount \
                 {path} in its place, or map {former} to a path that the project has never used"
            )
        };
        self.moves().filter(is_reused).map(refusal).collect()
    }
}
