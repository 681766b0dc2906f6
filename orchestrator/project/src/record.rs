//! What is known about a project. The leader stores these types, and the API shows them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Names;
use crate::branch::Branch;
use crate::graph::{Dependencies, Dependency, Graph};
use crate::images::NextImages;
use crate::labels::{GENERATION, is_same_anonymous};
use crate::mounts::{DataTable, Mount, generation_after};
use crate::protection::Protections;
use crate::variables::KnownVariables;

/// What the names of the flags begin with that outlive `down`.
const LASTING_FLAGS: [&str; 2] = ["backup", "recover"];

/// The remembered flags of `up` for one service, by their names without dashes in front.
pub type Flags = BTreeMap<String, String>;

/// A project's services, and all that it owns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Record {
    /// Tells it from earlier and later projects of the same name. `None` until the leader has
    /// stored it in today's format.
    #[serde(rename = "ID")]
    pub id: Option<String>,
    /// The deployed services.
    pub services: BTreeMap<String, Member>,
    /// The services in the active profiles of its last files, even if they were never created, and
    /// their aliases. All have the project's prefix.
    pub declared: Names,
    /// For those of [`Self::declared`] whose service was removed: the IDs of the shared networks
    /// that it was on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vacated: BTreeMap<String, Names>,
    /// The flags of the last `up` that has selected each service, even if that command has failed.
    pub settings: BTreeMap<String, Flags>,
    /// The flags for backups and recovery that removed services had, by their keys.
    pub former_settings: BTreeMap<String, Flags>,
    /// What users have added to each service by hand, until a file sets it.
    pub added_protections: BTreeMap<String, Protections>,
    /// Where the variables of each service have come from, if its deployment has said so.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, KnownVariables>,
    /// What each mount of each service has.
    pub data: DataTable,
    /// The volumes that its services have declared, including those of its directories.
    pub volumes: BTreeMap<String, OwnedVolume>,
    /// The volumes whose import has not ended, each with its job. No other service gets them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub imports: BTreeMap<String, String>,
    /// The keys of removed services whose anonymous volumes a restore has filled. Their next `up`
    /// keeps those.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub restored: Names,
    /// By the key of a service that is not deployed: the generation of its anonymous volumes that a
    /// recovery has brought back, and that the record lacks. Its next `up` takes those. The
    /// first generation is empty, because clients drop a `null`. Only responses have this.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub recovered: BTreeMap<String, String>,
    /// The networks that it has created.
    pub networks: Names,
    /// The secrets that it has created.
    pub secrets: Names,
    /// The configs that it has created.
    pub configs: Names,
    /// The images that it has pushed, and those named after it that its services have run.
    pub images: Names,
    /// What its next `up` deploys in place of today's images.
    pub next_images: NextImages,
    /// The digests of the stored images and files of all its versions.
    pub artifacts: Names,
    /// Set while it has services or volumes that `--data-from` has made.
    pub branch: Option<Branch>,
    /// The host names that each service routes, or did when it was removed. No branch gets them.
    pub host_names: BTreeMap<String, Names>,
    /// The ID of the node for the services that depend on one host.
    pub home: Option<String>,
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

    /// Whether a volume is the project's own.
    pub fn owns(&self, volume: &str) -> bool {
        self.volumes
            .get(volume)
            .is_some_and(|kind| *kind != OwnedVolume::External)
    }

    /// Whether a deployed service mounts this volume.
    pub fn is_mounted(&self, volume: &str) -> bool {
        self.services
            .values()
            .any(|member| member.volumes.contains(volume))
    }

    /// The anonymous volume that has taken the place of this one in the `project`, or else itself.
    pub fn successor<'a>(&'a self, volume: &'a String, project: &str) -> &'a String {
        let is_used = |name: &&String| {
            self.is_mounted(name) || self.data.rows().any(|row| row.has_volume(name))
        };
        let names = self.volumes.keys();
        let generations = names.filter(|name| is_same_anonymous(name, volume, project));
        let used = Vec::from_iter(generations.filter(is_used));
        match used.first() {
            Some(other) if !used.contains(&volume) => other,
            Some(_) | None => volume,
        }
    }

    /// Ends the members that are being `removed`. Their rows of data and their lasting flags stay.
    pub fn remove_services(&mut self, removed: &Names) {
        for name in removed {
            let member = self.services.remove(name);
            let mut flags = self.settings.remove(name).unwrap_or_default();
            self.added_protections.remove(name);
            self.variables.remove(name);
            if let Some(member) = member.filter(|member| !member.is_one_off()) {
                self.data.spread_versions(&member.key);
                self.restored.remove(&member.key);
                flags.retain(|flag, _| is_lasting(flag));
                // A service without flags is listed too, so that it does not get those of others.
                self.former_settings.insert(member.key, flags);
            }
        }
        if self.services.is_empty() && !removed.is_empty() {
            self.settings.clear();
            self.declared.clear();
            self.next_images = NextImages::default();
        }
        let all = self.former_settings.values().chain(self.settings.values());
        if !all.flat_map(Flags::keys).any(|flag| is_lasting(flag)) {
            self.former_settings.clear();
        }
    }

    /// Forgets volumes that a command has deleted, so that later ones of these names start afresh.
    pub fn remove_volumes(&mut self, deleted: &Names) {
        self.volumes.retain(|name, _| !deleted.contains(name));
        self.imports.retain(|name, _| !deleted.contains(name));
        self.data.retain(|_, row| {
            let is_mounted = |name: &String| row.has_volume(name);
            !deleted.iter().any(is_mounted) || self.volumes.keys().any(is_mounted)
        });
        self.end_empty_branch();
    }

    /// Forgets the rows of removed services that have no data left. `exists` knows the volumes
    /// that the project does not own.
    pub fn remove_empty_rows(&mut self, exists: impl Fn(&str) -> bool) {
        let mut kept = Names::from_iter(self.services.values().map(|member| member.key.clone()));
        for (key, rows) in &self.data.0 {
            let has_data = |row: &Mount| {
                row.writes_to_host()
                    || exists(&row.source)
                    || self.volumes.keys().any(|name| row.has_volume(name))
            };
            if !kept.contains(key) && rows.iter().any(has_data) {
                kept.insert(key.clone());
            }
        }
        self.data.retain(|key, _| kept.contains(key));
    }

    /// What the names of a service's anonymous volumes have, to differ from those that `down` or
    /// `--renew-anon-volumes` has left. A deployed service keeps its own, unless it `renews` them.
    pub fn generation(&self, key: &str, renews: bool) -> Option<String> {
        if !renews && let Some(generation) = self.recovered.get(key) {
            return (!generation.is_empty()).then(|| generation.clone());
        }
        let rows = self.data.0.get(key).into_iter().flatten();
        // With `volumes_from`, it also has volumes of other services.
        let mut own = rows.filter(|row| row.is_anonymous() && row.source.contains("{{"));
        if !renews && (self.name_of(key).is_some() || self.restored.contains(key)) {
            return own.find_map(|row| row.volume_options.labels.get(GENERATION).cloned());
        }
        let owned = OwnedVolume::Anonymous(key.to_owned());
        let earlier = self.volumes.iter().filter(|(_, kind)| **kind == owned);
        let earlier = Names::from_iter(earlier.map(|(name, _)| name.clone()));
        (!earlier.is_empty()).then(|| generation_after(self.id.as_deref(), &earlier))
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

fn is_lasting(flag: &str) -> bool {
    LASTING_FLAGS.iter().any(|start| flag.starts_with(start))
}
