//! Translates between a [`Record`] and the objects with the released [labels](crate::labels).

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::files::FILES_MODE;
use orch_common::labels::sleep::{AFTER, DEPENDS_ON};

use crate::labels::{
    ADOPTED, ANONYMOUS, CONTENT, DIRECTORY, FLAG, FLAGS, HOME, KEPT, MOUNTS, NAMESPACE, ONE_OFF,
    PROJECT, SERVICE, owner_of_anonymous,
};
use crate::record::{Member, MemberKind, Mount, OwnedVolume, Record, Removed};
use crate::{Labels, Names};

/// What the names of the flags begin with that outlive `down`.
const LASTING_FLAGS: [&str; 2] = ["backup", "recover"];

/// The objects of one stack.
#[derive(Debug, Clone, Default)]
pub struct Objects {
    /// The stack's name.
    pub stack: String,
    /// Its services.
    pub services: Vec<ServiceFacts>,
    /// Its networks.
    pub networks: Names,
    /// Its secrets.
    pub secrets: Names,
    /// The labels of its configs, by their names.
    pub configs: BTreeMap<String, Labels>,
    /// The labels of the config with its home node; empty without one.
    pub home: Labels,
}

/// What the record takes from a service.
#[derive(Debug, Clone, Default)]
pub struct ServiceFacts {
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// Its image, with or without a digest.
    pub image: String,
    /// See [`Record::artifacts`].
    pub artifacts: Names,
    /// See [`Member::created_at`].
    pub created_at: u64,
    /// See [`Member::is_stopped`].
    pub is_stopped: bool,
    /// Whether it is a job with a schedule.
    pub is_scheduled: bool,
    /// The label [`SERVICE`] of its containers.
    pub container_key: Option<String>,
    /// See [`Record::host_names`].
    pub host_names: Names,
    /// See [`Member::slots`].
    pub slots: BTreeSet<u64>,
    /// Its mounts, each with the names that its volume has for the service's tasks.
    pub mounts: Vec<(Mount, Names)>,
}

impl Objects {
    /// The name and the labels of the config that has [`Record::removed`].
    pub fn mounts_config(&self) -> Option<(&String, &Labels)> {
        self.configs
            .iter()
            .find(|(_, labels)| labels.contains_key(MOUNTS))
    }

    fn key_of(&self, service: &ServiceFacts) -> String {
        let short = service.name.strip_prefix(&format!("{}_", self.stack));
        let labeled = service.labels.get(SERVICE).map(String::as_str);
        labeled.or(short).unwrap_or(&service.name).to_owned()
    }

    fn member(&self, service: &ServiceFacts) -> Member {
        let labels = &service.labels;
        let kind = if labels.contains_key(ONE_OFF) {
            MemberKind::OneOff {
                service: service.container_key.clone(),
            }
        } else if service.is_scheduled {
            MemberKind::Scheduled
        } else {
            MemberKind::Regular
        };
        let earlier = labels
            .get(DEPENDS_ON)
            .into_iter()
            .flat_map(|names| names.split(','));
        let earlier = earlier.map(|name| format!("{}_{}", self.stack, name.trim()));
        Member {
            key: self.key_of(service),
            kind,
            dependencies: None,
            wakes_after: labels.contains_key(AFTER).then(|| earlier.collect()),
            created_at: service.created_at,
            is_stopped: service.is_stopped,
            is_suspended: false,
            slots: service.slots.clone(),
            volumes: Names::new(),
        }
    }
}

impl Record {
    /// Takes up the stack's current objects, and keeps what those do not say.
    pub fn take_up(&mut self, objects: &Objects) {
        let mut known = std::mem::take(&mut self.services);
        for service in &objects.services {
            let mut member = objects.member(service);
            if let Some(old) = known.remove(&service.name) {
                member.dependencies = old.dependencies;
                member.is_suspended = old.is_suspended;
            }
            for (mount, names) in &service.mounts {
                self.take_up_mount(&objects.stack, &mut member, mount, names);
            }
            let image = service.image.split('@').next().unwrap_or_default();
            let rest = image.strip_prefix(&objects.stack);
            if rest.is_some_and(|rest| rest.starts_with(['-', '_', '/'])) {
                self.images.insert(image.to_owned());
            }
            self.artifacts.extend(service.artifacts.iter().cloned());
            if service.host_names.is_empty() || member.is_one_off() {
                self.host_names.remove(&service.name);
            } else {
                self.host_names
                    .insert(service.name.clone(), service.host_names.clone());
            }
            self.services.insert(service.name.clone(), member);
        }
        self.networks.clone_from(&objects.networks);
        self.secrets.clone_from(&objects.secrets);
        self.take_up_configs(objects);
    }

    fn take_up_mount(&mut self, stack: &str, member: &mut Member, mount: &Mount, names: &Names) {
        let labels = &mount.volume_options.labels;
        if labels.get(NAMESPACE).is_none_or(|owner| owner != stack) {
            if !member.is_one_off() {
                self.disown(stack, names);
            }
            return;
        } else if is_read_only_files(mount) {
            return;
        }
        member.volumes.extend(names.iter().cloned());
        let volume = if let Some(path) = labels.get(DIRECTORY) {
            OwnedVolume::Directory(path.clone())
        } else if !labels.contains_key(ANONYMOUS) {
            OwnedVolume::Named(mount.source.clone())
        } else if mount.source.contains("{{") {
            OwnedVolume::Anonymous(member.key.clone())
        } else {
            // `volumes_from` has lent it from another service.
            return;
        };
        for name in names {
            self.volumes.insert(name.clone(), volume.clone());
        }
    }

    /// The labels on the nodes' disks cannot change, so they still say that these are the stack's.
    fn disown(&mut self, stack: &str, names: &Names) {
        for name in names {
            let may_be_own = match self.volumes.get(name) {
                Some(known) => matches!(known, OwnedVolume::Named(_)),
                None => name.starts_with(&format!("{stack}_")),
            };
            if may_be_own {
                self.volumes.insert(name.clone(), OwnedVolume::External);
            }
        }
    }

    fn take_up_configs(&mut self, objects: &Objects) {
        let is_kept = |name: &String| {
            [KEPT, MOUNTS]
                .iter()
                .any(|key| objects.configs[name].contains_key(*key))
        };
        (self.kept_configs, self.configs) = objects.configs.keys().cloned().partition(is_kept);
        self.home = objects.home.get(HOME).cloned();
        for (volume, key) in ever_adopted(&objects.home) {
            self.volumes
                .entry(volume)
                .or_insert(OwnedVolume::Anonymous(key));
        }
        self.unreadable = None;
        if let Some((name, labels)) = objects.mounts_config() {
            match Removed::parse(labels) {
                Ok(removed) => self.removed = removed,
                Err(error) => {
                    self.unreadable = Some(format!(
                        "cannot read the project's earlier mounts from config {name} ({error}): \
                         check that no data directory was renamed, run \"orchctl config rm \
                         {name}\", and repeat the backup flags"
                    ));
                }
            }
        }
    }

    /// Takes up a node's volume that is older than the record, by the labels on that node's disk.
    pub fn take_up_volume(&mut self, stack: &str, name: &str, labels: &Labels) {
        let mut owners = [NAMESPACE, PROJECT]
            .into_iter()
            .filter_map(|key| labels.get(key));
        if self.volumes.contains_key(name) || !owners.any(|owner| owner == stack) {
            return;
        }
        // Up to 0.5.0, a copy that was restored under another name got the labels of its source.
        let volume = if !name.starts_with(&format!("{stack}_")) {
            None
        } else if let Some(path) = labels.get(DIRECTORY) {
            Some(OwnedVolume::Directory(path.clone()))
        } else if labels.contains_key(ANONYMOUS) {
            owner_of_anonymous(name, stack).map(|key| OwnedVolume::Anonymous(key.to_owned()))
        } else {
            Some(OwnedVolume::Named(name.to_owned()))
        };
        self.volumes
            .extend(volume.map(|volume| (name.to_owned(), volume)));
    }

    /// Notes the mounts and flags of services that are being removed from `objects`. Returns the
    /// labels that [`Objects::mounts_config`] must get, if it needs a change.
    pub fn remember(&mut self, objects: &Objects, leaving: &Names) -> Option<Labels> {
        let mut services = Vec::from_iter(&objects.services);
        services.retain(|service| !service.labels.contains_key(ONE_OFF));
        let matters = |service: &&ServiceFacts| {
            !lasting_flags(&service.labels).is_empty()
                || data_mounts(service)
                    .iter()
                    .any(|mount| mode(mount).is_some())
        };
        let is_needed = self.removed != Removed::default() || services.iter().any(matters);
        if !is_needed
            || !services
                .iter()
                .any(|service| leaving.contains(&service.name))
        {
            return None;
        }
        for service in services {
            let key = objects.key_of(service);
            // A service without flags is listed too, so that it does not get those of the others.
            self.removed
                .flags
                .insert(key.clone(), lasting_flags(&service.labels));
            if leaving.contains(&service.name) {
                self.removed.set_mounts(key, data_mounts(service));
            }
        }
        if self.removed.flags.values().all(Labels::is_empty) {
            self.removed.flags.clear();
        }
        let is_outdated = match objects.mounts_config() {
            Some((_, labels)) => Removed::parse(labels).is_ok_and(|stored| stored != self.removed),
            None => true,
        };
        is_outdated.then(|| self.removed.to_labels(&objects.stack))
    }
}

impl Removed {
    fn parse(labels: &Labels) -> serde_json::Result<Self> {
        let json = |key: &str| labels.get(key).map_or("{}", String::as_str);
        Ok(Self {
            mounts: serde_json::from_str(json(MOUNTS))?,
            flags: serde_json::from_str(json(FLAGS))?,
        })
    }

    fn to_labels(&self, stack: &str) -> Labels {
        let labels = [
            (NAMESPACE, stack.to_owned()),
            (PROJECT, stack.to_owned()),
            (KEPT, String::new()),
            (MOUNTS, serde_json::json!(self.mounts).to_string()),
            (FLAGS, serde_json::json!(self.flags).to_string()),
        ];
        labels.map(|(key, value)| (key.to_owned(), value)).into()
    }

    /// All mounts of a volume record the latest version of the files that has reached it.
    fn set_mounts(&mut self, key: String, mut mounts: Vec<Mount>) {
        for mount in &mut mounts {
            let has_no_files =
                mode(mount) == Some("data") && !mount.volume_options.labels.contains_key(CONTENT);
            let labels = &mut mount.volume_options.labels;
            let recorded = self.mounts.values_mut().flatten();
            for earlier in recorded.filter(|earlier| earlier.source == mount.source) {
                if has_no_files {
                    labels.clone_from(&earlier.volume_options.labels);
                } else {
                    earlier.volume_options.labels.clone_from(labels);
                }
            }
        }
        self.mounts.insert(key, mounts);
        self.mounts.retain(|_, mounts| !mounts.is_empty());
    }
}

/// The volumes that a project has taken over from Docker Compose, each with its service's key.
/// `home` has the labels of the config with its home node.
fn ever_adopted(home: &Labels) -> Labels {
    // A deployer can write the configs of its stack, and must not choose what an operator deletes.
    if home.contains_key(NAMESPACE) {
        return Labels::new();
    }
    let adopted = home
        .iter()
        .filter_map(|(label, key)| Some((label.strip_prefix(ADOPTED)?.to_owned(), key.clone())));
    adopted.collect()
}

fn mode(mount: &Mount) -> Option<&str> {
    mount
        .volume_options
        .labels
        .get(FILES_MODE)
        .map(String::as_str)
}

/// Such a volume has no data, and nodes remove it when it is unused.
fn is_read_only_files(mount: &Mount) -> bool {
    mode(mount) == Some("read-only")
}

fn data_mounts(service: &ServiceFacts) -> Vec<Mount> {
    let mut mounts = Vec::from_iter(service.mounts.iter().map(|(mount, _)| mount.clone()));
    mounts.retain(|mount| !is_read_only_files(mount));
    for mount in mounts.iter_mut().filter(|mount| mode(mount).is_none()) {
        (mount.kind, mount.volume_options) = Default::default();
    }
    mounts
}

/// Those of a service's labels that have the flags for backups and recovery.
pub fn lasting_flags(labels: &Labels) -> Labels {
    let lasts = |flag: &str| LASTING_FLAGS.iter().any(|start| flag.starts_with(start));
    let mut flags = labels.clone();
    flags.retain(|label, _| label.strip_prefix(FLAG).is_some_and(lasts));
    flags
}
