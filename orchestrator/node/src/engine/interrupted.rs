//! Containers that the engine stopped because it shut down itself, for an upgrade or a reboot.
//!
//! Most programs exit with code 0 then, although they have not finished. If their tasks counted as
//! complete, the restart condition `on-failure` would leave services down, and jobs half done.

use std::collections::{BTreeSet, HashMap};
use std::time::SystemTime;

use bollard::models::EventMessage;
use bollard::query_parameters::{EventsOptionsBuilder, ListContainersOptionsBuilder};
use futures_util::TryStreamExt as _;
use orch_core::tasks::agent::{Container, ContainerState};

use super::{CALL_TIMEOUT, Engine, EngineError, labels};

/// The engine keeps this many events in memory. If it has fewer, they go back to its start.
const REMEMBERED_EVENTS: usize = 256;

/// The ids of containers that exited before the engine last started. This includes
/// those that ended long ago, which is harmless: their tasks have their final state already.
#[derive(Debug, Default)]
pub struct Interrupted(BTreeSet<String>);

impl Engine {
    /// The task containers that the engine's last shutdown may have stopped.
    pub async fn interrupted_containers(&self) -> Result<Interrupted, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let filters = HashMap::from([("status", vec!["exited"]), ("label", vec![labels::TASK_ID])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters);
        let exited = docker.list_containers(Some(options.build())).await;
        let exited = exited.map_err(self.error())?;
        // With live restore, a shutdown stops no container.
        if exited.is_empty()
            || docker
                .info()
                .await
                .map_err(self.error())?
                .live_restore_enabled
                == Some(true)
        {
            return Ok(Interrupted::default());
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let until = format!("{}.{:09}", now.as_secs(), now.subsec_nanos());
        let options = EventsOptionsBuilder::new().since("1").until(&until).build();
        let events = docker.events(Some(options)).try_collect().await;
        let exited = exited.into_iter().filter_map(|container| container.id);
        Ok(Interrupted::among(
            exited.collect(),
            events.map_err(self.error())?,
        ))
    }
}

impl Interrupted {
    /// The `exited` containers that an engine with these `events` has provably not started.
    fn among(mut exited: BTreeSet<String>, events: Vec<EventMessage>) -> Self {
        if events.len() >= REMEMBERED_EVENTS {
            return Self::default();
        }
        let starts = events
            .into_iter()
            .filter(|event| event.action.as_deref() == Some("start"));
        for id in starts.filter_map(|event| event.actor?.id) {
            exited.remove(&id);
        }
        Self(exited)
    }

    /// Marks an interrupted container, so that its task fails.
    pub fn mark(&mut self, mut container: Container) -> Container {
        if let ContainerState::Ended(exit) = &mut container.state {
            exit.is_interrupted = self.0.contains(&container.id) && exit.error.is_empty();
        } else {
            // Its next end is its own.
            self.0.remove(&container.id);
        }
        container
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(action: &str, id: &str) -> EventMessage {
        serde_json::from_value(json!({"Action": action, "Actor": {"ID": id}})).unwrap()
    }

    fn interrupted(events: Vec<EventMessage>) -> Vec<String> {
        let exited = ["new", "old"].map(str::to_owned).into();
        Interrupted::among(exited, events).0.into_iter().collect()
    }

    #[test]
    fn only_containers_from_before_the_engines_start_are_interrupted() {
        assert_eq!(
            interrupted(vec![event("start", "new"), event("rename", "old")]),
            ["old"]
        );
    }

    #[test]
    fn exit_code_is_trusted_if_the_engine_may_have_dropped_events() {
        assert!(interrupted(vec![event("exec_die", "other"); REMEMBERED_EVENTS]).is_empty());
    }
}
