//! Finds the volumes and tasks that are connected by mounts and placement groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::base::ids::ServiceId;
use crate::objects::volume::VolumeUser;
use crate::objects::{Service, Task, Volume};
use crate::store::State;

/// Tracked volumes that must be on one node, and the replicas that must run there.
#[derive(Debug, Default)]
pub struct Group {
    volumes: BTreeMap<String, Arc<Volume>>,
    users: BTreeSet<VolumeUser>,
}

impl Group {
    /// The group of the volumes with these names.
    pub fn of<'a>(state: &State, names: impl IntoIterator<Item = &'a String>) -> Self {
        let mut group = Self::default();
        let mut next: Vec<_> = names.into_iter().filter_map(|n| state.volume(n)).collect();
        while let Some(volume) = next.pop() {
            let known = (group.volumes).insert(volume.name.clone(), Arc::clone(volume));
            if known.is_some() {
                continue;
            }
            let services = volume.users.iter();
            let services = services.filter_map(|user| state.service(&user.service));
            let members = services.flat_map(|service| state.group_of(service));
            let members = members.map(|member| VolumeUser {
                service: member.id.clone(),
                slot: None,
            });
            for user in volume.users.iter().cloned().chain(members) {
                if group.users.insert(user.clone()) {
                    let mut volumes = Vec::from_iter(state.volumes_of(&user.service));
                    volumes.retain(|of| of.users.iter().any(|other| overlaps(&user, other)));
                    next.extend(volumes);
                }
            }
        }
        group
    }

    /// Its volumes, by name.
    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> + Clone {
        self.volumes.values()
    }

    /// Its replicas.
    pub fn users(&self) -> &BTreeSet<VolumeUser> {
        &self.users
    }

    /// Whether a user's request waits for one of its volumes. That goes before automatic
    /// operations.
    pub fn has_requests(&self) -> bool {
        self.volumes().any(|volume| !volume.queue.is_empty())
    }

    /// The services with replicas in it.
    pub fn services<'a>(&self, state: &'a State) -> Vec<&'a Arc<Service>> {
        let ids: BTreeSet<&ServiceId> = self.users.iter().map(|user| &user.service).collect();
        ids.into_iter().filter_map(|id| state.service(id)).collect()
    }

    /// The tasks of its replicas, ended ones included.
    pub fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Arc<Task>> {
        let services = self.services(state).into_iter();
        let tasks = services.flat_map(|service| state.tasks_of(Some(&service.id)));
        tasks.filter(|task| self.includes(task)).collect()
    }

    /// Splits volumes into the sets that tasks connect by their mounts.
    pub(crate) fn split_by_task(volumes: Vec<&Arc<Volume>>) -> Vec<Vec<&Arc<Volume>>> {
        let mut parts: Vec<Vec<&Arc<Volume>>> = Vec::new();
        for volume in volumes {
            let connected = parts.extract_if(.., |part| {
                let mut users = part.iter().flat_map(|other| &other.users);
                users.any(|user| volume.users.iter().any(|own| overlaps(own, user)))
            });
            let merged = connected.flatten().chain([volume]).collect();
            parts.push(merged);
        }
        parts
    }

    fn includes(&self, task: &Task) -> bool {
        let replica = task.service().zip(super::replica(task));
        replica.is_some_and(|(service, (_, slot))| {
            [None, Some(slot)].into_iter().any(|slot| {
                let service = service.clone();
                self.users.contains(&VolumeUser { service, slot })
            })
        })
    }
}

fn overlaps(one: &VolumeUser, other: &VolumeUser) -> bool {
    one.service == other.service && one.slot.zip(other.slot).is_none_or(|(a, b)| a == b)
}
