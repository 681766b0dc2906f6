//! Reads the project's directories, and sends those to the cluster that it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;
use orch_content::pack::Tree;
use orch_content::{Blob, Digest};

use super::inventory::{self, is_placeholder};
use crate::advice;
use crate::client::Client;
use crate::commands::compose::stored::StoredProject;
use crate::commands::image;
use crate::project::decision::{Case, Decision, Facts, Notice};
use crate::project::directory::{Directory, Mode, Shipment, Version, shown};
use crate::project::one_off::Usage;
use crate::project::protection::FormerFlags;
use crate::project::{FormerMounts, Local, Project, Surroundings, normalized};
use crate::{input, output};

/// What the cluster has of a project.
#[derive(Default)]
pub struct Deployed {
    /// The specs by the services' names in the project.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The names of the volumes that running tasks of replicated services mount, with their nodes.
    pub mounted: BTreeSet<(String, String)>,
    /// What its services mounted before `down`.
    pub removed: FormerMounts,
    /// Their flags for backups and recovery at that time.
    pub flags: FormerFlags,
    /// The services of which some node has an anonymous volume.
    pub with_anonymous_volumes: BTreeSet<String>,
    /// The archives that some node has.
    pub archives: BTreeSet<Digest>,
    /// Its volumes on all nodes.
    pub volumes: Vec<NodeVolume>,
}

impl Deployed {
    /// What the services' mounts say about the directory with this volume.
    pub fn shipments(&self, volume: &str) -> impl Iterator<Item = Shipment> {
        let specs = self.services.values();
        specs
            .flat_map(|spec| &spec.task_template.container_spec.mounts)
            .filter(move |mount| is_of_volume(&mount.source, volume))
            .filter_map(Shipment::of)
    }

    /// Who may have data in the volume of a directory.
    pub fn usage_of(&self, volume: &str) -> Usage {
        let mut copies = self.volumes.iter();
        let is_written = copies.any(|copy| copy.name == volume && !copy.unchanged);
        let mut former = self.removed.values().flatten();
        let had_service = former.any(|mount| mount.source == volume);
        if self.shipments(volume).next().is_some() || (is_written && had_service) {
            Usage::Services
        } else if is_written {
            Usage::OneOffCommands
        } else {
            Usage::None
        }
    }

    /// The facts about the directory with this volume, as if it were empty on this machine. Of
    /// several deployed versions, that with the `local` plain digest counts.
    fn facts(&self, volume: &str, empty: Version, local: Option<Digest>) -> Facts<'_> {
        let running = self.shipments(volume).max_by_key(|shipment| {
            let is_local = Some(shipment.version.plain) == local;
            (shipment.mode != Mode::ReadOnly, shipment.sync, is_local)
        });
        let removed = self.removed.values().flatten();
        let recorded = removed
            .filter(|mount| mount.source == volume)
            .find_map(Shipment::of);
        Facts {
            local: Ok((empty, true)),
            names: BTreeSet::new(),
            empty: empty.archive,
            running,
            recorded: recorded.map(|recorded| recorded.version),
            is_lost: running
                .is_some_and(|running| !self.archives.contains(&running.version.archive)),
            copies: self
                .volumes
                .iter()
                .filter(|copy| copy.name == volume)
                .collect(),
            sync: None,
            is_exact: false,
            is_too_large: false,
            is_source_code: false,
            is_importable: false,
        }
    }

    /// How to merge the copies of a directory, if running tasks have written to several.
    fn divergence(&self, path: &str, volume: &str) -> Option<String> {
        let written = self.volumes.iter().filter(|copy| {
            copy.name == volume
                && !copy.unchanged
                && self
                    .mounted
                    .contains(&(copy.name.clone(), copy.node.clone()))
        });
        let nodes = Vec::from_iter(written.map(|copy| copy.node.as_str()));
        let [first, _, ..] = nodes[..] else {
            return None;
        };
        Some(format!(
            "{path} has diverged: tasks have written to separate copies on the nodes {}. To merge them, fetch \
             each replica's files with \"{}\", run \
             \"orchctl volume adopt {volume} --node {first}\", and add --sync {path} to this command",
            nodes.join(", "),
            advice::compose(&format!("cp --index N SERVICE:TARGET/. {path}"))
        ))
    }
}

/// The directories of a project.
#[derive(Default)]
pub struct Files {
    /// What each one is.
    pub shipments: BTreeMap<PathBuf, Shipment>,
    /// The local files, by the digests of their archives. Those that have the fingerprint of a
    /// deployed archive are listed under that, without a blob.
    archives: BTreeMap<Digest, (Tree, Option<Blob>)>,
    /// See [`Facts::names`].
    names: BTreeMap<PathBuf, BTreeSet<u32>>,
    /// The data directories that are still to be [imported](super::import).
    pub imports: BTreeSet<PathBuf>,
    /// A refusal for each directory that cannot be read, or whose copies have diverged.
    pub problems: Vec<String>,
    /// What users must know about some of them.
    pub notices: BTreeMap<PathBuf, Notice>,
}

impl Files {
    /// Reads all directories. Only those that are `needed` must be readable. `sync` has the paths
    /// that the user has typed. See [`Facts::is_exact`].
    pub fn read(
        project: &Project,
        needed: &BTreeSet<PathBuf>,
        deployed: &Deployed,
        (sync, is_exact): (&[PathBuf], bool),
    ) -> Result<Self> {
        let (mut files, mut synced) = (Self::default(), BTreeSet::new());
        for path in sync {
            match find(project, needed, path) {
                Ok(key) => synced.extend([key]),
                Err(error) => files.problems.push(error.to_string()),
            }
        }
        let empty = files.add(Tree::default(), None, false)?;
        for (key, directory) in &project.directories {
            let volume = project.volume_of(key);
            let known = deployed.shipments(&volume).filter(|_| !is_exact);
            let mut known = Vec::from_iter(known.map(|shipment| shipment.version));
            known.retain(|version| deployed.archives.contains(&version.archive));
            let local = files.scan(key, directory, &known, directory.may_be_data());
            let plain = local.as_ref().ok().map(|(version, _)| version.plain);
            let mut facts = deployed.facts(&volume, empty, plain);
            facts.is_exact = is_exact;
            facts.names = files.names.remove(key).unwrap_or_default();
            facts.sync = synced
                .contains(key)
                .then(|| Timestamp::now().as_second().unsigned_abs());
            facts.is_too_large = local.as_ref().is_err_and(is_too_large);
            // `.` and `..` have no name.
            facts.is_source_code =
                key.file_name().is_none() || directory.path.join(".git").exists();
            facts.is_importable = needed.contains(key)
                && directory.path.is_dir()
                && !project.is_needed_everywhere(key);
            facts.local = local.map_err(|error| with_advice(&error));
            let decision = match directory.decide(&facts) {
                Err(_) if !needed.contains(key) => continue,
                Err(error) => {
                    let users = project.users_of(key).into_iter();
                    files
                        .problems
                        .extend(users.map(|name| format!("services.{name}.volumes: {error}")));
                    // An empty directory stands in, so that the other checks can run.
                    facts.local = Ok((empty, true));
                    directory.decide(&facts)?
                }
                Ok(decision) => decision,
            };
            if decision.shipment.is_data && needed.contains(key) && !synced.contains(key) {
                files
                    .problems
                    .extend(deployed.divergence(&shown(key), &volume));
            }
            files.note(key, decision);
        }
        if files.problems.is_empty() {
            synced.into_iter().try_for_each(|key| files.list(key))?;
        }
        Ok(files)
    }

    fn note(&mut self, key: &Path, decision: Decision) {
        if decision.case == Case::Imported {
            self.imports.insert(key.to_owned());
        }
        if let Some(notice) = decision.notice {
            self.notices.insert(key.to_owned(), notice);
        }
        self.shipments.insert(key.to_owned(), decision.shipment);
    }

    /// Reads the files only once if they are those of a `known` version.
    fn scan(
        &mut self,
        key: &Path,
        directory: &Directory,
        known: &[Version],
        keeps_times: bool,
    ) -> Result<(Version, bool)> {
        let path = &directory.path;
        ensure!(
            !directory.must_exist || path.exists(),
            "bind source path does not exist: {}",
            path.display()
        );
        let is_plain = path
            .metadata()
            .map_or(true, |file| file.is_dir() || file.is_file());
        ensure!(
            is_plain,
            "{} is a socket, a pipe or a device",
            path.display()
        );
        let tree = Tree::scan(path, &directory.excluded)?;
        let is_empty = match tree.is_file() {
            true => path.metadata()?.len() == 0,
            false => tree.files().all(is_placeholder),
        };
        let depth = key
            .components()
            .filter(|part| matches!(part, Component::Normal(_)));
        let checkout = path.ancestors().nth(depth.count());
        let checkout = checkout.and_then(|checkout| checkout.metadata().ok());
        let checkout = checkout.filter(|_| path.exists());
        let content = checkout.as_ref().map(|checkout| tree.fingerprint(checkout));
        let content = content.transpose()?;
        let is_same = |version: &&Version| content.is_some() && version.content == content;
        if let Some(version) = known.iter().find(is_same) {
            self.archives.entry(version.archive).or_insert((tree, None));
            return Ok((*version, is_empty));
        }
        let names = inventory::hashes(tree.files(), path);
        self.names.insert(key.to_owned(), names);
        let inventory = checkout.map(|checkout| inventory::take(&tree, path, &checkout, is_empty));
        let version = self.add(tree, content, keeps_times)?;
        Ok((
            Version {
                inventory,
                ..version
            },
            is_empty,
        ))
    }

    fn add(
        &mut self,
        mut tree: Tree,
        content: Option<Digest>,
        keeps_times: bool,
    ) -> io::Result<Version> {
        let (mut blob, is_file) = (tree.blob()?, tree.is_file());
        let plain = blob.digest;
        if keeps_times {
            // A deployed version may have the plain archive.
            self.archives.insert(plain, (tree.clone(), Some(blob)));
            tree = tree.with_times_and_links();
            blob = tree.blob()?;
        }
        self.archives.insert(blob.digest, (tree, Some(blob)));
        Ok(Version {
            archive: blob.digest,
            plain,
            content,
            is_file,
            inventory: None,
        })
    }

    fn list(&self, key: &Path) -> Result<()> {
        let version = self.shipments[key].version;
        let found = self
            .archives
            .get(&version.archive)
            .or(self.archives.get(&version.plain));
        let (tree, _) = found.with_context(|| format!("{} was not read", shown(key)))?;
        output::line(&format!(
            "Syncing {} overwrites these files in its data, and deletes none:",
            shown(key)
        ))?;
        Ok(tree
            .files()
            .try_for_each(|file| output::report(&format!("  {}\n", file.display())))?)
    }

    /// On a terminal, asks before data is overwritten.
    pub fn confirm(sync: &[PathBuf]) -> Result<()> {
        let must_ask = !sync.is_empty() && io::stdin().is_terminal();
        ensure!(
            !must_ask || input::agreed("Continue? [y/N] ")?,
            "nothing was changed"
        );
        Ok(())
    }

    /// Sends those `needed` directories that the cluster lacks. Returns their digests.
    pub async fn push(
        &mut self,
        client: &Client,
        project: &StoredProject,
        needed: &BTreeSet<PathBuf>,
    ) -> Result<BTreeSet<Digest>> {
        let (stored, mut pushed) = (image::artifacts(client).await?, BTreeSet::new());
        for (key, shipment) in self
            .shipments
            .iter()
            .filter(|(key, _)| needed.contains(*key))
        {
            let id = shipment.version.archive;
            let is_stored = stored.iter().any(|artifact| {
                artifact.id == id && crate::commands::compose::is_available(artifact)
            });
            // The same files of another project could go with that one before they are deployed.
            let is_foreign = !project.record.artifacts.contains(&id.to_string());
            if (is_foreign || !is_stored)
                && let Some((tree, blob)) = self.archives.remove(&id)
            {
                let blob = blob.map_or_else(|| tree.blob(), Ok)?;
                if blob.digest == id {
                    image::push_files(client, &project.name, &shown(key), tree, blob).await?;
                    pushed.insert(id);
                }
            }
        }
        Ok(pushed)
    }
}

/// Makes linked paths, and those inside other directories, the same data in all their mounts.
pub fn nest(project: &mut Project, deployed: &Deployed) -> Result<()> {
    project.unify_links(&|path| path.canonicalize().ok(), &deployed.volumes);
    project.nest(&Surroundings {
        find: &find_local,
        deployed: &deployed.services,
        removed: &deployed.removed,
        volumes: &deployed.volumes,
    })
}

fn find_local(path: &Path) -> Local {
    let is_empty =
        |entries: std::fs::ReadDir| entries.flatten().all(|entry| is_placeholder(&entry.path()));
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => Local::File,
        Ok(found) if !found.is_dir() => Local::Other,
        Ok(_) if path.read_dir().is_ok_and(is_empty) => Local::Empty,
        Ok(_) => Local::Directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Local::Missing,
        Err(_) => Local::Other,
    }
}

/// Why a directory cannot be read, and what to do.
fn with_advice(error: &anyhow::Error) -> String {
    // An error of the directory walk wraps that of the system.
    let mut kinds = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .map(io::Error::kind);
    if kinds
        .clone()
        .any(|kind| kind == io::ErrorKind::FileTooLarge)
    {
        format!(
            "{error}: build it into an image, or list it under x-orch.data if it is a data \
             directory"
        )
    } else if kinds.any(|kind| kind == io::ErrorKind::PermissionDenied) {
        format!(
            "{error}: run this command as a user who can read it. For a data directory, once \
             is enough"
        )
    } else {
        error.to_string()
    }
}

fn is_too_large(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<io::Error>();
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::FileTooLarge)
}

/// Whether a mount's source is a directory's volume, or one of its read-only versions.
fn is_of_volume(source: &str, volume: &str) -> bool {
    source
        .strip_prefix(volume)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// The directory that a user means: as the file has it, or relative to the working directory.
fn find<'a>(project: &'a Project, needed: &BTreeSet<PathBuf>, typed: &Path) -> Result<&'a PathBuf> {
    let absolute = normalized(&std::path::absolute(typed)?);
    let mut directories = project
        .directories
        .iter()
        .filter(|(key, _)| needed.contains(*key));
    let found = directories
        .find(|(key, directory)| **key == normalized(typed) || directory.path == absolute);
    let typed = typed.display();
    let (key, directory) = found
        .with_context(|| format!("--sync {typed}: none of these services mounts that path"))?;
    ensure!(
        !matches!(find_local(&directory.path), Local::Missing | Local::Empty),
        "--sync {typed}: this machine has no files there"
    );
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_has_diverged_only_if_tasks_run_on_several_written_copies() {
        let copy = |node: &str, unchanged| NodeVolume {
            name: "v".to_owned(),
            node: node.to_owned(),
            unchanged,
            ..NodeVolume::default()
        };
        let with_tasks_on = |nodes: &[&str]| Deployed {
            mounted: nodes
                .iter()
                .map(|node| ("v".to_owned(), (*node).to_owned()))
                .collect(),
            volumes: vec![copy("n1", false), copy("n2", false), copy("n3", true)],
            ..Deployed::default()
        };
        assert_eq!(with_tasks_on(&["n1", "n3"]).divergence("./up", "v"), None);
        let refusal = with_tasks_on(&["n1", "n2", "n3"])
            .divergence("./up", "v")
            .unwrap();
        assert!(
            refusal.contains("nodes n1, n2. ") && refusal.contains("--sync ./up"),
            "{refusal}"
        );
    }
}
