//! Starts containers again that could not start while orchd was away.
//!
//! An engine tries to start each container once when it boots. Without orchd, those on cluster
//! networks fail, and the engine leaves them like that.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orchd_loops::Periodic;
use tokio::time::Instant;

use super::ledger::Records;
use super::{Node, PluginError};
use crate::engine::{Engine, FallenContainer, Inspected};

/// Pause between two looks at the engine's containers, and before a container's second attempt.
const PAUSE: Duration = Duration::from_secs(5);
/// Longest pause between two attempts to start a container.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of containers that start at the same time.
const AT_ONCE: usize = 8;

/// Starts the engine's containers that have failed because orchd did not answer.
pub struct Restarter {
    node: Arc<Node>,
    retries: Retries,
    inspected: Inspected,
    has_run: bool,
}

impl Restarter {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            retries: Retries::default(),
            inspected: Inspected::default(),
            has_run: false,
        }
    }
}

impl Periodic for Restarter {
    const PERIOD: Duration = PAUSE;
    /// It may start every container of the host.
    const IS_LONG: bool = true;

    async fn round(&mut self) {
        self.has_run = true;
        let (node, retries) = (&self.node, &self.retries);
        // Endpoints that are recorded later belong to containers that a user has started.
        let before = node.ledger.records();
        match node.engine.fallen_containers(&mut self.inspected).await {
            Ok(fallen) => {
                let start = |container| restart(node, &node.engine, &before, retries, container);
                stream::iter(retries.due(fallen, Instant::now()))
                    .for_each_concurrent(AT_ONCE, start)
                    .await;
            }
            Err(error) => tracing::debug!(%error, "cannot look for containers that did not start"),
        }
    }

    /// The first round is due at once.
    async fn woken(&mut self) {
        if self.has_run {
            std::future::pending().await
        }
    }
}

async fn restart(
    node: &Node,
    engine: &Engine,
    before: &Arc<Records>,
    retries: &Retries,
    FallenContainer { id, name }: FallenContainer,
) {
    // Others may have taken minutes to start, and a user may have started this one.
    match engine.fallen(&id).await {
        Ok(Some(_)) => {}
        Ok(None) => return,
        Err(error) => {
            tracing::debug!(name, %error, "cannot look at a container that did not start");
            return;
        }
    }
    if let Err(error) = node.forget_container(&name, before).await {
        tracing::warn!(name, %error, "cannot remove the old endpoints of a container");
    }
    match engine.start_container(&id).await {
        Ok(()) => tracing::info!(
            name,
            "restarted a container that failed while orchd was unavailable"
        ),
        Err(error) => {
            let is_first = retries.note_failure(&id, Instant::now());
            if is_first {
                tracing::warn!(
                    name,
                    %error,
                    "cannot restart a container; will retry. To keep it stopped, use `docker \
                     update --restart=no NAME`"
                );
            }
        }
    }
}

/// When containers that did not start are tried again, by their ids. The engine does not note that
/// a user wants to keep such a container stopped, so attempts must cost little.
#[derive(Debug, Default)]
struct Retries(Mutex<BTreeMap<String, Retry>>);

#[derive(Debug, Clone, Copy)]
struct Retry {
    due: Instant,
    /// Time from the last attempt to this one.
    pause: Duration,
}

impl Retries {
    /// The containers whose next attempt is due. Forgets those that are no longer in `fallen`.
    fn due(&self, mut fallen: Vec<FallenContainer>, now: Instant) -> Vec<FallenContainer> {
        let mut known = self.known();
        known.retain(|id, _| fallen.iter().any(|container| container.id == *id));
        fallen.retain(|container| {
            let retry = known.get(&container.id);
            // The next round would be too late.
            retry.is_none_or(|retry| retry.due < now + PAUSE)
        });
        fallen
    }

    /// Doubles the pause of a container that did not start. Returns whether this is its first
    /// failure.
    fn note_failure(&self, id: &str, now: Instant) -> bool {
        let mut known = self.known();
        let before = known.get(id).map(|retry| retry.pause);
        let pause = before.map_or(PAUSE, |pause| PAUSE_MAX.min(pause * 2));
        let due = now + pause;
        known.insert(id.to_owned(), Retry { due, pause });
        before.is_none()
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Retry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Removes what a container has had on record since `before`: the engine could not report its
    /// end. Its addresses and ports are then free for its next start.
    async fn forget_container(&self, name: &str, before: &Arc<Records>) -> Result<(), PluginError> {
        let (name, before) = (name.to_owned(), Arc::clone(before));
        let forget = move |records: &mut Records| records.forget_container(&name, &before);
        for endpoint in self.ledger.change(forget).await? {
            self.plane.detach(&endpoint).await?;
        }
        self.loan_released.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_before_restarting_a_failing_container_doubles_up_to_a_minute() {
        let retries = Retries::default();
        let container = FallenContainer {
            id: "c0ffee".to_owned(),
            name: "box".to_owned(),
        };
        let is_due = |now| !retries.due(vec![container.clone()], now).is_empty();
        let mut now = Instant::now();
        for (attempt, seconds) in [5, 10, 20, 40, 60, 60].into_iter().enumerate() {
            assert!(is_due(now), "attempt {attempt}");
            let is_first = retries.note_failure(&container.id, now);
            assert_eq!(is_first, attempt == 0);
            assert!(!is_due(now + Duration::from_secs(seconds) - PAUSE));
            // The attempt has failed a second after its round's tick.
            now += Duration::from_secs(seconds - 1);
        }
        assert!(retries.due(Vec::new(), now).is_empty());
        assert!(retries.note_failure(&container.id, now), "it ran since");
    }
}
