//! The process of a task, as its primary check and its port probe reach it.

use std::io;
use std::net::IpAddr;

use orch_core::base::ids::TaskId;
use orch_core::objects::Task;
use orch_core::tasks::agent::{Container, ContainerState};
use tokio::net::TcpSocket;

use crate::task_socket;

/// The running process of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TaskProcess {
    pub task: TaskId,
    pub container: String,
    /// The address at which published ports and routes reach it.
    pub address: IpAddr,
    pid: i64,
}

impl TaskProcess {
    /// `None` unless the container runs.
    pub fn new(task: &Task, container: &Container) -> Option<Self> {
        let ContainerState::Running { pid, .. } = container.state else {
            return None;
        };
        let addresses = task
            .attachments
            .iter()
            .flat_map(|attachment| task.addresses_of(attachment));
        Some(Self {
            task: task.id.clone(),
            container: container.id.clone(),
            address: addresses.min_by_key(IpAddr::is_ipv6)?,
            pid,
        })
    }

    /// A socket that can connect to its address.
    pub async fn socket(&self) -> io::Result<TcpSocket> {
        task_socket::open(&self.container, self.pid, self.address).await
    }
}
