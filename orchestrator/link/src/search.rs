//! Selects the manager that a node asks next, while it searches for the leader.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orch_core::store::State;
use orchd_loops::Backoff;
use tokio::sync::watch;

/// Pause between attempts. Doubles with every round in which no manager accepted the node, up to
/// [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// The same as Swarm's.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(8);

/// The manager on a node's own host, as far as the node uses it.
pub trait Manager: Send + Sync {
    /// The leader's address for node-to-node calls.
    fn leader(&self) -> Option<SocketAddr>;

    /// The managers' addresses for node-to-node calls.
    fn managers(&self) -> Vec<SocketAddr>;

    /// The latest committed state.
    fn state(&self) -> State;

    /// Waits until raft reports another leader than `manager`. Never ends if that does not happen.
    fn another_leads(&self, manager: String) -> BoxFuture<'static, ()>;
}

/// The manager on a node's own host, while there is one.
pub type LocalManager = watch::Receiver<Option<Arc<dyn Manager>>>;

/// A node's search for the leader. It asks the managers in turn, and each may name the leader.
pub(super) struct Search {
    /// This manager gets a new leader from raft before others know it.
    local: LocalManager,
    ask_local: bool,
    referred_to: Option<SocketAddr>,
    turn: usize,
    backoff: Backoff,
}

impl Search {
    pub(super) fn new(local: LocalManager) -> Self {
        Self {
            local,
            ask_local: true,
            referred_to: None,
            turn: 0,
            backoff: Backoff::new(MIN_PAUSE, MAX_PAUSE),
        }
    }

    /// A manager has answered that it does not lead, and named the leader if it knows it.
    pub(super) fn refer(&mut self, leader: Option<SocketAddr>) {
        self.referred_to = leader;
        self.backoff.reset();
    }

    /// A session has ended, so the search starts again.
    pub(super) fn start_over(&mut self) {
        self.ask_local = true;
        self.backoff.reset();
    }

    /// Time until the next attempt.
    pub(super) fn pause(&self) -> Duration {
        self.backoff.pause()
    }

    /// The manager to ask now: the one that was named as leader, otherwise the next of the `known`
    /// ones. If the leader has moved, others name an address where it no longer is. Asking there
    /// must not make the search skip a manager.
    pub(super) fn next(&mut self, known: &[String]) -> String {
        let local = self.local.borrow().clone();
        let leader = local.as_ref().and_then(|manager| manager.leader());
        let leader = leader.filter(|_| std::mem::take(&mut self.ask_local));
        if let Some(leader) = self.referred_to.take().or(leader) {
            return leader.to_string();
        }
        self.ask_local = true;
        let elsewhere = local.as_ref().map(|manager| manager.managers());
        let elsewhere = elsewhere.unwrap_or_default().into_iter();
        let mut managers: Vec<String> = Vec::new();
        for manager in known
            .iter()
            .cloned()
            .chain(elsewhere.map(|a| a.to_string()))
        {
            if !managers.contains(&manager) {
                managers.push(manager);
            }
        }
        if self.turn >= managers.len() && self.turn > 0 {
            self.turn = 0;
            self.backoff.grow();
        }
        self.turn += 1;
        managers.into_iter().nth(self.turn - 1).unwrap_or_default()
    }

    /// Waits until raft reports another leader than `manager`.
    pub(super) async fn another_leads(&self, manager: &str) {
        let local = self.local.borrow().clone();
        match local {
            Some(local) => local.another_leads(manager.to_owned()).await,
            None => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(managers: &[&str]) -> Vec<String> {
        managers.iter().map(|&manager| manager.to_owned()).collect()
    }

    fn search() -> Search {
        Search::new(watch::channel(None).1)
    }

    #[test]
    fn search_asks_every_manager_even_if_some_refer_to_a_leader_that_is_gone() {
        let known = known(&["n1:1", "n2:1", "n1:1", "n3:1"]);
        let gone: SocketAddr = "192.0.2.1:1".parse().unwrap();
        let mut search = search();
        let mut asked = Vec::new();
        for _ in 0..10 {
            let manager = search.next(&known);
            if manager == "n1:1" || manager == "n2:1" {
                search.refer(Some(gone));
            }
            asked.push(manager);
        }
        let round = ["n1:1", "192.0.2.1:1", "n2:1", "192.0.2.1:1", "n3:1"];
        assert_eq!(asked, [round, round].concat());
    }

    #[test]
    fn search_pause_doubles_after_each_round_of_managers_up_to_a_limit() {
        let known = known(&["n1:1", "n2:1"]);
        let mut search = search();
        let mut pauses = || {
            search.next(&known);
            search.pause().as_millis()
        };
        let grown: Vec<u128> = std::iter::repeat_with(&mut pauses).take(6).collect();
        assert_eq!(grown, [100, 100, 200, 200, 400, 400]);
        assert_eq!(std::iter::repeat_with(pauses).nth(50), Some(8000));
        search.refer(None);
        assert_eq!(search.pause(), MIN_PAUSE);
    }

    #[test]
    fn search_without_known_managers_returns_an_empty_address() {
        let mut search = search();
        assert_eq!(search.next(&[]), "");
        assert_eq!(search.next(&known(&["n1:1"])), "n1:1");
    }
}
