//! Removes what the agent has left on this host.

use anyhow::Context as _;
use orch_core::base::ids::NodeId;
use orch_dataplane::DataPlane;
use orchd_trust::durable;
use tokio::task::JoinSet;

use super::files::Files;
use super::folder;
use super::hooks::HookRunner;
use super::inheritance::Heirs;
use super::saved::SavedAssignment;
use crate::engine::{Engine, EngineError};
use crate::options::Options;

/// Removes everything of the cluster from this host: containers of tasks, networks of the engine,
/// the data plane and the agent's files. Call it when the agent has ended. Without `node`, because
/// the membership cannot be read, the saved assignment shows which node the containers belong to.
///
/// # Errors
///
/// When something cannot be removed. Another call continues from there.
pub async fn cleanup(options: &Options, node: Option<&NodeId>) -> anyhow::Result<()> {
    let folder = folder(options);
    let engine = Engine::new(&options.engine_socket);
    let node = match node {
        Some(node) => Some(node.clone()),
        None => SavedAssignment::owner(&folder)?,
    };
    let containers = match node {
        Some(node) => remove_containers(&engine, &node).await,
        None => Ok(()),
    };
    let holders = engine.remove_holders().await;
    let networks = remove_networks(&engine).await;
    let data_plane = DataPlane::sweep(&options.bpf_dir).await;
    let files = Files::below(&options.run_dir).remove();
    let hooks = HookRunner::new(engine, &options.run_dir).remove();
    let heirs = Heirs::below(&options.run_dir).remove();
    // Everything was tried before the first error is returned.
    data_plane.context("cannot remove the data plane")?;
    containers.context("cannot remove the containers of this node's tasks")?;
    holders.context("cannot remove the container that holds sleeping stacks' volumes")?;
    networks.context("cannot remove the cluster's networks from the engine")?;
    files.context("cannot remove the secrets and configs of tasks")?;
    hooks.context("cannot remove the records of hooks")?;
    heirs.context("cannot remove the records of inherited containers")?;
    durable::remove(&folder).with_context(|| format!("cannot remove {}", folder.display()))
}

/// Stops and removes this node's task containers, all at once.
async fn remove_containers(engine: &Engine, node: &NodeId) -> Result<(), EngineError> {
    let mut removals = JoinSet::new();
    for container in engine.task_containers(node).await?.into_values() {
        let engine = engine.clone();
        removals.spawn(async move {
            if let Err(error) = engine.stop_container(&container, None).await {
                tracing::warn!(container, %error, "cannot stop a container; killing it");
            }
            engine.remove_container(&container).await
        });
    }
    removals.join_all().await.into_iter().collect()
}

/// Removes the engine's copies of cluster networks, after disconnecting all containers from them.
async fn remove_networks(engine: &Engine) -> Result<(), EngineError> {
    let mut result = Ok(());
    for network in engine.cluster_networks().await? {
        let removed = match engine.disconnect_all(&network.id).await {
            Ok(()) => engine.remove_network(&network.id).await,
            Err(error) => Err(error),
        };
        // If one cannot be removed, the others still are.
        result = result.and(removed);
    }
    result
}
