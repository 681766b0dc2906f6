//! What a member needs of its host: the container engine, the data plane, and room on the disk.
//! Tests of the life cycle put something else in the place of [`ThisHost`].

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use orch_core::base::ids::NodeId;
use orch_core::objects::node::NodeDescription;
use orch_dataplane::DataAddress;
use orchd_node::agent::{self, AgentContext};
use orchd_node::engine::EngineError;
use orchd_node::netplane::NetPlane;
use orchd_node::options::Options;
use orchd_trust::disk;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{LifecycleError, preflight};

/// The work on a request to the host.
pub(super) type Work<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The host of a member.
pub(super) trait Host: Send + Sync {
    /// Refuses the role if the host lacks something, with the reason and what the user can do.
    fn check(&self, role: preflight::Role) -> Work<'_, Result<(), LifecycleError>>;

    /// Describes the host, whose address for tunnel packets is `data_path`.
    fn describe(&self, data_path: DataAddress) -> Work<'_, Result<NodeDescription, EngineError>>;

    /// Runs the tasks of a node until `stop` is cancelled. Then everything stays as it is.
    fn run_agent(
        &self,
        agent: AgentContext,
        stop: CancellationToken,
    ) -> Work<'static, anyhow::Result<()>>;

    /// Waits until the data plane follows an assignment. Returns false if it never will.
    fn carries_packets(&self) -> Work<'_, bool>;

    /// Removes what a cluster runs on the host. `node` is `None` if the membership is unreadable.
    fn clean_up<'a>(&'a self, node: Option<&'a NodeId>) -> Work<'a, anyhow::Result<()>>;

    /// Says that the disk of the state folder is full, if it is.
    fn shortage(&self) -> Option<String>;
}

/// The host that orchd runs on.
pub(super) struct ThisHost {
    pub options: Arc<Options>,
    pub plane: watch::Receiver<Option<NetPlane>>,
}

impl Host for ThisHost {
    fn check(&self, role: preflight::Role) -> Work<'_, Result<(), LifecycleError>> {
        Box::pin(preflight::check(&self.options, role))
    }

    fn describe(&self, data_path: DataAddress) -> Work<'_, Result<NodeDescription, EngineError>> {
        Box::pin(agent::describe(&self.options, data_path))
    }

    fn run_agent(
        &self,
        agent: AgentContext,
        stop: CancellationToken,
    ) -> Work<'static, anyhow::Result<()>> {
        Box::pin(agent::run(agent, stop))
    }

    fn carries_packets(&self) -> Work<'_, bool> {
        let mut planes = self.plane.clone();
        Box::pin(async move {
            let plane = match planes.wait_for(Option::is_some).await {
                Ok(plane) => plane.clone(),
                Err(_) => None,
            };
            let Some(plane) = plane else { return false };
            plane.applied().wait_for(Option::is_some).await.is_ok()
        })
    }

    fn clean_up<'a>(&'a self, node: Option<&'a NodeId>) -> Work<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let owner = orchd_node::migrate::unconverted_owner(&self.options);
            agent::cleanup(&self.options, node.or(owner.as_ref())).await
        })
    }

    fn shortage(&self) -> Option<String> {
        disk::shortage(std::slice::from_ref(&self.options.state_dir))
    }
}
