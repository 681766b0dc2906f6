//! What is known about a project. The leader stores these types, and the API shows them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::branch::Branch;
use crate::graph::{Dependencies, Dependency, Graph};
use crate::{Labels, Names};

/// A project's services, and all that it owns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Record {
    /// The deployed services.
    pub services: BTreeMap<String, Member>,
    /// The services in the active profiles of its last files, even if they were never created, and
    /// their aliases. All have the project's prefix.
    pub declared: Names,
    /// For those of [`Self::declared`] whose service was removed: the IDs of the shared networks
    /// that it was on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vacated: BTreeMap<String, Names>,
    /// The flags of the last `up` that has selected each service, as the labels that stand for
    /// them. That command may have failed before the service got those.
    pub settings: BTreeMap<String, Labels>,
    /// The volumes that its services have declared, including those of its directories.
    pub volumes: BTreeMap<String, OwnedVolume>,
    /// The volumes whose import has not ended, each with its job. No other service gets them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub imports: BTreeMap<String, String>,
    /// The networks that it has created.
    pub networks: Names,
    /// The secrets that it has created.
    pub secrets: Names,
    /// The configs that it has created, except those that describe its data.
    pub configs: Names,
    /// The configs that describe its data, and stay as long as that does.
    pub kept_configs: Names,
    /// The images that it has pushed, and those named after it that its services have run.
    pub images: Names,
    /// The digests of the stored images and files of all its versions.
    pub artifacts: Names,
    /// Set while it has services or volumes that `--data-from` has made.
    pub branch: Option<Branch>,
    /// The host names that each service routes, or did when it was removed. No branch gets them.
    pub host_names: BTreeMap<String, Names>,
    /// The ID of the node for the services that depend on one host.
    pub home: Option<String>,
    /// What its services had when they were removed.
    pub removed: Removed,
    /// Why [`Self::removed`] may be incomplete, and what to do about it.
    pub unreadable: Option<String>,
}

/// A deployed service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Member {
    /// Its name in the Compose files.
    pub key: String,
    /// When its tasks run.
    pub kind: MemberKind,
    /// Its `depends_on`; `None` until a command has brought the files.
    pub dependencies: Option<Dependencies>,
    /// The services that wake before it; `None` if it never sleeps.
    pub wakes_after: Option<Names>,
    /// When it was created, in nanoseconds since the Unix epoch.
    pub created_at: u64,
    /// Whether `compose stop` has stopped it.
    pub is_stopped: bool,
    /// Whether it is a job or a one-shot that is newer than the project's restored data, perhaps
    /// the migration that was undone. Only `up` runs it again.
    pub is_suspended: bool,
    /// The slots of its replicas. A stopped service starts in them again.
    pub slots: BTreeSet<u64>,
    /// The project's volumes that it mounts.
    pub volumes: Names,
}

/// When the tasks of a service run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberKind {
    /// When it is deployed or started.
    #[default]
    Regular,
    /// On a schedule.
    Scheduled,
    /// Once, for a command.
    #[serde(rename_all = "PascalCase")]
    OneOff {
        /// The key of the service of `compose run`, if that is the command.
        service: Option<String>,
    },
}

/// What a project uses a volume for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub enum OwnedVolume {
    /// A top-level volume, with its declared name. That may be a template.
    Named(String),
    /// An anonymous volume of the service with this key.
    Anonymous(String),
    /// The project's directory at this relative path.
    Directory(String),
    /// One that it may have created, but now declares as external. No command deletes it.
    External,
}

/// What removed services had, by their keys. With it, `up` notices a renamed data directory and
/// keeps the backup flags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Removed {
    /// Their mounts, except those of read-only files.
    pub mounts: BTreeMap<String, Vec<Mount>>,
    /// The labels of their flags for backups and recovery.
    pub flags: BTreeMap<String, Labels>,
}

/// A mount without its driver options, which may have passwords. Its JSON is the Engine API's,
/// because released clients read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    /// `volume` for a directory's volume.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The volume's name or template, or the host path.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether tasks cannot write to it.
    pub read_only: bool,
    /// The options of a volume.
    pub volume_options: VolumeOptions,
}

/// The options of a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    /// Whether the image's files stay out of a new volume.
    pub no_copy: bool,
    /// The labels that the volume is created with.
    pub labels: Labels,
    /// The part of the volume that is mounted.
    pub subpath: String,
}

impl Member {
    /// Whether a command such as `compose run` has created it for one task.
    pub fn is_one_off(&self) -> bool {
        matches!(self.kind, MemberKind::OneOff { .. })
    }
}

impl Record {
    /// The name of the deployed service with this key.
    pub fn name_of(&self, key: &str) -> Option<&String> {
        let found = self.services.iter().find(|(_, member)| member.key == key);
        found.map(|(name, _)| name)
    }

    /// Whether a deployed service mounts this volume.
    pub fn is_mounted(&self, volume: &str) -> bool {
        self.services
            .values()
            .any(|member| member.volumes.contains(volume))
    }

    /// Forgets the flags of `removed` services, and with the last one those of the project.
    pub fn forget_settings(&mut self, removed: &Names) {
        let is_down = self.services.is_empty() && !removed.is_empty();
        self.settings
            .retain(|name, _| !is_down && !removed.contains(name));
        if is_down {
            self.declared.clear();
        }
    }

    /// Forgets that the project is a branch once its services and its copied data are gone.
    pub fn end_empty_branch(&mut self) {
        self.branch.take_if(|branch| {
            self.services.is_empty()
                && !branch
                    .copies
                    .keys()
                    .any(|name| self.volumes.contains_key(name))
        });
    }

    /// The dependencies that Compose files have declared.
    pub fn declared_graph(&self) -> Graph {
        let declared = self
            .services
            .iter()
            .filter_map(|(name, member)| Some((name.clone(), member.dependencies.clone()?)));
        Graph(declared.collect())
    }

    /// The graph for a command, whose `files` take precedence. A service with unknown dependencies
    /// follows its order of waking, or else the one that `up` has created before it.
    pub fn graph(&self, files: &Graph) -> Graph {
        let mut graph = self.declared_graph();
        graph.0.extend(files.0.clone());
        let mut by_age = Vec::from_iter(&self.services);
        by_age.sort_by_key(|(_, member)| member.created_at);
        let mut earlier = Names::new();
        for (name, member) in by_age {
            let needed = match (&member.kind, &member.wakes_after) {
                _ if graph.0.contains_key(name) => {
                    earlier.insert(name.clone());
                    continue;
                }
                (MemberKind::OneOff { service: key }, _) => key
                    .iter()
                    .filter_map(|key| self.name_of(key))
                    .cloned()
                    .collect(),
                (_, Some(names)) => names.clone(),
                (_, None) => {
                    let dependents = graph.dependents(name);
                    earlier.retain(|other| !dependents.contains(other.as_str()));
                    std::mem::replace(&mut earlier, Names::from([name.clone()]))
                }
            };
            let needed = needed
                .into_iter()
                .map(|name| (name, Dependency::ORDER_ONLY));
            graph.0.insert(name.clone(), needed.collect());
        }
        graph
    }
}
