//! Compares a local directory with what the cluster has of it. Every command does so here.

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use orch_content::Blob;
use orch_content::manifest::{FileSync, Manifest, is_of_git, parents};
use orch_content::pack::Tree;
use tempfile::NamedTempFile;

use super::remote::Remote;
use super::scan::{Scan, Source, is_placeholder};
use crate::advice;
use crate::project::decision::{Facts, Scope};
use crate::project::directory::{Kind, Mode, Shipment};

/// What a command does with the local files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// It deploys those that have changed.
    Deploy,
    /// It replaces the tasks anyway, so every difference counts.
    Replace,
    /// It only names those that have changed.
    Name,
}

/// A directory, and all that is known about it before its files are read.
pub struct Subject<'a> {
    pub(super) source: Source<'a>,
    pub volume: String,
    pub facts: Facts<'a>,
    /// What the other deployed services mount.
    pub others: Vec<Shipment>,
    /// Whether it may be imported if it is stated to be data.
    pub is_importable: bool,
    /// Whether it is the project's own directory, one above that, or has a `.git`.
    pub is_source_code: bool,
    pub intent: Intent,
    /// The files in it that `--sync` names.
    pub sync: Option<FileSync>,
}

/// The result for one directory. Files are named by their keys in a manifest.
pub struct Outcome {
    /// What its mounts say from now on.
    pub shipment: Shipment,
    /// The archive of a new version.
    pub archive: Option<(Tree, Blob)>,
    /// The manifest that its volume was compared with.
    pub manifest: Option<Manifest>,
    /// Whether the cluster has had nothing of it.
    pub is_new: bool,
    /// Whether the local files are streamed into a new volume.
    pub is_imported: bool,
    /// Whether the deployed files stay because this machine has none.
    pub is_absent: bool,
    /// Why the local files of a volume with data were not compared.
    pub unreadable: Option<String>,
    /// The shipped files that differ from the deployed ones.
    pub changes: Vec<String>,
    /// The deployed files that stay although this checkout lacks them.
    pub lacking: Vec<String>,
    /// The files that a task has changed too.
    pub conflicts: BTreeSet<String>,
    /// The files that differ from the volume's, but only fill a new one.
    pub unsent: BTreeSet<String>,
    /// Those of them that a task has written.
    pub unsent_data: BTreeSet<String>,
}

impl Outcome {
    fn of(shipment: Shipment) -> Self {
        Self {
            shipment,
            archive: None,
            manifest: None,
            is_new: false,
            is_imported: false,
            is_absent: false,
            unreadable: None,
            changes: Vec::new(),
            lacking: Vec::new(),
            conflicts: BTreeSet::new(),
            unsent: BTreeSet::new(),
            unsent_data: BTreeSet::new(),
        }
    }
}

impl Subject<'_> {
    fn mode(&self) -> Mode {
        self.source.directory.mode(&self.facts)
    }

    fn kept(&self) -> Outcome {
        Outcome {
            is_new: self.facts.is_new(),
            ..Outcome::of(self.source.directory.keep(&self.facts))
        }
    }

    /// The outcome for a cluster that has nothing of it.
    pub fn preview(&self) -> Result<Outcome> {
        let mut outcome = self.kept();
        if let Some(scan) = self.scan(&mut outcome)? {
            self.pack(&scan, None, &mut outcome)?;
        }
        Ok(outcome)
    }

    /// Fails if the local files are needed, but cannot be read or compared.
    pub async fn compare(mut self, remote: &impl Remote) -> Result<Outcome> {
        let mut outcome = self.kept();
        let scan = self.scan(&mut outcome)?;
        self.check_sync(scan.as_ref())?;
        let Some(mut scan) = scan else {
            return Ok(outcome);
        };
        self.prefer_same_version(&scan)?;
        let version = self.facts.earlier();
        let earlier = match version {
            Some(version) if remote.has(version.archive) => {
                let mut manifest = remote.manifest(version.archive).await?;
                let has_data = self.mode() == Mode::Auto && self.facts.is_written();
                version.assign_roles(&mut manifest, &scan.manifest, has_data);
                Some(manifest)
            }
            Some(_) | None => None,
        };
        if self.is_absent(&scan, earlier.is_some()) {
            outcome.is_absent = self.facts.has_files();
            return Ok(outcome);
        }
        if let Some(earlier) = earlier.as_ref().filter(|_| self.facts.sync.is_none()) {
            let needs_seeds = !self.facts.is_written() && self.mode() != Mode::Files;
            outcome.lacking = scan.manifest.keep_lacking(earlier, needs_seeds);
        }
        // Labels decide where the cluster has no manifest.
        let is_exact = self.intent == Intent::Replace;
        let is_labeled_same = match (version, &earlier) {
            (_, Some(earlier)) if earlier.checkout.is_some() || is_exact => false,
            (Some(version), _) => scan.has_fingerprint_of(version)?,
            (None, _) => false,
        };
        if !is_labeled_same {
            let none = Manifest::default();
            outcome.changes = (scan.manifest).changes(earlier.as_ref().unwrap_or(&none), is_exact);
        }
        scan.manifest.sync.clone_from(&self.sync);
        let is_idle = self
            .meet(remote, &scan, earlier.as_ref(), &mut outcome)
            .await?;
        let mut conflicts = outcome.conflicts.iter();
        if let Some(key) = conflicts.find(|key| self.sync.iter().any(|sync| sync.covers(key))) {
            bail!(
                "--sync cannot overwrite {key}, because a task has it open for writing or it has a \
                 journal: run \"{}\" first",
                advice::compose("stop")
            );
        }
        if self.stays(remote, &scan, outcome.changes.is_empty(), is_idle) {
            outcome.shipment = self.kept().shipment;
            outcome.is_absent = scan.is_empty && self.facts.has_files();
            outcome.changes.clear();
        } else if self.intent != Intent::Name {
            let archive = match version.filter(|_| !outcome.lacking.is_empty()) {
                Some(version) => Some(remote.download(version.archive).await?),
                None => None,
            };
            self.pack(&scan, archive, &mut outcome)?;
            let is_merged = self.mode() == Mode::Auto && !self.facts.copies.is_empty();
            outcome.manifest = is_merged.then_some(scan.manifest);
        }
        Ok(outcome)
    }

    /// Fails unless the files that `--sync` names can be sent on their own.
    fn check_sync(&self, scan: Option<&Scan>) -> Result<()> {
        for key in self.sync.iter().flat_map(|sync| &sync.paths) {
            ensure!(
                self.mode() != Mode::Data
                    && scan.is_some_and(|scan| scan.manifest.entries.contains_key(key)),
                "--sync cannot send {key} on its own, because its directory is data or too large, \
                 or another mount hides it. Copy it with \"{}\"",
                advice::compose("cp")
            );
        }
        Ok(())
    }

    /// Reads the files that matter, if there are any.
    fn scan(&self, outcome: &mut Outcome) -> Result<Option<Scan>> {
        let (facts, directory) = (&self.facts, self.source.directory);
        let (scope, is_data) = (directory.scope(facts), self.mode() == Mode::Data);
        let has_volume = facts.mounted().is_some() || facts.is_written();
        let is_file = directory.path.is_file();
        let is_unneeded = match self.intent {
            Intent::Name => is_data || (scope == Scope::Nothing && self.source.is_large()),
            Intent::Deploy | Intent::Replace => is_data && has_volume && !is_file,
        };
        if is_unneeded && facts.sync.is_none() {
            return Ok(None);
        }
        let may_import = facts.is_new() && self.is_importable;
        let only_tracked = self.intent == Intent::Name && scope == Scope::Tracked;
        let error = match self.source.scan(scope, only_tracked) {
            Ok(scan) if !(may_import && is_data && !scan.is_empty) => return Ok(Some(scan)),
            Ok(_) => None,
            Err(error) => Some(error),
        };
        // Source code must not become data by its size alone.
        let may_be_bulk = is_data || (directory.may_be_data() && !self.is_source_code);
        outcome.is_imported = may_import && may_be_bulk && error.as_ref().is_none_or(is_too_large);
        let has_data = outcome.is_imported || (facts.is_written() && directory.may_be_data());
        let shipped = facts.earlier().and_then(|it| it.inventory?.shipped);
        match error {
            None => Ok(None),
            Some(_) if has_data && scope == Scope::Tracked => {
                let scan = self.source.scan(scope, true)?;
                Ok(Some(scan).filter(|scan| scan.shipped() > 0 || shipped > Some(0)))
            }
            Some(error) if has_data && facts.sync.is_none() && shipped <= Some(0) => {
                let is_of_interest = scope != Scope::Nothing && !outcome.is_imported;
                outcome.unreadable = is_of_interest.then(|| error.to_string());
                Ok(None)
            }
            Some(error) => Err(error),
        }
    }

    /// Of several deployed versions, the one with the local files counts.
    fn prefer_same_version(&mut self, scan: &Scan) -> io::Result<()> {
        for other in &self.others {
            if scan.has_fingerprint_of(other.version)? {
                self.facts.running = Some(*other);
            }
        }
        Ok(())
    }

    /// Whether this machine has nothing of what the cluster has, and nothing says that it was
    /// deleted: neither a repository, nor the checkout that has filled a directory without data.
    fn is_absent(&self, scan: &Scan, has_manifest: bool) -> bool {
        let (facts, earlier) = (&self.facts, self.facts.earlier());
        let is_missing = scan.manifest.entries.is_empty();
        let inventory = earlier.and_then(|version| version.inventory);
        let is_own = inventory.is_some_and(|it| scan.checkout.id == it.checkout);
        let is_deleted = match earlier.is_some_and(|version| version.is_file) {
            true => !is_missing && !self.source.directory.may_be_data(),
            false => (facts.has_repository && has_manifest) || (is_own && scan.checkout.id != 0),
        };
        let has_something = facts.has_files() || (is_missing && facts.running.is_some());
        scan.is_empty && has_something && !is_deleted && facts.sync.is_none()
    }

    /// Has the nodes compare the files with their volume. Returns whether that has them all.
    async fn meet(
        &self,
        remote: &impl Remote,
        scan: &Scan,
        earlier: Option<&Manifest>,
        outcome: &mut Outcome,
    ) -> Result<bool> {
        // A node that does not respond has no labels, and protects the writes when it is back.
        let has_copy = self.facts.copies.iter().any(|copy| !copy.labels.is_empty());
        if self.mode() != Mode::Auto || self.facts.sync.is_some() || !has_copy {
            return Ok(false);
        }
        let found = match remote.compare(&self.volume, &scan.manifest).await {
            Err(_) if outcome.changes.is_empty() => return Ok(false),
            found => found?,
        };
        let is_idle = found.pending.is_empty() && found.conflicts.is_empty();
        let is_edited = |key: &String| {
            let content = |of: &Manifest| of.entries.get(key).map(|entry| entry.content);
            !outcome.changes.is_empty() && earlier.and_then(content) != content(&scan.manifest)
        };
        let edited = Vec::from_iter(found.doubtful.into_iter().filter(is_edited));
        outcome.conflicts = found.conflicts.into_iter().chain(edited).collect();
        (outcome.unsent, outcome.unsent_data) = (found.unsent, found.unsent_data);
        outcome.unsent.retain(|key| {
            let is_stated = parents(key)
                .chain([&**key])
                .any(|it| scan.manifest.data.contains(it));
            !is_stated && !is_of_git(key) && !is_placeholder(Path::new(key))
        });
        Ok(is_idle && outcome.conflicts.is_empty())
    }

    /// Whether it needs no new version.
    fn stays(&self, remote: &impl Remote, scan: &Scan, is_same: bool, is_idle: bool) -> bool {
        let (facts, mode) = (&self.facts, self.mode());
        let is_synced = facts.sync.is_some() || self.sync.is_some();
        if is_synced && matches!(mode, Mode::Auto | Mode::Data) {
            return false;
        }
        let Some(running) = facts.running else {
            // A single file must exist in a new volume too.
            let has_data = facts.is_written() || (scan.is_empty && facts.has_files());
            let is_stated = self.source.directory.stated == Some(Kind::Files);
            return is_same
                && scan.shipped() == 0
                && has_data
                && !is_stated
                && !scan.tree.is_file();
        };
        let has_same_rules = matches!(
            (running.mode, mode),
            (Mode::Auto | Mode::Data, Mode::Auto) | (Mode::Auto | Mode::Files, Mode::Data)
        );
        let is_lost = !remote.has(running.version.archive) && !facts.is_written();
        // Such a version stands for whatever the volume has.
        let is_blank = running.version.archive == facts.empty;
        (running.mode == mode || has_same_rules) && !is_lost && (is_same || (is_blank && is_idle))
    }

    fn pack(&self, scan: &Scan, earlier: Option<NamedTempFile>, to: &mut Outcome) -> Result<()> {
        let directory = self.source.directory;
        let packed = scan.pack(earlier, directory.may_be_data());
        let (version, tree, blob) = packed.context("cannot pack the files")?;
        to.shipment = directory.ship(&self.facts, version);
        to.shipment.is_data |= to.is_imported;
        to.archive = Some((tree, blob));
        Ok(())
    }
}

fn is_too_large(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<io::Error>();
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::FileTooLarge)
}
