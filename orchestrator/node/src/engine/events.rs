//! Events of the engine's containers.

use std::collections::HashMap;
use std::time::SystemTime;

use bollard::models::EventActor;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::{Stream, StreamExt as _};
use orch_core::base::ids::{NodeId, TaskId};

use super::{CALL_TIMEOUT, Engine, EngineError, labels, task_of};

/// Events after which the state of a task's container has changed. Health events have the new
/// health after a colon.
const ACTIONS: [&str; 10] = [
    "create",
    "rename",
    "start",
    "kill",
    "die",
    "stop",
    "destroy",
    "pause",
    "unpause",
    "health_status",
];

/// Events after which a container may have other names: those of its service in a Swarm depend on
/// its health, and on whether it is being stopped.
const NAMING_ACTIONS: [&str; 4] = ["connect", "rename", "health_status", "kill"];

/// An event of a task's container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    /// The task.
    pub task: TaskId,
    /// The engine's id of its container.
    pub container: String,
    /// The exit code of its process, if that has ended.
    pub exit_code: Option<i64>,
    /// The signal that its process got, if the event reports one.
    pub signal: Option<i32>,
}

impl Engine {
    /// Events of this node's task containers since `since`, to the second. The stream ends,
    /// usually with an error, when the engine goes away.
    pub fn container_events(
        &self,
        node: &NodeId,
        since: SystemTime,
    ) -> Result<impl Stream<Item = Result<ContainerEvent, EngineError>> + Unpin, EngineError> {
        let filters = HashMap::from([
            ("type", vec!["container".to_owned()]),
            ("label", vec![format!("{}={node}", labels::NODE_ID)]),
            ("event", ACTIONS.map(str::to_owned).to_vec()),
        ]);
        self.events(filters, since, container_event)
    }

    /// Ids of containers that may have other names, since `since`, to the second. The stream ends,
    /// usually with an error, when the engine goes away.
    pub fn naming_events(
        &self,
        since: SystemTime,
    ) -> Result<impl Stream<Item = Result<String, EngineError>> + Unpin, EngineError> {
        let filters = HashMap::from([
            ("type", vec!["network".to_owned(), "container".to_owned()]),
            ("event", NAMING_ACTIONS.map(str::to_owned).to_vec()),
        ]);
        self.events(filters, since, naming_event)
    }

    pub(super) fn events<T>(
        &self,
        filters: HashMap<&str, Vec<String>>,
        since: SystemTime,
        read: impl Fn(EventActor) -> Option<T>,
    ) -> Result<impl Stream<Item = Result<T, EngineError>> + Unpin, EngineError> {
        let since = since
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let options = EventsOptionsBuilder::new()
            .since(&since.to_string())
            .filters(&filters)
            .build();
        let events = self.docker(CALL_TIMEOUT)?.events(Some(options));
        let socket = self.clone();
        Ok(Box::pin(events.filter_map(move |event| {
            std::future::ready(match event {
                Ok(event) => event.actor.and_then(&read).map(Ok),
                Err(error) => Some(Err(socket.error()(error))),
            })
        })))
    }
}

/// The id of the event's container. An event of a network has it in its attributes.
fn naming_event(actor: EventActor) -> Option<String> {
    let attributes = actor.attributes.unwrap_or_default();
    attributes.get("container").cloned().or(actor.id)
}

/// `None` when the container's labels are not those of a task.
fn container_event(actor: EventActor) -> Option<ContainerEvent> {
    let attributes = actor.attributes?;
    let exit_code = attributes.get("exitCode");
    let signal = attributes.get("signal");
    Some(ContainerEvent {
        task: task_of(
            attributes.get("name").map_or("", String::as_str),
            &attributes,
        )?,
        container: actor.id?,
        exit_code: exit_code.and_then(|code| code.parse().ok()),
        signal: signal.and_then(|signal| signal.parse().ok()),
    })
}
