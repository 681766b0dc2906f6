//! Takes a stack's objects up into its [`Record`], because any client can change single ones.

use std::collections::BTreeSet;

use orch_common::labels::sleep::{AFTER, DEPENDS_ON};

use crate::labels::{
    ANONYMOUS, DIRECTORY, IMAGE, NAMESPACE, ONE_OFF, PROJECT, SERVICE, adopted_volumes,
    owner_of_anonymous,
};
use crate::mounts::Mount;
use crate::record::{Member, MemberKind, OwnedVolume, Record};
use crate::{Labels, Names};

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
    /// See [`Record::configs`].
    pub configs: Names,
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
            if !member.is_one_off() {
                let mounts = service.mounts.iter().map(|(mount, _)| mount.clone());
                self.data.set(&member.key, mounts.collect());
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
        self.configs.clone_from(&objects.configs);
        // A revert that was deployed must not count when the newer image returns.
        self.next_images.reverts.retain(|reference, _| {
            let mut services = objects.services.iter();
            services.any(|service| service.labels.get(IMAGE) == Some(reference))
        });
    }

    fn take_up_mount(&mut self, stack: &str, member: &mut Member, mount: &Mount, names: &Names) {
        let labels = &mount.volume_options.labels;
        if labels.get(NAMESPACE).is_none_or(|owner| owner != stack) {
            if !member.is_one_off() {
                self.disown(stack, names);
            }
            return;
        } else if mount.is_read_only_files() {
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
        // Also those of the slots that it does not have now.
        for name in adopted_volumes(&mount.source).into_values() {
            self.volumes.entry(name).or_insert(volume.clone());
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
}
