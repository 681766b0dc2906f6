//! Sends the nodes their assignments. One [`Publisher`] prepares the state for all nodes, and wakes
//! the [`Feed`]s of those that a change affects. Each feed then sends its node the difference
//! between what it sent last and the current state, however old the last one is.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use orch_core::base::ids::NodeId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::{
    Acknowledged, Affected, Drain, EncodeError, InForce, Message, Piece, Publication, SessionSender,
};
use orch_proto::SessionMessage;
use tokio::sync::{Notify, mpsc, watch};
use tonic::Status;

use super::pace::Pace;
use crate::manager::{ManagerHandle, SessionEvent, now};

/// When there are many changes, those within this time are sent together.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// Added to [`DEBOUNCE`] for each affected node, because each gets a message of its own.
const PER_HOST: Duration = Duration::from_micros(50);
/// Changes are sent at once until their times above add up to this. Replacing a task takes a chain
/// of about ten changes, each of which waits for a host's report on the one before.
const CREDIT: Duration = Duration::from_millis(500);
/// Feeds that may wait for their first publication: all nodes connect to a new leader at once.
const QUEUE: usize = 10_000;

/// A feed that is to be woken when a change affects its node, for as long as the feed exists.
struct Subscription {
    node: NodeId,
    wakeup: Weak<Notify>,
}

/// Where feeds get what they send.
#[derive(Clone)]
pub(super) struct Source {
    subscriptions: mpsc::Sender<Subscription>,
    published: watch::Receiver<Publication>,
    in_force: watch::Receiver<InForce>,
}

impl Source {
    /// Whether the data planes of all ready nodes have what the state says at `version`.
    pub(super) fn is_in_force(&self, version: u64) -> bool {
        let said = self.in_force.borrow();
        self.published.borrow().is_in_force(version, &said)
    }
}

/// Follows the state for all sessions.
pub(super) struct Publisher {
    manager: ManagerHandle,
    acknowledged: watch::Receiver<Acknowledged>,
    subscriptions: mpsc::Receiver<Subscription>,
    subscribers: BTreeMap<NodeId, Weak<Notify>>,
    publication: Publication,
    published: watch::Sender<Publication>,
    in_force: watch::Sender<InForce>,
}

impl Publisher {
    pub(super) fn new(
        manager: ManagerHandle,
        acknowledged: watch::Receiver<Acknowledged>,
    ) -> (Self, Source) {
        let (subscribe, subscriptions) = mpsc::channel(QUEUE);
        let (published, publications) = watch::channel(Publication::default());
        let (in_force, said) = watch::channel(InForce::default());
        let publisher = Self {
            manager,
            acknowledged,
            subscriptions,
            subscribers: BTreeMap::new(),
            publication: Publication::default(),
            published,
            in_force,
        };
        let source = Source {
            subscriptions: subscribe,
            published: publications,
            in_force: said,
        };
        (publisher, source)
    }

    /// Publishes while there are feeds.
    pub(super) async fn run(mut self) {
        let mut states = self.manager.watch();
        let mut pace = Pace::new(CREDIT, Instant::now());
        loop {
            let mut fresh = Vec::new();
            let has_subscribers = !self.subscribers.is_empty();
            tokio::select! {
                Some(subscription) = self.subscriptions.recv() => fresh.push(subscription),
                Ok(()) = states.changed(), if has_subscribers => {}
                Ok(()) = self.acknowledged.changed(), if has_subscribers => {}
                else => return,
            }
            while let Ok(subscription) = self.subscriptions.try_recv() {
                fresh.push(subscription);
            }
            let state = states.borrow_and_update().clone();
            let concerned = match self.publication.follow(&state) {
                Ok(concerned) => concerned,
                Err(error) => {
                    tracing::error!(%error, "cannot encode the state for nodes; will retry");
                    Affected::All
                }
            };
            if !fresh.is_empty() {
                // After an error, each new session ends with it.
                self.publication.prepare_for_sessions().ok();
            }
            let said = InForce::among(&state, &self.acknowledged.borrow_and_update());
            self.published.send_replace(self.publication.clone());
            self.in_force.send_if_modified(|known| {
                let changed = *known != said;
                *known = said;
                changed
            });
            let woken = self.wake(&concerned, fresh);
            let next = pace.next(Instant::now(), DEBOUNCE + PER_HOST * woken);
            tokio::time::sleep_until(next.into()).await;
        }
    }

    /// Wakes the affected feeds and the new ones. Returns their number.
    fn wake(&mut self, concerned: &Affected, fresh: Vec<Subscription>) -> u32 {
        let mut woken = 0;
        self.subscribers.retain(|node, wakeup| {
            let wakeup = wakeup.upgrade();
            if let Some(wakeup) = wakeup.as_ref().filter(|_| concerned.includes(node)) {
                wakeup.notify_one();
                woken += 1;
            }
            wakeup.is_some()
        });
        for Subscription { node, wakeup } in fresh {
            if let Some(wakeup) = wakeup.upgrade() {
                wakeup.notify_one();
                woken += 1;
            }
            self.subscribers.insert(node, wakeup);
        }
        woken
    }
}

/// Sends one node its assignments, in one session.
pub(super) struct Feed {
    node: NodeId,
    session: String,
    manager: ManagerHandle,
    out: mpsc::Sender<Result<SessionMessage, Status>>,
    source: Source,
    wakeup: Arc<Notify>,
    drain: Drain,
    /// When tasks that are held back may stop without any other change. Set while there are some.
    held_until: Option<Timestamp>,
    sender: SessionSender,
}

/// Waits until the moment, or for ever if there is none.
async fn until(moment: Option<Timestamp>) {
    match moment {
        Some(moment) => tokio::time::sleep(moment.since(now())).await,
        None => std::future::pending().await,
    }
}

impl Feed {
    pub(super) fn new(
        (node, session): (NodeId, String),
        manager: ManagerHandle,
        source: Source,
        sender: SessionSender,
        out: mpsc::Sender<Result<SessionMessage, Status>>,
    ) -> Self {
        Self {
            node,
            session,
            manager,
            out,
            source,
            wakeup: Arc::default(),
            drain: Drain::default(),
            held_until: None,
            sender,
        }
    }

    /// Runs until the node disconnects, or this manager stops leading.
    pub(super) async fn run(mut self) {
        let subscription = Subscription {
            node: self.node.clone(),
            wakeup: Arc::downgrade(&self.wakeup),
        };
        let mut leadership = self.manager.leadership();
        let mut goes_on = self.source.subscriptions.send(subscription).await.is_ok();
        while goes_on && leadership.borrow_and_update().established {
            goes_on = tokio::select! {
                () = self.wakeup.notified() => self.send_changes().await,
                Ok(()) = self.source.in_force.changed(), if self.held_until.is_some() => {
                    self.send_changes().await
                }
                () = until(self.held_until) => self.send_changes().await,
                () = self.out.closed() => false,
                changed = leadership.changed() => changed.is_ok(),
            };
        }
        tracing::info!(node = %self.node, session = self.session, "session ended");
        let (node, session) = (self.node, self.session);
        let broken = SessionEvent::Broken { node, session };
        self.manager.session(broken).await;
    }

    /// Sends the node what has changed, if anything. Returns `false` when the session is over.
    async fn send_changes(&mut self) -> bool {
        // A slow node only delays its own feed, and then gets the latest state.
        let out = self.out.clone();
        let Ok(permit) = out.reserve().await else {
            return false;
        };
        let message = match self.next() {
            Ok(Some(message)) => message,
            Ok(None) => return true,
            Err(status) => {
                permit.send(Err(status));
                return false;
            }
        };
        let mut pieces = message.pieces().map(|Piece { data, last }| {
            let session_id = self.session.clone();
            Ok(SessionMessage {
                session_id,
                data,
                last,
            })
        });
        if let Some(first) = pieces.next() {
            permit.send(first);
        }
        for piece in pieces {
            if out.send(piece).await.is_err() {
                return false;
            }
        }
        true
    }

    fn next(&mut self) -> Result<Option<Message>, Status> {
        let publication = self.source.published.borrow().clone();
        let unencodable = |error: EncodeError| Status::internal(error.to_string());
        if self.held_until.is_none() && self.sender.lacks_only_common(&self.node, &publication) {
            return self
                .sender
                .next_common_message(&publication)
                .map_err(unencodable);
        }
        let mut assignment = publication.assignment(&self.node).ok_or_else(|| {
            Status::permission_denied(format!("node {} was removed from this swarm", self.node))
        })?;
        let said = self.source.in_force.borrow_and_update().clone();
        let state = publication.state();
        self.held_until = self.drain.hold_back(&mut assignment, state, &said, now());
        self.sender
            .next_message(assignment, &publication)
            .map_err(unencodable)
    }
}
