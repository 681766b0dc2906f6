//! Asks whether the hosts of nodes still answer, even if their orchd does not.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orch_core::base::ids::NodeId;
use tokio::sync::mpsc;

use super::SessionEvent;
use super::paths::Paths;
pub use super::paths::Probes;

/// Starts probes in the background, and sends each outcome as soon as it is known. A host that
/// cannot be probed has no outcome: it must not count as lost for that.
pub type AskHosts = Arc<dyn Fn(Probes, mpsc::UnboundedSender<Outcome>) + Send + Sync>;

/// A host's reply to a probe, or the end of its timeout. A late reply may follow the latter.
#[derive(Debug, Clone, Copy)]
pub struct Outcome {
    /// The host's tunnel address.
    pub host: IpAddr,
    /// `None` for a timeout.
    pub round_trip: Option<Duration>,
}

/// Probes hosts for the leader.
#[derive(Clone)]
pub(super) struct Hosts {
    ask: AskHosts,
    paths: Arc<Mutex<Paths>>,
    events: mpsc::Sender<SessionEvent>,
}

impl Hosts {
    pub(super) fn new(ask: AskHosts, events: mpsc::Sender<SessionEvent>) -> Self {
        Self {
            ask,
            paths: Arc::default(),
            events,
        }
    }

    /// Probes the hosts of nodes, and sends one event for each node, without waiting for the
    /// others. A node that cannot be probed counts as one that answered.
    pub(super) async fn probe(self, nodes: BTreeMap<NodeId, Option<IpAddr>>, shortest: Duration) {
        let mut waiting: BTreeMap<Option<IpAddr>, Vec<NodeId>> = BTreeMap::new();
        for (node, address) in nodes {
            waiting.entry(address).or_default().push(node);
        }
        let probes = self
            .paths()
            .begin(waiting.keys().flatten().copied(), shortest);
        let (sender, mut outcomes) = mpsc::unbounded_channel();
        (self.ask)(probes, sender);
        while let Some(Outcome { host, round_trip }) = outcomes.recv().await {
            let answered = self.paths().record(host, round_trip);
            let nodes = waiting.remove(&Some(host)).unwrap_or_default();
            self.report(nodes, answered).await;
        }
        for nodes in waiting.into_values() {
            self.report(nodes, true).await;
        }
    }

    async fn report(&self, nodes: Vec<NodeId>, answered: bool) {
        for node in nodes {
            let asked = SessionEvent::Asked { node, answered };
            if self.events.send(asked).await.is_err() {
                return;
            }
        }
    }

    fn paths(&self) -> MutexGuard<'_, Paths> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_node_is_reported_once_and_without_waiting_for_the_others() {
        let (started, mut probes) = mpsc::unbounded_channel();
        let ask: AskHosts = Arc::new(move |_, outcomes| started.send(outcomes).unwrap());
        let (sender, mut events) = mpsc::channel(8);
        let [near, far, unknown] = [1, 2, 3].map(|last| IpAddr::from([192, 0, 2, last]));
        let nodes = BTreeMap::from_iter(
            (1..)
                .map(NodeId::from_random)
                .zip([near, far, unknown].map(Some)),
        );
        let second = Duration::from_secs(1);
        tokio::spawn(Hosts::new(ask, sender).probe(nodes.clone(), second));
        let outcomes = probes.recv().await.unwrap();
        let send = |host, round_trip| outcomes.send(Outcome { host, round_trip }).unwrap();
        let mut next = async || {
            let SessionEvent::Asked { node, answered } = events.recv().await? else {
                panic!("another event");
            };
            Some((nodes[&node]?, answered))
        };

        send(near, None);
        assert_eq!(next().await, Some((near, false)));
        send(near, Some(second * 2));
        send(far, Some(second));
        assert_eq!(next().await, Some((far, true)));
        drop(outcomes);
        assert_eq!(next().await, Some((unknown, true)));
        assert_eq!(next().await, None);
    }
}
