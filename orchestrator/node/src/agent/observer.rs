//! Watches the task containers on the engine.
//!
//! A single task does this, so that two observations of one container never come in the wrong
//! order. It follows the engine's events, inspects the containers that they name, and lists all
//! containers whenever the engine was away. It also lists them regularly, because an engine drops
//! events if a client does not take them at once. A container that the engine does not answer about
//! keeps its last observation.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::tasks::agent::Container;
use orchd_loops::{Loop, round};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::inheritance::Heirs;
use crate::engine::{ContainerEvent, Engine, EngineError, Inspections, TaskContainer};

/// Pause before an engine that is away is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time after which everything is listed again.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Maximum number of waiting observations, and of waiting requests.
const QUEUE: usize = 64;

/// What the observer has seen.
#[derive(Debug)]
pub enum Observation {
    /// The tasks of this node that have a container. The state of each container follows.
    All {
        /// The ids of the containers.
        containers: BTreeMap<TaskId, String>,
        /// Whether the engine answers for the first time, or again.
        engine_is_back: bool,
    },
    /// One task's container, or that there is none.
    One(TaskId, Option<Container>),
    /// One task has inherited its container at this time. The state of that follows.
    Inherited(TaskId, Timestamp),
    /// One task's process got this signal.
    Signalled(TaskId, i32),
    /// One task's process ended with this code; the engine has not cleaned up yet.
    Exited(TaskId, i64),
}

/// A request to look at one task's container.
#[derive(Debug)]
pub struct Look {
    /// The task.
    pub task: TaskId,
    /// Id or name of its container.
    pub container: String,
}

/// The channels between the tasks' owner and the observer.
pub struct Observer {
    /// Observations, in their order.
    pub seen: mpsc::Receiver<Observation>,
    /// Requests to inspect a container.
    pub looks: mpsc::Sender<Look>,
}

/// Returns the channels, and the observer, which the caller must start.
pub fn observe(engine: Engine, node: NodeId, heirs: Heirs) -> (Observer, impl Loop) {
    let (found, seen) = mpsc::channel(QUEUE);
    let (looks, requests) = mpsc::channel(QUEUE);
    (
        Observer { seen, looks },
        Watcher {
            engine,
            node,
            heirs,
            look_again: LOOK_AGAIN,
            found,
            requests,
        },
    )
}

/// The inspections under way, by task.
type Looks = Inspections<TaskId, Option<TaskContainer>>;

/// Why watching stopped.
enum Stop {
    /// The engine is away.
    Engine(EngineError),
    /// The observations have no receiver any more.
    NoListeners,
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

struct Watcher {
    engine: Engine,
    node: NodeId,
    heirs: Heirs,
    look_again: Duration,
    found: mpsc::Sender<Observation>,
    requests: mpsc::Receiver<Look>,
}

impl Loop for Watcher {
    async fn run(&mut self) {
        let mut away = false;
        loop {
            match self.watch(&mut away).await {
                Stop::NoListeners => return,
                Stop::Engine(error) => {
                    if !std::mem::replace(&mut away, true) {
                        tracing::warn!(%error, "the container engine is unavailable; waiting for it");
                    }
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl Watcher {
    async fn watch(&mut self, away: &mut bool) -> Stop {
        match self.follow(away).await {
            Ok(()) => Stop::NoListeners,
            Err(stop) => stop,
        }
    }

    /// Lists everything, then follows events and requests.
    async fn follow(&mut self, away: &mut bool) -> Result<(), Stop> {
        // A task that is missing from the list counts as ended, and its successor starts.
        self.engine.stop_forgotten(&self.node).await?;
        // The events begin before the list: some may be repeated, but none is missed.
        let mut events = self
            .engine
            .container_events(&self.node, SystemTime::now())?;
        let mut interrupted = self.engine.interrupted_containers().await?;
        let mut inspections = Inspections::default();
        round(self.list(&mut inspections, true)).await?;
        if std::mem::replace(away, false) {
            tracing::info!("the container engine is back");
        }
        let mut again = tokio::time::interval_at(Instant::now() + self.look_again, self.look_again);
        loop {
            tokio::select! {
                _ = again.tick() => round(self.list(&mut inspections, false)).await?,
                event = events.next() => match event {
                    Some(event) => round(self.report(event?, &mut inspections)).await?,
                    None => return Err(self.hung_up().into()),
                },
                request = self.requests.recv() => match request {
                    Some(look) => self.inspect(look, &mut inspections),
                    None => return Ok(()),
                },
                (task, seen) = inspections.next() => {
                    let mut container = seen.filter(|seen| seen.task == task);
                    if let Some(at) = container.as_mut().and_then(|it| self.heirs.correct(it)) {
                        self.send(Observation::Inherited(task.clone(), at)).await?;
                    }
                    let container = container.map(|seen| interrupted.mark(seen.container));
                    self.send(Observation::One(task, container)).await?;
                }
            }
        }
    }

    /// Lists all containers, and begins to inspect them.
    async fn list(&self, inspections: &mut Looks, engine_is_back: bool) -> Result<(), Stop> {
        let containers = self.engine.task_containers(&self.node).await?;
        self.send(Observation::All {
            containers: containers.clone(),
            engine_is_back,
        })
        .await?;
        for (task, container) in containers {
            if engine_is_back {
                let engine = self.engine.clone();
                inspections.begin(task, move || {
                    let (engine, container) = (engine.clone(), container.clone());
                    async move { engine.meet_task_container(&container).await }
                });
            } else if !inspections.is_under_way(&task) {
                self.inspect(Look { task, container }, inspections);
            }
        }
        Ok(())
    }

    /// Passes on what an event says, and inspects its container if there is more to know.
    async fn report(&self, event: ContainerEvent, inspections: &mut Looks) -> Result<(), Stop> {
        let (task, container) = (event.task, event.container);
        if let Some(signal) = event.signal {
            return self.send(Observation::Signalled(task, signal)).await;
        }
        // Inspecting the container takes until the engine has cleaned up.
        if let Some(code) = event.exit_code {
            self.send(Observation::Exited(task.clone(), code)).await?;
        }
        self.inspect(Look { task, container }, inspections);
        Ok(())
    }

    fn inspect(&self, Look { task, container }: Look, inspections: &mut Looks) {
        let engine = self.engine.clone();
        inspections.begin(task, move || {
            let (engine, container) = (engine.clone(), container.clone());
            async move { engine.inspect_task_container(&container).await }
        });
    }

    async fn send(&self, observation: Observation) -> Result<(), Stop> {
        self.found
            .send(observation)
            .await
            .map_err(|_| Stop::NoListeners)
    }

    fn hung_up(&self) -> EngineError {
        self.engine.unreachable("it hung up")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::body::Body;
    use axum::extract::Request;
    use axum::response::{IntoResponse, Response};
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    /// Answers as an engine that has two containers from the second list on. It holds the lock of
    /// the first one, and sends no events.
    async fn answer(path: String, lists: Arc<AtomicUsize>) -> Response {
        if path.ends_with("/events") {
            return Body::from_stream(futures_util::stream::pending::<Result<String, String>>())
                .into_response();
        }
        let labels = |task| json!({ "com.docker.swarm.task.id": TaskId::from_random(task) });
        if path.ends_with("/containers/json") {
            let list = match lists.fetch_add(1, Ordering::Relaxed) {
                // The first request asks for interrupted containers.
                0 | 1 => json!([]),
                _ => json!([
                    { "Id": "locked", "Labels": labels(6) },
                    { "Id": "free", "Labels": labels(7) },
                ]),
            };
            return Json(list).into_response();
        }
        if path.contains("locked") {
            return std::future::pending().await;
        }
        let state = json!({ "Status": "exited", "ExitCode": 1 });
        let container = json!({ "Id": "free", "Config": { "Labels": labels(7) }, "State": state });
        Json(container).into_response()
    }

    #[tokio::test]
    async fn containers_are_observed_without_events_and_while_another_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let lists = Arc::new(AtomicUsize::new(0));
        let engine = Router::new().fallback(move |request: Request| {
            answer(request.uri().path().to_owned(), Arc::clone(&lists))
        });
        let serving = tokio::spawn(async move { axum::serve(listener, engine).await });
        let (found, mut seen) = mpsc::channel(QUEUE);
        let (_looks, requests) = mpsc::channel(QUEUE);
        let mut watcher = Watcher {
            engine: Engine::new(&socket),
            node: NodeId::from_random(1),
            heirs: Heirs::below(dir.path()),
            look_again: Duration::from_millis(1),
            found,
            requests,
        };
        let watching = tokio::spawn(async move { watcher.run().await });
        let mut lists = Vec::new();
        let (task, container) = loop {
            match seen.recv().await.unwrap() {
                Observation::All {
                    containers,
                    engine_is_back,
                } => lists.push((containers.into_keys().collect::<Vec<_>>(), engine_is_back)),
                Observation::One(task, container) => break (task, container),
                other @ (Observation::Inherited(..)
                | Observation::Signalled(..)
                | Observation::Exited(..)) => {
                    panic!("{other:?}")
                }
            }
        };
        let both = [6, 7].map(TaskId::from_random);
        assert_eq!(lists[0], (Vec::new(), true), "the engine is back once");
        assert!(
            lists[1..]
                .iter()
                .all(|list| *list == (both.to_vec(), false))
        );
        assert_eq!(
            (task, container.unwrap().id.as_str()),
            (both[1].clone(), "free")
        );
        watching.abort();
        serving.abort();
    }
}
