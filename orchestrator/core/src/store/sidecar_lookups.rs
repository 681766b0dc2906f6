//! Finds the sidecars of a service, and the owners of a sidecar.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::index;
use super::kinds::State;
use crate::base::ids::{ServiceId, TaskId};
use crate::objects::service::ServiceMode;
use crate::objects::token::stack_of;
use crate::objects::{Service, ServiceSpec, Task};

fn is_global(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob)
}

fn are_of_one_stack(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    stack_of(&one.labels) == stack_of(&other.labels)
}

/// The services in `open`, and all that `next` leads to from there, in ID order. Ends in a cycle.
fn closure<'a>(
    mut open: Vec<&'a Arc<Service>>,
    next: impl Fn(&'a Service) -> Vec<&'a Arc<Service>>,
) -> Vec<&'a Arc<Service>> {
    let mut found = BTreeMap::new();
    while let Some(service) = open.pop() {
        if found.insert(&service.id, service).is_none() {
            open.extend(next(service));
        }
    }
    found.into_values().collect()
}

impl State {
    /// The service that a sidecar means by this name. It never joins one of another stack.
    pub(crate) fn owner(&self, sidecar: &ServiceSpec, name: &str) -> Option<&Arc<Service>> {
        self.service_by_name(name)
            .filter(|owner| are_of_one_stack(&owner.spec, sidecar))
    }

    fn direct_owners(&self, sidecar: &ServiceSpec) -> Vec<&Arc<Service>> {
        let names = sidecar.task.owners().into_iter();
        names.filter_map(|name| self.owner(sidecar, name)).collect()
    }

    /// The services whose namespaces this one joins, directly or through others.
    pub(crate) fn owners_of(&self, sidecar: &ServiceSpec) -> Vec<&Arc<Service>> {
        closure(self.direct_owners(sidecar), |owner| {
            self.direct_owners(&owner.spec)
        })
    }

    fn direct_sidecars(&self, owner: &ServiceSpec) -> Vec<&Arc<Service>> {
        let ids = index::of(&self.index.sidecars, owner.name.clone(), ServiceId::LOWEST);
        ids.filter_map(|id| self.service(id))
            .filter(|sidecar| are_of_one_stack(&sidecar.spec, owner))
            .collect()
    }

    /// The services that join this one's namespaces, directly or through others.
    pub(crate) fn sidecars_of(&self, owner: &ServiceSpec) -> Vec<&Arc<Service>> {
        closure(self.direct_sidecars(owner), |sidecar| {
            self.direct_sidecars(&sidecar.spec)
        })
    }

    /// The specs of those, and of the direct ones that a plan has yet to deploy. A plan creates a
    /// sidecar only when its owner runs.
    pub(crate) fn expected_sidecars(&self, owner: &ServiceSpec) -> Vec<&ServiceSpec> {
        let deployed = self.sidecars_of(owner).into_iter();
        let planned = self.planned_specs().filter(|spec| {
            spec.task.owners().contains(&owner.name) && are_of_one_stack(spec, owner)
        });
        deployed
            .map(|sidecar| &sidecar.spec)
            .chain(planned)
            .collect()
    }

    /// The tasks that have not ended, and whose specs name this owner. Those of their services may
    /// no longer do so.
    pub(crate) fn tasks_joining(&self, owner: &str) -> impl Iterator<Item = &Arc<Task>> + use<'_> {
        let ids = index::of(&self.index.joining, owner.to_owned(), TaskId::LOWEST);
        ids.filter_map(|id| self.task(id))
    }

    /// The task whose network namespace a sidecar's task has joined, unless that is gone.
    pub fn network_owner(&self, task: &Task) -> Option<&Arc<Task>> {
        let name = task.spec.namespaces().network.as_ref()?;
        self.task(&task.joined.get(name)?.task)
    }

    /// The service whose addresses and policy this one has: itself, or the one at the end of its
    /// chain of owners.
    pub fn network_holder<'a>(&'a self, service: &'a Arc<Service>) -> &'a Arc<Service> {
        let owner = |sidecar: &&'a Arc<Service>| {
            let name = sidecar.spec.task.namespaces().network.as_ref()?;
            self.owner(&sidecar.spec, name)
        };
        // The limit ends a circle, which the leader refuses anyway.
        let chain = std::iter::successors(Some(service), owner);
        chain
            .take(self.owners_of(&service.spec).len() + 1)
            .last()
            .unwrap_or(service)
    }

    /// The services of a service's placement group, itself included; none if it has no group. A
    /// label makes a group, and so do shared namespaces.
    pub(crate) fn group_of(&self, service: &Service) -> impl Iterator<Item = &Arc<Service>> {
        let mut members = self.group_neighbors(service);
        if !self.index.sidecars.is_empty() {
            let is_joined = |member: &&Arc<Service>| !self.partners(&member.spec).is_empty();
            if members.iter().any(is_joined) {
                members = closure(members, |member| self.group_neighbors(member));
            }
        }
        members.into_iter()
    }

    fn group_neighbors(&self, service: &Service) -> Vec<&Arc<Service>> {
        let group = service.spec.options().group.clone().into_iter();
        let ids = group.flat_map(|group| index::of(&self.index.groups, group, ServiceId::LOWEST));
        let labeled = ids.filter_map(|id| self.service(id));
        labeled.chain(self.partners(&service.spec)).collect()
    }

    /// Its direct owners and sidecars. Global services are on every node, and so need no group.
    fn partners(&self, spec: &ServiceSpec) -> Vec<&Arc<Service>> {
        if self.index.sidecars.is_empty() || is_global(spec) {
            return Vec::new();
        }
        let mut partners = self.direct_owners(spec);
        partners.extend(self.direct_sidecars(spec));
        partners.retain(|partner| !is_global(&partner.spec));
        partners
    }

    /// The part of a task through which it could act without a lease. A sidecar sends through its
    /// owner's interfaces, so the lease must be able to silence that too.
    pub(crate) fn fencing_obstacle(&self, task: &Task) -> Option<String> {
        let own = task.spec.fencing_obstacle();
        let (None, Some(name)) = (&own, &task.spec.namespaces().network) else {
            return own;
        };
        let service = task.service().and_then(|id| self.service(id));
        let is_fenced = self.network_owner(task).is_some_and(|owner| {
            let mut members = service.into_iter().flat_map(|own| self.group_of(own));
            members.any(|member| Some(&member.id) == owner.service())
                && self.fencing_obstacle(owner).is_none()
        });
        (!is_fenced).then(|| format!("the network of {name}"))
    }
}
