//! Users' changes as values that can be sent: any manager accepts them, the leader runs them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::membership::backup_schedule;
use super::membership::receiver::{self, ReceiverCommand};
use super::membership::upgrade;
use super::networking::floating;
use super::networking::{ban, http, policy};
use super::services::sleep;
use super::services::stopped;
use super::stack::{self, StackCommand};
use super::volumes::volume_lifecycle;
use super::{AddressCommand, TokenCommand, VolumeCommand, token};
use super::{BackupCommand, BanCommand, HttpCommand};
use super::{
    ControlError, NewSecrets, Switch, Upload, accept_volumes, create_file, create_network,
    create_service, give_credentials, label_file, promote_service, put_artifact, rebalance,
    remove_file, remove_image, remove_network, remove_node, remove_service, replace_file,
    revert_volumes, rollback_service, run_service, start_service, switch_encryption,
    update_cluster, update_node, update_service,
};
use crate::base::ids::{FileId, NetworkId, NodeId, ServiceId};
use crate::cluster::consensus::Group;
use crate::networking::allocate::fixed;
use crate::objects::{
    ClusterSpec, FileKind, FileSpec, Labels, NetworkSpec, NodeSpec, RegistryCredentials,
    ServiceSpec, SleepPhase,
};
use crate::store::{State, Tx};

/// A change that a user requests. `version` is that of the object as the user has seen it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[allow(
    missing_docs,
    reason = "the fields are those of the functions of the same names"
)]
pub enum Command {
    /// [`create_service`], [`give_credentials`]
    CreateService {
        spec: Box<ServiceSpec>,
        credentials: Option<RegistryCredentials>,
    },
    /// [`update_service`], [`give_credentials`]
    UpdateService {
        id: ServiceId,
        version: u64,
        spec: Box<ServiceSpec>,
        credentials: Option<RegistryCredentials>,
    },
    /// [`rollback_service`]
    RollbackService { id: ServiceId, version: u64 },
    /// [`promote_service`]
    PromoteService { id: ServiceId, version: u64 },
    /// [`run_service`]
    RunService(ServiceId),
    /// [`start_service`]
    StartService(ServiceId),
    /// Lets the sleep group with this name fall asleep.
    Sleep(String),
    /// The same, even if that cuts off its clients.
    ForceSleep(String),
    /// Wakes it.
    Wake(String),
    /// A plan for a Compose project.
    Stack(StackCommand),
    /// [`rebalance`]
    Rebalance(Vec<ServiceId>),
    /// [`accept_volumes`]
    AcceptVolumes { id: ServiceId, slot: Option<u64> },
    /// [`revert_volumes`]
    RevertVolumes {
        id: ServiceId,
        slot: u64,
        node: NodeId,
    },
    /// A change of a tracked volume.
    Volume(VolumeCommand),
    /// A change of a floating IP.
    Address(AddressCommand),
    /// A change of HTTPS by host name.
    Http(HttpCommand),
    /// A change of the tokens, or of the API over TLS.
    Token(TokenCommand),
    /// A change of the cluster's own backups.
    Backup(BackupCommand),
    /// A change of the receivers of notifications.
    Receiver(ReceiverCommand),
    /// A change of the bans.
    Ban(BanCommand),
    /// Sets or removes the label `orch.only`.
    RestrictNetwork { id: NetworkId, only: Option<String> },
    /// [`remove_service`]
    RemoveService(ServiceId),
    /// [`create_network`]
    CreateNetwork(Box<NetworkSpec>),
    /// [`remove_network`]
    RemoveNetwork(NetworkId),
    /// [`switch_encryption`]
    SwitchEncryption { id: NetworkId, step: Switch },
    /// [`create_file`]
    CreateFile { kind: FileKind, spec: FileSpec },
    /// [`label_file`]
    LabelFile {
        id: FileId,
        version: u64,
        labels: Labels,
    },
    /// [`replace_file`]
    ReplaceFile {
        id: FileId,
        version: u64,
        spec: FileSpec,
        except: BTreeSet<String>,
    },
    /// [`remove_file`]
    RemoveFile(FileId),
    /// [`put_artifact`]
    PutArtifact(Upload),
    /// [`remove_image`]
    RemoveImage(String),
    /// [`update_node`]
    UpdateNode {
        id: NodeId,
        version: u64,
        spec: NodeSpec,
    },
    /// [`remove_node`]
    RemoveNode { id: NodeId, force: bool },
    /// [`update_cluster`]
    UpdateCluster {
        version: u64,
        spec: Box<ClusterSpec>,
        secrets: Box<NewSecrets>,
    },
}

impl Command {
    /// Fails if it must wait for the end of an upgrade. [`run`] checks that too, but a leader with
    /// the previous release does not.
    pub fn check_upgrade(&self, state: &State) -> Result<(), ControlError> {
        upgrade::check(state, self)
    }
}

/// Runs a command; returns the id of the object or the number of the run that it created, if any.
/// `managers` is the raft group as its leader knows it.
pub fn run(
    tx: &mut Tx<'_>,
    command: Command,
    managers: &Group,
) -> Result<Option<String>, ControlError> {
    upgrade::check(tx, &command)?;
    if matches!(command, Command::Stack(_)) {
        return run_unrecorded(tx, command, managers);
    }
    stack::data::check_command(tx, &command)?;
    let before = State::clone(tx);
    let resumed = stopped::resumed_by(tx, &command);
    let is_update = matches!(command, Command::UpdateService { .. });
    let created = run_unrecorded(tx, command, managers)?;
    if let Some(id) = resumed {
        stopped::resume(tx, &id);
    }
    fixed::check_conflicts(&before, tx)?;
    stack::follow_command(tx, &before);
    if is_update {
        stack::note_added_protections(tx, &before);
    }
    Ok(created)
}

/// The same for a caller that updates the records of projects itself, after several commands.
pub(super) fn run_unrecorded(
    tx: &mut Tx<'_>,
    command: Command,
    managers: &Group,
) -> Result<Option<String>, ControlError> {
    let mut woken = deployed_groups(tx, &command);
    let created = apply(tx, command, managers)?;
    woken.retain(|group| tx.sleepers(group).next().is_some());
    woken.iter().try_for_each(|group| sleep::wake(tx, group))?;
    Ok(created)
}

/// The sleep groups of the service that a command deploys or starts, before and after it.
fn deployed_groups(state: &State, command: &Command) -> BTreeSet<String> {
    let mut specs: Vec<&ServiceSpec> = Vec::new();
    if let Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } = command {
        specs.push(spec);
    }
    if let Command::UpdateService { id, .. }
    | Command::RollbackService { id, .. }
    | Command::PromoteService { id, .. }
    | Command::RunService(id)
    | Command::StartService(id) = command
        && let Some(service) = state.service(id)
    {
        specs.push(&service.spec);
        let is_rollback = matches!(command, Command::RollbackService { .. });
        specs.extend(service.previous_spec.as_deref().filter(|_| is_rollback));
    }
    specs
        .into_iter()
        .filter_map(ServiceSpec::sleep_group)
        .map(str::to_owned)
        .collect()
}

fn apply(
    tx: &mut Tx<'_>,
    command: Command,
    managers: &Group,
) -> Result<Option<String>, ControlError> {
    match command {
        Command::Stack(command) => return stack::run(tx, command),
        Command::Sleep(group) => sleep::sleep(tx, &group, SleepPhase::Closing),
        Command::ForceSleep(group) => sleep::sleep(tx, &group, SleepPhase::Asleep),
        Command::Wake(group) => sleep::wake(tx, &group),
        Command::CreateService { spec, credentials } => {
            let id = create_service(tx, *spec)?;
            credentials.map_or(Ok(()), |it| give_credentials(tx, &id, it))?;
            return Ok(Some(id.to_string()));
        }
        Command::CreateNetwork(spec) => return Ok(Some(create_network(tx, *spec)?.into())),
        Command::CreateFile { kind, spec } => return Ok(Some(create_file(tx, kind, spec)?.into())),
        Command::LabelFile {
            id,
            version,
            labels,
        } => label_file(tx, &id, version, labels),
        Command::ReplaceFile {
            id,
            version,
            spec,
            except,
        } => return Ok(Some(replace_file(tx, &id, version, spec, &except)?.into())),
        Command::RemoveFile(id) => remove_file(tx, &id),
        Command::UpdateService {
            id,
            version,
            spec,
            credentials,
        } => {
            update_service(tx, &id, version, *spec)?;
            credentials.map_or(Ok(()), |it| give_credentials(tx, &id, it))
        }
        Command::RollbackService { id, version } => rollback_service(tx, &id, version),
        Command::PromoteService { id, version } => promote_service(tx, &id, version),
        Command::RunService(id) => return run_service(tx, &id).map(|run| Some(run.to_string())),
        Command::StartService(id) => start_service(tx, &id),
        Command::PutArtifact(upload) => put_artifact(tx, upload),
        Command::RemoveImage(name) => remove_image(tx, &name),
        Command::Rebalance(ids) => rebalance(tx, &ids),
        Command::AcceptVolumes { id, slot } => accept_volumes(tx, &id, slot),
        Command::RevertVolumes { id, slot, node } => revert_volumes(tx, &id, slot, &node),
        Command::Volume(order) => return Ok(volume_lifecycle::run(tx, order)?.map(String::from)),
        Command::Backup(change) => return Ok(backup_schedule::run(tx, change)?.map(String::from)),
        Command::Address(command) => floating::run(tx, command),
        Command::Http(command) => http::run(tx, command),
        Command::Token(command) => token::run(tx, command),
        Command::Receiver(command) => receiver::run(tx, command),
        Command::Ban(command) => ban::run(tx, &command),
        Command::RestrictNetwork { id, only } => policy::restrict_network(tx, &id, only),
        Command::RemoveService(id) => remove_service(tx, &id),
        Command::RemoveNetwork(id) => remove_network(tx, &id),
        Command::SwitchEncryption { id, step } => switch_encryption(tx, &id, step),
        Command::UpdateNode { id, version, spec } => update_node(tx, &id, version, spec, managers),
        Command::RemoveNode { id, force } => remove_node(tx, &id, force),
        Command::UpdateCluster {
            version,
            spec,
            secrets,
        } => update_cluster(tx, version, *spec, *secrets),
    }
    .map(|()| None)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A follower forwards commands to the leader, and either can run an older release.
    #[test]
    fn service_commands_keep_their_released_encoding() {
        let id = ServiceId::from_random(1);
        for released in [
            json!({ "RollbackService": { "id": id, "version": 2 } }),
            json!({ "PromoteService": { "id": id, "version": 2 } }),
            json!({ "RunService": id }),
            json!({ "StartService": id }),
            json!({ "Rebalance": [id] }),
            json!({ "AcceptVolumes": { "id": id, "slot": 1 } }),
            json!({ "RemoveService": id }),
        ] {
            let command: Command = serde_json::from_value(released.clone()).unwrap();
            assert_eq!(serde_json::to_value(command).unwrap(), released);
        }
    }
}
