//! Reads the project's directories, and sends those to the cluster that it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;
use orch_content::Digest;
use orch_content::manifest::{self, FileSync, path_of};
use orch_content::pack::Tree;

use super::comparison::{Intent, Outcome, Subject};
use super::remote::{Manager, ask_nodes};
use super::scan::{Source, is_placeholder};
use crate::client::Client;
use crate::commands::compose::stored::StoredProject;
use crate::commands::{fail_with, image};
use crate::project::decision::Facts;
use crate::project::directory::{Mode, Shipment, shown};
use crate::project::one_off::Usage;
use crate::project::{FormerMounts, Local, Project, Surroundings, normalized};
use crate::{advice, input, output};

/// What the cluster has of a project.
#[derive(Default)]
pub struct Deployed {
    /// The specs by the services' names in the project.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The names of the volumes that running tasks of replicated services mount, with their nodes.
    pub mounted: BTreeSet<(String, String)>,
    /// The record's table of data, which also has the services from before `down`.
    pub removed: FormerMounts,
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

    /// All that it knows about a directory of the project.
    fn subject<'a>(
        &'a self,
        project: &'a Project,
        key: &Path,
        intent: Intent,
    ) -> Result<Subject<'a>> {
        let (volume, directory) = (project.volume_of(key), &project.directories[key]);
        let rank = |shipment: &Shipment| (shipment.mode != Mode::ReadOnly, shipment.sync);
        let running = self.shipments(&volume).max_by_key(rank);
        let mut others = Vec::from_iter(self.shipments(&volume));
        others.retain(|other| running.is_some_and(|it| rank(&it) == rank(other) && it != *other));
        let mut removed = self.removed.values().flatten();
        let recorded = removed.find(|mount| mount.source == volume);
        let recorded = recorded.and_then(Shipment::of);
        let recorded = recorded.filter(|it| !it.only_keeps_volume());
        let mut copies = Vec::from_iter(&self.volumes);
        copies.retain(|copy| copy.name == volume);
        let source = Source::new(key, directory);
        Ok(Subject {
            facts: Facts {
                empty: Tree::default().blob()?.digest,
                running,
                recorded: recorded.map(|it| it.version),
                copies,
                sync: None,
                has_repository: source.tracked.is_some(),
            },
            source,
            volume,
            others,
            sync: None,
            is_importable: directory.path.is_dir() && !project.is_needed_everywhere(key),
            // `.` and `..` have no name.
            is_source_code: key.file_name().is_none() || directory.path.join(".git").exists(),
            intent,
        })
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
    /// What the comparison has found for those that the command needs.
    pub outcomes: BTreeMap<PathBuf, Outcome>,
    /// The data directories that are still to be [imported](super::import).
    pub imports: BTreeSet<PathBuf>,
    /// A refusal for each directory that cannot be read, has conflicts, or has diverged.
    pub problems: Vec<String>,
}

impl Files {
    /// Compares the `needed` directories with the cluster. `sync` has the paths that the user has
    /// typed.
    pub async fn read(
        client: &Client,
        (project, deployed): (&Project, &Deployed),
        needed: &BTreeSet<PathBuf>,
        (sync, intent): (&[PathBuf], Intent),
    ) -> Result<Self> {
        let (mut files, mut synced) = (Self::default(), BTreeSet::new());
        let mut parts = BTreeMap::<_, BTreeSet<String>>::new();
        for path in sync {
            match find(project, needed, path) {
                Ok((key, part)) if part.is_empty() => synced.extend([key]),
                Ok((key, part)) => parts.entry(key).or_default().extend([part]),
                Err(error) => files.problems.push(error.to_string()),
            }
        }
        let remote = Manager {
            client,
            project: &project.name,
            archives: &deployed.archives,
        };
        for (key, directory) in &project.directories {
            let mut subject = deployed.subject(project, key, intent)?;
            let kept = directory.keep(&subject.facts);
            files.shipments.insert(key.clone(), kept);
            if !needed.contains(key) {
                continue;
            }
            subject.sync = parts.remove(key).map(|paths| FileSync {
                id: Timestamp::now().as_microsecond().unsigned_abs(),
                paths,
            });
            if synced.contains(key) {
                subject.facts.sync = Some(Timestamp::now().as_second().unsigned_abs());
            } else if kept.is_data {
                let divergence = deployed.divergence(&shown(key), &subject.volume);
                files.problems.extend(divergence);
            }
            files.note(project, key, Box::pin(subject.compare(&remote)).await);
        }
        if files.problems.is_empty() {
            synced.into_iter().try_for_each(|key| files.list(key))?;
        }
        Ok(files)
    }

    /// The same for a cluster that has nothing of the project.
    pub fn preview(project: &Project, needed: &BTreeSet<PathBuf>) -> Result<Self> {
        let (mut files, deployed) = (Self::default(), Deployed::default());
        for (key, directory) in &project.directories {
            let subject = deployed.subject(project, key, Intent::Deploy)?;
            let kept = directory.keep(&subject.facts);
            files.shipments.insert(key.clone(), kept);
            if needed.contains(key) {
                files.note(project, key, subject.preview());
            }
        }
        Ok(files)
    }

    fn note(&mut self, project: &Project, key: &Path, outcome: Result<Outcome>) {
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                let (users, advice) = (project.users_of(key).into_iter(), with_advice(&error));
                let refusals = users.map(|name| format!("services.{name}.volumes: {advice}"));
                return self.problems.extend(refusals);
            }
        };
        if outcome.is_imported {
            self.imports.insert(key.to_owned());
        }
        let conflicts = outcome.paths(key, &outcome.conflicts);
        self.problems.extend(conflict(&conflicts));
        self.shipments.insert(key.to_owned(), outcome.shipment);
        self.outcomes.insert(key.to_owned(), outcome);
    }

    fn list(&self, key: &Path) -> Result<()> {
        let outcome = self.outcomes.get(key);
        let Some((tree, _)) = outcome.and_then(|outcome| outcome.archive.as_ref()) else {
            return Ok(());
        };
        output::line(&format!(
            "Syncing {} overwrites these files in its data, and deletes none:",
            shown(key)
        ))?;
        Ok(tree
            .files()
            .try_for_each(|file| output::report(&format!("  {}\n", file.display())))?)
    }

    /// Fails if a task has changed a file between the comparison and its own end, so that the node
    /// has kept the task's version.
    pub async fn check_arrival(&self, client: &Client, project: &Project) -> Result<()> {
        let mut refusals = Vec::new();
        for (key, outcome) in &self.outcomes {
            if let Some(manifest) = &outcome.manifest {
                let volume = project.volume_of(key);
                let found = ask_nodes(client, &project.name, &volume, manifest).await?;
                let is_synced = |file: &&String| manifest.sync.iter().any(|sync| sync.covers(file));
                let missed = found
                    .conflicts
                    .iter()
                    .chain(found.unsent.iter().filter(is_synced));
                let refusal = conflict(&outcome.paths(key, missed));
                refusals.extend(refusal.map(|it| format!("not all files have arrived: {it}")));
            }
        }
        fail_with(refusals)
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
                artifact.id == id && crate::commands::compose::cluster::is_available(artifact)
            });
            // The same files of another project could go with that one before they are deployed.
            let is_foreign = !project.record.artifacts.contains(&id.to_string());
            let outcome = self.outcomes.get_mut(key);
            let (tree, blob) = match outcome.and_then(|outcome| outcome.archive.take()) {
                Some(archive) => archive,
                None => (Tree::default(), Tree::default().blob()?),
            };
            if (is_foreign || !is_stored) && blob.digest == id && pushed.insert(id) {
                image::push_files(client, &project.name, &shown(key), tree, blob).await?;
            }
        }
        Ok(pushed)
    }
}

impl Outcome {
    /// Files of the directory `key`, as users write them.
    pub fn paths<'a>(
        &self,
        key: &Path,
        files: impl IntoIterator<Item = &'a String>,
    ) -> Vec<String> {
        let shown = |file: &String| match self.shipment.version.is_file || file.is_empty() {
            true => shown(key),
            false => shown(&normalized(&key.join(path_of(file)))),
        };
        files.into_iter().map(shown).collect()
    }
}

/// The refusal for the files of a directory that both sides have changed.
fn conflict(paths: &[String]) -> Option<String> {
    let item = |path: &String| {
        let is_plain = |letter: char| letter.is_alphanumeric() || "./_-".contains(letter);
        match path.chars().all(is_plain) {
            true => path.clone(),
            false => serde_json::Value::from(path.replace('$', "$$")).to_string(),
        }
    };
    let items = Vec::from_iter(paths.iter().map(item)).join(", ");
    Some(format!(
        "both this checkout and a task have changed {}. To keep what the cluster has, add this \
         to the Compose file:\n  x-orch: {{data: [{items}]}}\n\
         To overwrite it, {}",
        summary(paths)?,
        sync_advice(paths)
    ))
}

/// How to copy these files once, and no others.
pub fn sync_advice(paths: &[String]) -> String {
    let flags = paths
        .iter()
        .map(|path| format!(" --sync {}", advice::quote(path)));
    let command = advice::compose(&format!("up -d{}", String::from_iter(flags)));
    format!("run \"{command}\", which also deploys the whole project")
}

/// How many paths a message names.
pub const MAX_NAMED: usize = 3;

/// The first few of some paths.
pub fn summary(paths: &[String]) -> Option<String> {
    match paths.len() {
        0 => None,
        1..=MAX_NAMED => Some(paths.join(", ")),
        all => Some(format!(
            "{} and {} more",
            paths[..MAX_NAMED].join(", "),
            all - MAX_NAMED
        )),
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
        format!("{error:#}")
    }
}

/// Whether a mount's source is a directory's volume, or one of its read-only versions.
fn is_of_volume(source: &str, volume: &str) -> bool {
    source
        .strip_prefix(volume)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// The innermost directory with the path that a user means, and the key of that path in it. The
/// path is as the file has it, or relative to the working directory.
fn find<'a>(
    project: &'a Project,
    needed: &BTreeSet<PathBuf>,
    typed: &Path,
) -> Result<(&'a PathBuf, String)> {
    let (absolute, of_file) = (normalized(&std::path::absolute(typed)?), normalized(typed));
    let mut found = Vec::new();
    for (key, directory) in project
        .directories
        .iter()
        .filter(|(key, _)| needed.contains(*key))
    {
        let part = absolute.strip_prefix(&directory.path).ok();
        let part = part.or_else(|| of_file.strip_prefix(key).ok());
        found.extend(part.map(|part| (key, &directory.path, part)));
    }
    let innermost = found
        .into_iter()
        .min_by_key(|(.., part)| part.iter().count());
    let typed = typed.display();
    let (key, root, part) = innermost
        .with_context(|| format!("--sync {typed}: none of these services mounts that path"))?;
    ensure!(
        !matches!(
            find_local(&normalized(&root.join(part))),
            Local::Missing | Local::Empty
        ),
        "--sync {typed}: this machine has no files there"
    );
    Ok((key, manifest::key(part)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_that_settles_a_conflict_is_valid_whatever_the_names() {
        let paths = ["./conf/a", "./my conf, [old]: #1"].map(str::to_owned);
        let text = conflict(&paths).unwrap();
        let line = text.lines().find(|line| line.starts_with("  x-orch"));
        let bytes = line.unwrap().trim().as_bytes();
        let root = orch_stack_file::parse(orch_stack_file::Source { name: "", bytes }).unwrap();
        let listed = root.get("x-orch").unwrap().get("data").unwrap().items();
        assert_eq!(
            Vec::from_iter(listed.iter().filter_map(|it| it.as_text())),
            paths
        );
    }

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
