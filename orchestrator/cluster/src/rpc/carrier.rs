//! Carries raft's messages between managers. Each of the others gets a permanent stream. Large
//! entries get a second one with a connection of its own, because heartbeats must not wait for
//! them. That is closed when it is idle: probes of silent connections are much of an idle leader's
//! work. Each snapshot gets its own stream too.
//!
//! So messages may overtake each other, and may get lost: raft repeats those that matter.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::cluster::consensus::{self, Input, Message, MessageType};
use orch_proto::RaftPiece;
use orch_proto::managers_client::ManagersClient;
use orchd_loops::observe;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::tls;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Request;

use crate::manager::ManagerAddresses;
use crate::raft::Transport;
use orchd_link::connection::{self, Timeouts};
use orchd_link::{RpcError, wire};

/// Metadata of a stream: the sender's raft id ...
pub(super) const FROM_ID: &str = "raft-id";
/// ... and its address for node-to-node calls.
pub(super) const FROM_ADDRESS: &str = "raft-address";

/// Messages that are queued for a manager. Further ones are dropped.
const QUEUE: usize = 512;
/// Bytes of a message in one piece.
const PIECE: usize = 1 << 20;
/// Bytes of entries in a message from which on it could delay a heartbeat on a slow network.
const LARGE: usize = 8 << 10;
/// Time without entries after which their stream is closed.
const IDLE: Duration = Duration::from_secs(5);
/// Time that a snapshot may take.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);
/// Pause before a manager that cannot be reached is tried again.
const PAUSE: Duration = Duration::from_millis(100);
/// When a manager counts as gone, so that a new connection is made. Its kernel has to acknowledge
/// messages; probes find a manager whose kernel still does that, but whose daemon hangs.
const PATIENCE: Timeouts = Timeouts {
    connect: Duration::from_secs(1),
    keep_alive: Duration::from_secs(5),
    answer: Duration::from_secs(1),
};

/// A received message, and its sender.
#[derive(Debug)]
pub struct Inbound {
    pub(super) from: u64,
    pub(super) address: SocketAddr,
    pub(super) message: Message,
}

/// Takes the messages of other managers from the server.
pub type Inbox = mpsc::Sender<Inbound>;

/// What a manager reports to the others about itself.
#[derive(Clone)]
pub struct LocalManager {
    /// Its raft id.
    pub id: u64,
    /// Its address for node-to-node calls.
    pub address: SocketAddr,
    /// Its credentials. New connections use the latest.
    pub credentials: watch::Receiver<Arc<Credentials>>,
}

/// Carries messages to and from the other managers.
pub struct Carrier {
    myself: LocalManager,
    addresses: ManagerAddresses,
    lines: BTreeMap<(u64, Lane), PeerStream>,
    inbound: mpsc::Receiver<Inbound>,
    events: (mpsc::Sender<Input>, mpsc::Receiver<Input>),
    stop: CancellationToken,
}

/// The messages that share a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// Heartbeats, votes and answers; also small entries while there are no large ones.
    Signals,
    /// Large entries, and all entries and commit indices after them. They stay in order, because a
    /// follower refuses what does not follow its last entry.
    Entries,
}

impl Lane {
    /// `is_open` says whether the receiver has a stream for entries at the moment.
    fn of(message: &Message, is_open: bool) -> Self {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        match message.get_msg_type() == MessageType::MsgAppend && (is_open || bytes >= LARGE) {
            true => Self::Entries,
            false => Self::Signals,
        }
    }
}

/// A stream to one manager.
struct PeerStream {
    address: SocketAddr,
    queue: mpsc::Sender<Message>,
    /// When the last message was queued.
    used: Instant,
}

impl PeerStream {
    fn is_idle(&self) -> bool {
        self.used.elapsed() >= IDLE && self.queue.capacity() == QUEUE
    }
}

impl Carrier {
    /// Returns a carrier, whose tasks end when `stop` is cancelled, and the inbox for its messages.
    pub fn new(
        myself: LocalManager,
        addresses: ManagerAddresses,
        stop: CancellationToken,
    ) -> (Self, Inbox) {
        let (inbox, inbound) = mpsc::channel(QUEUE);
        let carrier = Self {
            myself,
            addresses,
            lines: BTreeMap::new(),
            inbound,
            events: mpsc::channel(QUEUE),
            stop,
        };
        (carrier, inbox)
    }

    /// A stream to a manager. A new one if the manager's address has changed, or its task has
    /// panicked.
    fn line(&mut self, id: u64, lane: Lane, address: SocketAddr) -> &mut PeerStream {
        let key = (id, lane);
        let is_obsolete = |line: &PeerStream| line.address != address || line.queue.is_closed();
        if self.lines.get(&key).is_some_and(is_obsolete) {
            self.lines.remove(&key);
        }
        let (myself, events, stop) = (&self.myself, &self.events.0, &self.stop);
        self.lines.entry(key).or_insert_with(|| {
            let (queue, messages) = mpsc::channel(QUEUE);
            let speaker = PeerSender {
                myself: myself.clone(),
                to: id,
                address,
                lane,
            };
            let (events, stop) = (events.clone(), stop.clone());
            tokio::spawn(async move {
                stop.run_until_cancelled(observe("Raft messages", speaker.run(messages, events)))
                    .await
            });
            PeerStream {
                address,
                queue,
                used: Instant::now(),
            }
        })
    }

    fn send_snapshot(&self, message: Message, address: SocketAddr) {
        let speaker = PeerSender {
            myself: self.myself.clone(),
            to: message.to,
            address,
            lane: Lane::Entries,
        };
        let (events, stop) = (self.events.0.clone(), self.stop.clone());
        tokio::spawn(async move {
            let to = message.to;
            let sent = tokio::time::timeout(SNAPSHOT_LIMIT, speaker.deliver(message));
            let Some(sent) = stop.run_until_cancelled(sent).await else {
                return;
            };
            let arrived = matches!(sent, Ok(Ok(())));
            match sent {
                Ok(Ok(())) => tracing::info!(to, %address, "sent a snapshot to a manager"),
                Ok(Err(error)) => tracing::warn!(to, %address, %error, "cannot send a snapshot"),
                Err(_) => tracing::warn!(to, %address, "cannot send a snapshot in time"),
            }
            send_event(&events, Input::SnapshotSent { to, arrived }).await;
        });
    }
}

async fn send_event(events: &mpsc::Sender<Input>, event: Input) {
    if events.send(event).await.is_err() {
        tracing::debug!("dropped an event: the manager has stopped");
    }
}

impl Transport for Carrier {
    fn send(&mut self, message: Message) {
        let to = message.to;
        let Some(address) = self.addresses.find(to) else {
            tracing::debug!(to, "this manager's address is unknown");
            return;
        };
        if message.get_msg_type() == MessageType::MsgSnapshot {
            self.send_snapshot(message, address);
            return;
        }
        self.lines
            .retain(|(_, lane), line| *lane == Lane::Signals || !line.is_idle());
        let lane = Lane::of(&message, self.lines.contains_key(&(to, Lane::Entries)));
        let line = self.line(to, lane, address);
        line.used = Instant::now();
        if line.queue.try_send(message).is_err() {
            tracing::debug!(to, ?lane, "too many messages are queued for this manager");
        }
    }

    async fn receive(&mut self) -> Input {
        loop {
            tokio::select! {
                Some(Inbound { from, address, message }) = self.inbound.recv() => {
                    // A manager of an older group may still send to the member that had this
                    // address then.
                    if message.to == self.myself.id {
                        self.addresses.record(from, address);
                        return Input::Receive(Box::new(message));
                    }
                }
                Some(event) = self.events.1.recv() => return event,
                else => std::future::pending().await,
            }
        }
    }
}

/// Sends messages to one manager.
struct PeerSender {
    myself: LocalManager,
    to: u64,
    address: SocketAddr,
    lane: Lane,
}

impl PeerSender {
    /// Sends queued messages until the queue is closed. Connects again whenever necessary.
    async fn run(self, mut messages: mpsc::Receiver<Message>, events: mpsc::Sender<Input>) {
        let mut reachable = true;
        loop {
            let (ended, error) = match self.speak(&mut messages, &mut reachable).await {
                Ok(()) => (false, "it ended the stream".to_owned()),
                Err(error) => (is_refused(&error), error.to_string()),
            };
            if messages.is_closed() {
                return;
            }
            if reachable && self.is_reporting() {
                let (to, address) = (self.to, self.address);
                tracing::warn!(to, %address, error, "cannot reach a manager; will retry");
            }
            reachable = false;
            let event = match ended {
                true => Input::Ended(self.to),
                false => Input::Unreachable(self.to),
            };
            send_event(&events, event).await;
            tokio::time::sleep(PAUSE).await;
            // Raft has repeated these old messages if they matter.
            while messages.try_recv().is_ok() {}
        }
    }

    /// Whether it logs that the manager can be reached or not. One of the two streams is enough.
    fn is_reporting(&self) -> bool {
        self.lane == Lane::Signals
    }

    /// One stream, from the connection to its end.
    async fn speak(
        &self,
        messages: &mut mpsc::Receiver<Message>,
        reachable: &mut bool,
    ) -> Result<(), RpcError> {
        let mut client = self.connect().await?;
        let (out, pieces) = mpsc::channel(QUEUE);
        let call = client.carry(self.request(pieces)?);
        tokio::pin!(call);
        loop {
            tokio::select! {
                ended = &mut call => return Ok(ended.map(drop)?),
                message = messages.recv() => {
                    let Some(message) = message else {
                        // On a slow network, the last entry may still be on its way.
                        drop(out);
                        return Ok(call.await.map(drop)?);
                    };
                    for piece in split(&message)? {
                        tokio::select! {
                            ended = &mut call => return Ok(ended.map(drop)?),
                            sent = out.send(piece) => if sent.is_err() { return Ok(()) },
                        }
                    }
                    if !std::mem::replace(reachable, true) && self.is_reporting() {
                        let (to, address) = (self.to, self.address);
                        tracing::info!(to, %address, "the manager is reachable again");
                    }
                }
            }
        }
    }

    /// Sends one message on its own stream, and waits until the manager has taken it.
    async fn deliver(&self, message: Message) -> Result<(), RpcError> {
        let mut client = self.connect().await?;
        let (out, pieces) = mpsc::channel(1);
        let sending = async {
            for piece in split(&message)? {
                if out.send(piece).await.is_err() {
                    break;
                }
            }
            drop(out);
            Ok(())
        };
        let call = client.carry(self.request(pieces)?);
        let (sent, taken) = tokio::join!(sending, call);
        taken?;
        sent
    }

    async fn connect(&self) -> Result<ManagersClient<tonic::transport::Channel>, RpcError> {
        let credentials = Arc::clone(&self.myself.credentials.borrow());
        let tls = tls::client(&credentials)?;
        let manager = self.address.to_string();
        let connected = connection::connect_within(&manager, tls, PATIENCE).await?;
        Ok(ManagersClient::new(connected.channel).max_encoding_message_size(wire::MAX_MESSAGE))
    }

    fn request(
        &self,
        pieces: mpsc::Receiver<RaftPiece>,
    ) -> Result<Request<ReceiverStream<RaftPiece>>, RpcError> {
        let bad = |_| RpcError::BadAnswer("metadata cannot be written".to_owned());
        let mut request = Request::new(ReceiverStream::new(pieces));
        let said = request.metadata_mut();
        said.insert(FROM_ID, self.myself.id.to_string().parse().map_err(bad)?);
        said.insert(
            FROM_ADDRESS,
            self.myself.address.to_string().parse().map_err(bad)?,
        );
        Ok(request)
    }
}

/// Whether the manager's host answered that no daemon listens there.
fn is_refused(error: &RpcError) -> bool {
    let refused = io::ErrorKind::ConnectionRefused;
    matches!(error, RpcError::Unreachable { kind, .. } if *kind == refused)
}

/// Splits a message into pieces.
fn split(message: &Message) -> Result<Vec<RaftPiece>, RpcError> {
    let bytes = consensus::encode(message).map_err(|e| RpcError::BadAnswer(e.to_string()))?;
    let count = bytes.chunks(PIECE).len();
    let pieces = bytes
        .chunks(PIECE)
        .enumerate()
        .map(|(number, data)| RaftPiece {
            data: data.to_vec(),
            last: number + 1 == count,
        });
    Ok(pieces.collect())
}

#[cfg(test)]
mod tests {
    use orch_core::cluster::consensus::Entry;

    use super::*;

    #[test]
    fn small_entries_share_the_heartbeats_stream_unless_they_follow_large_ones() {
        let append = |bytes| {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgAppend);
            let data = vec![0; bytes].into();
            message.mut_entries().push(Entry {
                data,
                ..Entry::default()
            });
            message
        };
        assert_eq!(Lane::of(&append(LARGE - 1), false), Lane::Signals);
        assert_eq!(Lane::of(&append(LARGE), false), Lane::Entries);
        assert_eq!(Lane::of(&append(1), true), Lane::Entries);
        let mut heartbeat = Message::default();
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        assert_eq!(Lane::of(&heartbeat, true), Lane::Signals);
    }
}
