//! Finds the objects of a stack.

use std::sync::Arc;

use orch_project::history::Outcome;
use orch_project::record::Member;

use super::index;
use super::kinds::State;
use crate::base::ids::{FileId, NetworkId, ServiceId};
use crate::objects::backups::{DeploymentStamp, ProjectStamp};
use crate::objects::project_data::RestorePoint;
use crate::objects::token::stack_of;
use crate::objects::volume::OldCopy;
use crate::objects::{
    HistoryEntry, HistoryKey, Network, Service, ServiceSpec, Stack, StackPlan, StoredFile,
};

impl State {
    /// The record of the project with this name.
    pub fn stack_by_name(&self, name: &str) -> Option<&Arc<Stack>> {
        self.stacks.get(name)
    }

    /// The record of a service's project, if it belongs to one.
    pub fn project_of(&self, service: &Service) -> Option<&Arc<Stack>> {
        self.stack_by_name(stack_of(&service.spec.labels)?)
    }

    /// What that record says about the service.
    pub fn member(&self, service: &Service) -> Option<&Member> {
        self.project_of(service)?
            .record
            .services
            .get(&service.spec.name)
    }

    /// Whether a plan has yet to put a project's restored volumes in place.
    pub fn is_being_restored(&self, stack: &str) -> bool {
        let mut plans = self.unfinished_plans();
        plans.any(|stored| stored.stack == stack && stored.plan.is_replacing())
    }

    /// Whether a command for the stack is in progress.
    pub fn has_plan(&self, stack: &str) -> bool {
        self.unfinished_plans().any(|stored| stored.stack == stack)
    }

    /// The service with exactly this name, if it belongs to the stack.
    pub fn stack_service(&self, stack: &str, name: &str) -> Option<&Arc<Service>> {
        self.service_by_name(name).filter(|service| {
            service.spec.name == name && stack_of(&service.spec.labels) == Some(stack)
        })
    }

    /// The services of a stack.
    pub fn stack_services(&self, stack: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        index::of(
            &self.index.stack_services,
            stack.to_owned(),
            ServiceId::LOWEST,
        )
        .filter_map(|id| self.service(id))
    }

    /// The networks of a stack.
    pub fn stack_networks(&self, stack: &str) -> impl Iterator<Item = &Arc<Network>> + use<'_> {
        index::of(
            &self.index.stack_networks,
            stack.to_owned(),
            NetworkId::LOWEST,
        )
        .filter_map(|id| self.network(id))
    }

    /// The secrets and configs of a stack.
    pub fn stack_files(&self, stack: &str) -> impl Iterator<Item = &Arc<StoredFile>> + use<'_> {
        index::of(&self.index.stack_files, stack.to_owned(), FileId::LOWEST)
            .filter_map(|id| self.file(id))
    }

    /// The remembered deployments of a stack, the newest first.
    pub fn history(&self, stack: &str) -> impl Iterator<Item = &Arc<HistoryEntry>> + use<'_> {
        let key = |number| HistoryKey {
            stack: stack.to_owned(),
            number,
        };
        let entries = self.history_entries.range(key(0)..=key(u64::MAX));
        entries.rev().map(|(_, entry)| entry)
    }

    /// The newest deployment of a stack that has served, or may still do so.
    pub fn running_deployment(&self, stack: &str) -> Option<&Arc<HistoryEntry>> {
        self.history(stack).find(|entry| {
            entry.specs.is_some()
                || matches!(entry.outcome, Outcome::InProgress | Outcome::Succeeded)
        })
    }

    /// What a snapshot of one of a stack's volumes records now.
    pub fn project_stamp(&self, stack: &str) -> ProjectStamp {
        let deployment = self.running_deployment(stack).map(|entry| DeploymentStamp {
            began_at: entry.meta.created_at,
            number: entry.key.number,
            commit: entry.origin.commit.clone(),
        });
        ProjectStamp {
            stack: stack.to_owned(),
            deployment,
            set: None,
        }
    }

    /// The copies of a restore point that still are old copies, with their volumes' names.
    pub fn kept_copies<'a>(
        &'a self,
        point: &'a RestorePoint,
    ) -> impl Iterator<Item = (&'a String, &'a OldCopy)> {
        let copies = point.intact_copies();
        copies.filter_map(|(name, id)| Some((name, self.volume(name)?.kept_copy(id)?)))
    }

    /// The specs that rollbacks can return to. Their images and files must stay.
    pub fn restorable_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        let kept = self
            .history_entries()
            .filter_map(|entry| entry.specs.as_ref());
        let replaced = self
            .stacks()
            .flat_map(|stack| stack.restore_points())
            .filter_map(|point| Some(&point.deployment.as_ref()?.specs));
        kept.chain(replaced).flat_map(|specs| specs.values())
    }

    /// The plans of all stacks that have steps left.
    pub fn unfinished_plans(&self) -> impl Iterator<Item = &Arc<StackPlan>> {
        self.plan_inputs()
            .filter_map(|input| self.stack_plan(&input.id))
    }

    /// The volumes that nodes are deleting for the plans of a stack.
    pub fn volumes_being_deleted(&self, stack: &str) -> impl Iterator<Item = &String> {
        let plans = self
            .unfinished_plans()
            .filter(move |stored| stored.stack == stack);
        plans
            .filter_map(|stored| stored.plan.deletion())
            .flat_map(|(_, names)| names)
    }

    /// The specs that plans have yet to deploy. What they refer to must stay.
    pub fn planned_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.unfinished_plans().flat_map(|stored| {
            let pending = stored.plan.pending_services().into_iter();
            pending.filter_map(|name| Some(&self.plan_input(&stored.id)?.services.get(&name)?.spec))
        })
    }
}
