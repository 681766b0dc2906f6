//! What a cluster refuses during an upgrade, and which older nodes it works with.
//!
//! There is one rule: nothing new is asked of a node with the previous release, because it may
//! misread it. What keeps services running, stops them, brings them back or secures them always
//! works.

use std::sync::Arc;

use orch_project::request::{Operation, Verb};

use crate::base::ids::NodeId;
use crate::cluster::level::{self, Level};
use crate::control::stack::StackCommand;
use crate::control::{AddressCommand, Command, ControlError, HttpCommand, VolumeCommand};
use crate::objects::node::NodeDescription;
use crate::objects::operation::Request;
use crate::objects::service::ServiceMode;
use crate::objects::{Node, ServiceSpec};
use crate::store::State;

/// Maximum of nodes that an error message names.
const NAMED: usize = 3;

/// Fails if an upgrade is in progress, and the command must wait for its end.
pub(crate) fn check(state: &State, command: &Command) -> Result<(), ControlError> {
    let mut older = level::awaited(state);
    if older.is_empty() {
        return Ok(());
    }
    if let Command::Volume(command) = command {
        older.retain(|node| transfers_data(state, command, node));
        return refuse("moves or copies no volume on or to an older node", &older);
    }
    if changes_spec(state, command) {
        return check_new_spec(state);
    }
    if let Command::Stack(StackCommand::Submit(submission)) = command
        && submission.request.stop_timeout_seconds.is_some()
    {
        return refuse("takes no --timeout, which older nodes would ignore", &older);
    }
    Ok(())
}

/// Fails if an upgrade is in progress.
pub(crate) fn check_new_spec(state: &State) -> Result<(), ControlError> {
    refuse("takes no new or changed specs", &level::awaited(state))
}

/// Fails if a node is too old to get a session, and so an assignment.
pub fn check_session(description: &NodeDescription) -> Result<(), ControlError> {
    if description.level >= Level::PREVIOUS {
        return Ok(());
    }
    Err(ControlError::FailedPrecondition(format!(
        "orchd {} on {} is too old for this cluster: install orchd {} there",
        description.orchd,
        description.hostname,
        env!("CARGO_PKG_VERSION")
    )))
}

/// Fails unless an orchd of this level can read the log that this leader writes.
pub(crate) fn check_manager(node: &Node, level: Level) -> Result<(), ControlError> {
    if level >= Level::CURRENT {
        return Ok(());
    }
    Err(ControlError::FailedPrecondition(format!(
        "orchd on {} is too old for a manager of this swarm: upgrade it first",
        node.name()
    )))
}

fn refuse(limit: &str, older: &[&Arc<Node>]) -> Result<(), ControlError> {
    if older.is_empty() {
        return Ok(());
    }
    let hosts = older.iter().flat_map(|node| &node.description).take(NAMED);
    let mut named =
        Vec::from_iter(hosts.map(|host| format!("{} has {}", host.hostname, host.orchd)));
    if older.len() > NAMED {
        named.push(format!("and {} more", older.len() - NAMED));
    }
    Err(ControlError::FailedPrecondition(format!(
        "during an upgrade, the cluster {limit}: {}. Finish the upgrade to orchd {} with \
         \"orchctl node add --upgrade\"",
        named.join(", "),
        env!("CARGO_PKG_VERSION")
    )))
}

fn changes_spec(state: &State, command: &Command) -> bool {
    match command {
        Command::CreateService { .. }
        | Command::CreateNetwork(_)
        | Command::RestrictNetwork { .. }
        | Command::SwitchEncryption { .. }
        | Command::Address(AddressCommand::Create { .. })
        | Command::Http(HttpCommand::Enable { .. } | HttpCommand::SetMiddleware { .. }) => true,
        Command::UpdateService { id, spec, .. } => state
            .service(id)
            .is_some_and(|service| !only_scales_or_restarts(&service.spec, spec)),
        // Its other settings, and the rotations of tokens and keys, concern only the leader.
        Command::UpdateCluster { spec, .. } => state
            .cluster()
            .is_some_and(|cluster| cluster.spec.labels != spec.labels),
        Command::Stack(StackCommand::Submit(submission)) => matches!(
            &submission.request.operation,
            Operation::Deploy(deployment)
                if matches!(deployment.verb, Verb::Up | Verb::Create | Verb::Run | Verb::Swarm)
        ),
        // Secrets and configs are only content, and backups and recoveries need new ones.
        Command::CreateFile { .. }
        | Command::LabelFile { .. }
        | Command::ReplaceFile { .. }
        | Command::RemoveFile(_)
        | Command::RollbackService { .. }
        | Command::PromoteService { .. }
        | Command::RunService(_)
        | Command::StartService(_)
        | Command::RemoveService(_)
        | Command::Sleep(_)
        | Command::ForceSleep(_)
        | Command::Wake(_)
        | Command::Stack(_)
        | Command::Rebalance(_)
        | Command::AcceptVolumes { .. }
        | Command::RevertVolumes { .. }
        | Command::Volume(_)
        | Command::Address(_)
        | Command::Http(_)
        | Command::Token(_)
        | Command::Backup(_)
        | Command::Receiver(_)
        | Command::Ban(_)
        | Command::RemoveNetwork(_)
        | Command::PutArtifact(_)
        | Command::RemoveImage(_)
        | Command::UpdateNode { .. }
        | Command::RemoveNode { .. } => false,
    }
}

fn only_scales_or_restarts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut new = new.clone();
    new.task.force_update = old.task.force_update;
    if let (ServiceMode::Replicated { .. }, ServiceMode::Replicated { .. }) = (&old.mode, &new.mode)
    {
        new.mode = old.mode.clone();
    }
    new == *old
}

/// Whether a command may move or copy a volume on `node`, or to it.
fn transfers_data(state: &State, command: &VolumeCommand, node: &Node) -> bool {
    let is_owner = |name| state.volume(name).and_then(|it| it.owner()) == Some(&node.id);
    let may_be_target =
        |to: &Option<NodeId>| to.as_ref().map_or(node.is_open(), |to| *to == node.id);
    match command {
        VolumeCommand::Move { name, to } | VolumeCommand::Enqueue(Request::Move { name, to }) => {
            is_owner(name) || may_be_target(to)
        }
        VolumeCommand::Clone { name, .. } => is_owner(name),
        VolumeCommand::Backup { .. }
        | VolumeCommand::Verify(_)
        | VolumeCommand::Restore(_)
        | VolumeCommand::Enqueue(_)
        | VolumeCommand::Cancel(_)
        | VolumeCommand::Adopt { .. }
        | VolumeCommand::Forget(_)
        | VolumeCommand::RemoveOldCopies(_)
        | VolumeCommand::Remove(_) => false,
    }
}
