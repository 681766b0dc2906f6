//! Decides whether a caller's rights allow a command.
//!
//! The leader decides in the transaction that runs the command, so neither the token nor the
//! object can change in between. A deployer may touch an object only if it could have created it
//! both as it is and as it will be.

mod backups;
mod clones;
mod container;
mod pattern;
mod service;
mod sidecars;
mod stack;
#[cfg(test)]
mod tests;
mod verdict;

use orch_project::data::SnapshotAddress;
use serde::{Deserialize, Serialize};

pub use service::drop_short_aliases;
use stack::Deployer;
use verdict::{Verdict, all, forbidden, needs_operator};

use super::stack::StackCommand;
use super::{Command, ControlError, VolumeCommand};
use crate::base::ids::{PlanId, ServiceId, TokenId};
use crate::base::time::Timestamp;
use crate::cluster::cluster_backup::separation;
use crate::objects::operation::Request;
use crate::objects::task::TaskOwner;
use crate::objects::token::{Rights, Role};
use crate::objects::{Artifact, FileKind, ImageRef, NetworkSpec, Service, ServiceSpec, Task};
use crate::store::State;

/// Something that a deployment is going to create or use.
#[derive(Debug, Clone, Copy)]
pub enum StackPart<'a> {
    /// The stack's own name.
    Name,
    /// A service, as for [`Actor::authorize_draft`].
    Service(&'a ServiceSpec),
    /// A network that it creates.
    Network(&'a NetworkSpec),
    /// The name of a secret or config that it creates.
    File(&'a str),
    /// The name of one that must exist.
    ExternalFile(FileKind, &'a str),
    /// The name of an image that it pushes.
    Image(&'a str),
}

/// On whose behalf a command runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The token that must still be valid.
    pub token: Option<TokenId>,
    /// What the caller may do.
    pub rights: Rights,
}

/// A command with the caller for whom it runs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Delegated {
    /// The caller.
    pub actor: Actor,
    /// What it asks for.
    pub command: Command,
}

impl Actor {
    /// A caller without a token.
    pub fn with_role(role: Role) -> Self {
        Self {
            token: None,
            rights: Rights::of(role),
        }
    }

    /// Whether there is nothing to check, so that a leader of any release can run its commands.
    pub fn is_unrestricted(&self) -> bool {
        self.token.is_none() && self.rights.role == Role::Admin
    }

    /// The caller with the rights that its token has now. They may have changed since its request.
    pub(super) fn current(&self, state: &State, now: Timestamp) -> Result<Self, ControlError> {
        let Some(id) = &self.token else {
            return Ok(self.clone());
        };
        let Some(token) = state.token(id).filter(|token| !token.is_expired(now)) else {
            let reason = "the token was revoked or has expired";
            return Err(ControlError::PermissionDenied(reason.to_owned()));
        };
        Ok(Self {
            token: None,
            rights: token.rights.clone(),
        })
    }

    /// Fails unless the caller may run this command.
    pub fn authorize(&self, state: &State, now: Timestamp, command: &Command) -> Verdict {
        if self.token.is_some() {
            return self.current(state, now)?.authorize(state, now, command);
        }
        let (role, needed) = (self.rights.role, lowest_role(state, command));
        if !role.includes(needed) {
            let field = if let Command::UpdateNode { .. } = command {
                "Role"
            } else {
                "Command"
            };
            return Err(forbidden(
                field,
                format!("this change needs the role {needed}"),
            ));
        }
        // A deployer could guess passwords with this, and cannot back up to a secret of its own.
        if let Command::CreateFile { spec, .. } | Command::ReplaceFile { spec, .. } = command
            && role.includes(Role::Operator)
        {
            separation::check_file(state, spec).map_err(ControlError::InvalidArgument)?;
        }
        self.as_deployer(state, |deployer| deployer.check_command(command))
    }

    /// Fails if the caller could not deploy a spec. A draft lists only the networks that exist
    /// already, so one without any is not taken to be on `ingress`.
    pub fn authorize_draft(&self, state: &State, spec: &ServiceSpec) -> Verdict {
        self.as_deployer(state, |deployer| {
            let stack = deployer.of(&spec.labels)?;
            let without_networks = all([
                stack.check_draft(spec),
                deployer.check_owners(spec),
                deployer.check_retention(spec),
            ]);
            if spec.networks().is_empty() {
                return without_networks;
            }
            let old = state.service_by_name(&spec.name);
            all([
                without_networks,
                stack.check_networks(spec),
                stack.check_new_aliases(old.map(AsRef::as_ref), spec),
            ])
        })
    }

    /// Fails if the caller could not deploy a part of a stack.
    pub fn authorize_part(&self, state: &State, stack: &str, part: StackPart<'_>) -> Verdict {
        self.as_deployer(state, |deployer| {
            let stack = deployer.stack(Some(stack))?;
            match part {
                StackPart::Name => Ok(()),
                StackPart::Service(spec) => {
                    self.authorize_draft(state, spec)?;
                    let old = state.service_by_name(&spec.name);
                    old.map_or(Ok(()), |old| deployer.check_existing(old))
                }
                StackPart::Network(spec) => deployer.check_network(spec),
                StackPart::File(name) => stack.check_name("Name", name),
                StackPart::ExternalFile(kind, name) => stack.check_external_file(kind, name),
                StackPart::Image(name) => deployer.check_push(name),
            }
        })
    }

    /// A test for the names of the volumes that the caller may list.
    pub fn volume_filter<'a>(&'a self, state: &'a State) -> impl Fn(&str) -> bool + 'a {
        let deployer = Deployer::new(state, &self.rights);
        move |name| self.rights.role != Role::Deployer || deployer.check_any_volume(name).is_ok()
    }

    /// Fails unless the caller may run processes in a task. A task keeps the spec that it was made
    /// from, which may allow more than its service's current one.
    pub fn authorize_shell(&self, state: &State, task: &Task) -> Verdict {
        self.as_deployer(state, |deployer| {
            let TaskOwner::Service { id, .. } = &task.owner else {
                return Err(needs_operator("Task", "a standalone container"));
            };
            let mut spec = service(state, id)?.spec.clone();
            spec.task = (*task.spec).clone();
            deployer.check_service(&spec)
        })
    }

    /// Fails unless the caller may open a shell in every task that a connection may reach.
    pub fn authorize_forward(&self, state: &State, service: &Service) -> Verdict {
        self.as_deployer(state, |deployer| deployer.check_existing(service))?;
        state
            .tasks_of(Some(&service.id))
            .filter(|task| !task.status.state.is_terminal())
            .try_for_each(|task| self.authorize_shell(state, task))
    }

    /// Fails unless the caller may list or remove a volume of a stack.
    pub fn authorize_volume(&self, state: &State, stack: &str, name: &str) -> Verdict {
        self.as_deployer(state, |deployer| {
            deployer.stack(Some(stack))?.check_volume("names", name)
        })
    }

    /// Fails unless the caller may make a branch of a stack.
    pub fn authorize_data_source(&self, state: &State, stack: &str) -> Verdict {
        self.as_deployer(state, |deployer| deployer.check_data_source(stack))
    }

    /// Fails unless the caller may fill the volume `name` with the data of `source`.
    pub fn authorize_clone(&self, state: &State, source: &String, name: &str) -> Verdict {
        self.as_deployer(state, |deployer| deployer.check_clone(source, name))
    }

    /// Fails unless the caller may have a node read the repository of a snapshot that it may copy.
    pub fn authorize_snapshot(&self, state: &State, snapshot: &SnapshotAddress) -> Verdict {
        self.as_deployer(state, |deployer| deployer.check_snapshot(snapshot))
    }

    /// Whether an image or an archive is among those that the caller may list.
    pub fn owns_artifact(&self, state: &State, artifact: &Artifact) -> bool {
        let owned = self.as_deployer(state, |deployer| {
            let is_own = |name: &String| deployer.check_image_name(name).is_ok();
            let is_used = |service: &Service| {
                let container = &service.spec.task.container;
                let mut used = container.archives().chain(container.pinned_digest());
                deployer.of(&service.spec.labels).is_ok() && used.any(|id| id == artifact.id)
            };
            let owns = artifact.names.iter().any(is_own) || state.services().any(|it| is_used(it));
            owns.then_some(())
                .ok_or_else(|| needs_operator("Image", "this image"))
        });
        owned.is_ok()
    }

    /// Whether a service's stored registry login may be used for the image of a new spec. A
    /// deployer could otherwise send it to its own registry, or pull other images with it.
    pub fn may_reuse_login(&self, old: &ServiceSpec, new: &ServiceSpec) -> bool {
        self.rights.role != Role::Deployer || has_same_repository(old, new)
    }

    fn as_deployer(&self, state: &State, check: impl FnOnce(&Deployer<'_>) -> Verdict) -> Verdict {
        match self.rights.role == Role::Deployer {
            true => check(&Deployer::new(state, &self.rights)),
            false => Ok(()),
        }
    }
}

/// The lowest role that may run a command on any object.
fn lowest_role(state: &State, command: &Command) -> Role {
    match command {
        Command::CreateService { .. }
        | Command::UpdateService { .. }
        | Command::RollbackService { .. }
        | Command::PromoteService { .. }
        | Command::RunService(_)
        | Command::StartService(_)
        | Command::Sleep(_)
        | Command::ForceSleep(_)
        | Command::Wake(_)
        | Command::Stack(
            StackCommand::Submit(_)
            | StackCommand::Backup(_)
            | StackCommand::NoteImages { .. }
            | StackCommand::Cancel { .. },
        )
        | Command::AcceptVolumes { .. }
        | Command::RevertVolumes { .. }
        | Command::RemoveService(_)
        | Command::CreateNetwork(_)
        | Command::RemoveNetwork(_)
        | Command::RestrictNetwork { .. }
        | Command::CreateFile { .. }
        | Command::LabelFile { .. }
        | Command::ReplaceFile { .. }
        | Command::RemoveFile(_)
        | Command::PutArtifact(_)
        | Command::RemoveImage(_)
        | Command::Volume(
            VolumeCommand::Remove(_)
            | VolumeCommand::Clone { .. }
            | VolumeCommand::Backup { .. }
            | VolumeCommand::Enqueue(Request::Backup { .. }),
        ) => Role::Deployer,
        Command::Ban(_) => Role::Bouncer,
        // A manager has all keys.
        Command::UpdateNode { id, spec, .. }
            if state
                .node(id)
                .is_some_and(|node| node.spec.role != spec.role) =>
        {
            Role::Admin
        }
        Command::Rebalance(_)
        | Command::Stack(StackCommand::Restore(_))
        | Command::Volume(_)
        | Command::Address(_)
        | Command::Http(_)
        | Command::SwitchEncryption { .. }
        | Command::UpdateNode { .. }
        | Command::RemoveNode { .. } => Role::Operator,
        Command::UpdateCluster { .. }
        | Command::Token(_)
        | Command::Receiver(_)
        | Command::Stack(
            StackCommand::ReportDeletion { .. } | StackCommand::ForgetCheckpoint { .. },
        )
        | Command::Backup(_) => Role::Admin,
    }
}

impl Deployer<'_> {
    fn check_command(&self, command: &Command) -> Verdict {
        let state = self.state;
        match command {
            Command::CreateService { spec, .. } => self.check_change(None, spec, true),
            Command::UpdateService {
                id,
                spec,
                credentials,
                ..
            } => self.check_change(Some(service(state, id)?), spec, credentials.is_some()),
            Command::RollbackService { id, .. } => {
                let old = service(state, id)?;
                let previous = old.previous_spec.as_deref();
                self.check_change(Some(old), previous.unwrap_or(&old.spec), false)
            }
            Command::PromoteService { id, .. }
            | Command::RunService(id)
            | Command::StartService(id)
            | Command::AcceptVolumes { id, .. }
            | Command::RevertVolumes { id, .. }
            | Command::RemoveService(id) => self.check_existing(service(state, id)?),
            Command::Sleep(group) | Command::ForceSleep(group) | Command::Wake(group) => {
                self.stack(Some(group))?;
                state
                    .sleepers(group)
                    .try_for_each(|member| self.check_existing(member))
            }
            Command::Stack(StackCommand::Cancel { stack, id }) => self.check_cancel(stack, id),
            // Each step of a plan is checked as a command of its own.
            Command::Stack(command) => self.stack(Some(command.stack())).map(drop),
            Command::CreateNetwork(spec) => self.check_network(spec),
            Command::RemoveNetwork(id) | Command::RestrictNetwork { id, .. } => {
                let network = state.network(id);
                network.map_or(Ok(()), |network| self.check_network(&network.spec))
            }
            Command::CreateFile { spec, .. } => self.check_file(&spec.name, &spec.labels),
            Command::LabelFile { id, labels, .. } => self.check_file_change(id, Some(labels)),
            Command::ReplaceFile { id, spec, .. } => self.check_file_change(id, Some(&spec.labels)),
            Command::RemoveFile(id) => self.check_file_change(id, None),
            Command::PutArtifact(upload) => {
                if let Some(stack) = &upload.stack {
                    self.stack(Some(stack))?;
                }
                upload.name.iter().try_for_each(|it| self.check_push(it))
            }
            Command::RemoveImage(name) => self.check_push(name),
            Command::Volume(VolumeCommand::Remove(name)) => self.check_any_volume(name),
            Command::Volume(VolumeCommand::Clone { name, new_name }) => {
                self.check_clone(name, new_name)
            }
            Command::Volume(
                VolumeCommand::Backup { name, repository }
                | VolumeCommand::Enqueue(Request::Backup { name, repository }),
            ) => self.check_backup(name, repository.as_deref()),
            Command::Volume(_)
            | Command::Rebalance(_)
            | Command::Backup(_)
            | Command::Receiver(_)
            | Command::Ban(_)
            | Command::Address(_)
            | Command::Http(_)
            | Command::SwitchEncryption { .. }
            | Command::UpdateNode { .. }
            | Command::RemoveNode { .. }
            | Command::UpdateCluster { .. }
            | Command::Token(_) => Err(needs_operator("Command", "this change")),
        }
    }

    /// An operator's plan may be about to change services that the deployer must not touch.
    fn check_cancel(&self, stack: &str, id: &PlanId) -> Verdict {
        self.stack(Some(stack))?;
        let stored = self.state.stack_plan(id);
        if stored.is_some_and(|stored| stored.plan.is_replacing()) {
            return Err(needs_operator("Command", "canceling a restore"));
        }
        let pending = stored.map(|stored| stored.plan.pending_services());
        let mut services = pending
            .iter()
            .flatten()
            .filter_map(|name| self.state.stack_service(stack, name));
        services.try_for_each(|service| self.check_existing(service))
    }

    fn check_change(&self, old: Option<&Service>, new: &ServiceSpec, has_login: bool) -> Verdict {
        old.map_or(Ok(()), |old| self.check_existing(old))?;
        all([
            self.check_service(new),
            self.check_retention(new),
            self.of(&new.labels)?.check_new_aliases(old, new),
        ])?;
        let kept = old.filter(|old| old.credentials.is_some() && !has_login);
        match kept.is_none_or(|old| has_same_repository(&old.spec, new)) {
            true => Ok(()),
            false => Err(forbidden(
                container::field("Image"),
                "using the service's stored registry login for another repository needs the role \
                 operator: send a login with --with-registry-auth",
            )),
        }
    }
}

fn has_same_repository(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let [old, new] = [old, new].map(|spec| ImageRef::parse(&spec.task.container.image));
    old.repository == new.repository
}

fn service<'a>(state: &'a State, id: &ServiceId) -> Result<&'a Service, ControlError> {
    let found = state.service(id).map(AsRef::as_ref);
    found.ok_or_else(|| ControlError::not_found("service", id))
}
