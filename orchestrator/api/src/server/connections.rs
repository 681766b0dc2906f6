//! Limits of the API's open connections: their number, and how long one may be idle.
//!
//! A client may wait for an answer, or read a stream, for as long as it likes. A connection without
//! a request is closed after a while, or earlier if another client needs its place. A client may
//! have as many connections as are free for others, so that none can keep the others out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{self, Future};
use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use axum::extract::FromRequestParts;
use http::request::Parts;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::server::client::{Client, ClientCertificate};
use crate::server::turns::Turns;

/// Time between two checks whether a client that has ended its input is still connected.
const LOOK: Duration = Duration::from_secs(1);

/// Once a client has ended its input: time until a request that takes over the connection must have
/// been read.
const HAND_OVER: Duration = Duration::from_secs(10);

/// What clients may use.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Connections that are open at the same time. Each may need another one to the engine.
    pub connections: usize,
    /// Longest time from the end of a request to the complete head of the next one. Docker's own
    /// clients close a connection that they have not used for 30 s.
    pub idle: Duration,
    /// Time without a request after which a connection makes room for another client. A client
    /// needs a moment from its connection to its first request, and from an answer to its next one.
    pub spared: Duration,
    /// Longest time in which a client reads nothing of its answer. A user who reads logs page by
    /// page makes long pauses.
    pub stalled: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 1000,
            idle: Duration::from_secs(60),
            spared: Duration::from_secs(5),
            stalled: Duration::from_secs(3600),
        }
    }
}

/// Why a client gets no further connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Full {
    /// All places are in use; this is their number.
    #[error("orchd is already handling {0} requests; try again later")]
    All(usize),
    /// The client has this many connections, and no more are free for others.
    #[error(
        "this client has reached its quota of {0} connections to orchd; close some, or try again \
         later"
    )]
    Share(usize),
}

/// The places for connections. Clones share them.
#[derive(Clone)]
pub struct Places {
    limit: usize,
    spared: Duration,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    next: u64,
    by_id: BTreeMap<u64, Arc<Occupancy>>,
}

/// Whether a connection is in use, and whether it must make room.
struct Occupancy {
    client: Client,
    turns: Turns,
    /// Since when there has been no request; `None` while one is under way.
    idle_since: watch::Sender<Option<Instant>>,
    /// Cancelled when another client needs the place.
    evicted: CancellationToken,
}

impl Places {
    pub fn new(limits: Limits) -> Self {
        Self {
            limit: limits.connections,
            spared: limits.spared,
            taken: Arc::default(),
        }
    }

    /// A place for one more connection of a client. If it has as many as are free, one that is idle
    /// must make room, unless all have, or have just had, a request under way, or are new.
    pub fn take(&self, client: Client) -> Result<Connection, Full> {
        let mut taken = self.taken();
        let free = self.limit.saturating_sub(taken.by_id.len());
        let held = taken.of(client).count();
        if held >= free && !taken.make_room(held, self.spared) {
            return Err(match free {
                0 => Full::All(self.limit),
                _ => Full::Share(held),
            });
        }
        let id = taken.next;
        taken.next += 1;
        let turns = taken.of(client).next().map(|used| used.turns.clone());
        let occupancy = Arc::new(Occupancy {
            client,
            turns: turns.unwrap_or_default(),
            idle_since: watch::Sender::new(Some(Instant::now())),
            evicted: CancellationToken::new(),
        });
        taken.by_id.insert(id, Arc::clone(&occupancy));
        Ok(Connection(Arc::new(Place {
            id,
            places: self.clone(),
            occupancy,
            certificate: OnceLock::new(),
            socket: OnceLock::new(),
            input_over: watch::Sender::new(None),
            expects_hand_over: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
            handed_over: CancellationToken::new(),
        })))
    }

    /// The number of places that are in use.
    pub fn count(&self) -> usize {
        self.taken().by_id.len()
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken {
    /// The connections of a client.
    fn of(&self, client: Client) -> impl Iterator<Item = &Arc<Occupancy>> {
        let all = self.by_id.values();
        all.filter(move |used| used.client == client)
    }

    /// Closes an idle connection of the client that has most, if that has at least `held`: the one
    /// that has been idle for the longest time. Returns whether there was one.
    fn make_room(&mut self, held: usize, spared: Duration) -> bool {
        let mut counts = BTreeMap::<Client, usize>::new();
        for used in self.by_id.values() {
            *counts.entry(used.client).or_default() += 1;
        }
        let idle = self.by_id.iter().filter_map(|(id, used)| {
            let since = (*used.idle_since.borrow())?;
            let count = counts.get(&used.client).copied().unwrap_or_default();
            let may_go = since.elapsed() >= spared && count >= held;
            may_go.then_some((Reverse(count), since, *id))
        });
        let chosen = idle.min().and_then(|(_, _, id)| self.by_id.remove(&id));
        chosen.inspect(|used| used.evicted.cancel()).is_some()
    }
}

struct Place {
    id: u64,
    places: Places,
    occupancy: Arc<Occupancy>,
    /// The client's certificate, if it has one.
    certificate: OnceLock<ClientCertificate>,
    /// The socket of a client over TCP, to disconnect it.
    socket: OnceLock<TcpStream>,
    /// The socket of a client that has ended its input, to check whether it is still connected.
    input_over: watch::Sender<Option<Arc<OwnedFd>>>,
    /// Whether the request under way takes over the connection once it has been read.
    expects_hand_over: AtomicBool,
    /// Whether the input has ended with an error.
    is_broken: AtomicBool,
    handed_over: CancellationToken,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.taken().by_id.remove(&self.id);
    }
}

/// One connection. Its place is free when the last clone is dropped.
#[derive(Clone)]
pub struct Connection(Arc<Place>);

/// Lasts as long as a request: the connection is in use until the last clone is dropped.
#[derive(Clone)]
pub struct UnderWay(Arc<Use>);

/// The connection of a request, and values that are dropped when the request ends.
struct Use(Connection, Mutex<Vec<Box<dyn Send>>>);

impl Drop for Use {
    fn drop(&mut self) {
        let idle_since = &self.0.0.occupancy.idle_since;
        idle_since.send_replace(Some(Instant::now()));
    }
}

impl Connection {
    /// Marks the beginning of a request. HTTP/1 has one at a time.
    pub fn request(&self) -> UnderWay {
        self.0.occupancy.idle_since.send_replace(None);
        UnderWay(Arc::new(Use(self.clone(), Mutex::default())))
    }

    /// Notes that the input has ended with an error.
    pub fn mark_broken(&self) {
        self.0.is_broken.store(true, Ordering::Relaxed);
    }

    /// Notes the client's certificate.
    pub fn certify(&self, certificate: ClientCertificate) {
        self.0.certificate.get_or_init(|| certificate);
    }

    /// Notes the socket of a client over TCP.
    pub fn remember(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        drop(self.0.socket.set(socket.try_clone_to_owned()?.into()));
        Ok(())
    }

    /// Cuts off a client over TCP, whatever task has its connection by now.
    pub fn disconnect(&self) {
        self.mark_broken();
        if let Some(socket) = self.0.socket.get() {
            // If this fails, the client is gone already.
            drop(socket.shutdown(Shutdown::Both));
        }
    }

    /// Whether no request is under way, so that what comes next is the beginning of one.
    pub fn is_idle(&self) -> bool {
        self.0.occupancy.idle_since.borrow().is_some()
    }

    /// Waits until the connection has been idle for `limit`, or has to make room.
    pub async fn overstays(&self, limit: Duration) {
        let mut idle_since = self.0.occupancy.idle_since.subscribe();
        loop {
            let since = *idle_since.borrow_and_update();
            let too_long = async {
                match since {
                    Some(since) => tokio::time::sleep_until(since + limit).await,
                    None => future::pending().await,
                }
            };
            tokio::select! {
                () = too_long => return,
                () = self.0.occupancy.evicted.cancelled() => return,
                // Its sender lives as long as this connection.
                _ = idle_since.changed() => {}
            }
        }
    }

    /// Ends HTTP on this connection: what the client sends, and the end of its input, now go to the
    /// engine.
    pub fn hand_over(&self) {
        self.0.handed_over.cancel();
    }

    /// For a TCP client that has ended its input or is gone, which look the same. `None` if hyper
    /// may see that at once. If a request is about to take over the connection, returns a future to
    /// await first: the engine, not hyper, must get the end of the input.
    pub fn remote_end(&self, socket: OwnedFd) -> Option<impl Future<Output = ()> + use<>> {
        self.0.input_over.send_replace(Some(Arc::new(socket)));
        let handed_over = self.0.handed_over.clone();
        let expected = self.0.expects_hand_over.load(Ordering::Relaxed);
        expected.then_some(async move {
            drop(tokio::time::timeout(HAND_OVER, handed_over.cancelled()).await);
        })
    }

    /// For a client of a local socket that has ended its input. Waits until hyper may see that:
    /// when no request is under way, or the client has closed its socket.
    pub async fn ends_input(self, socket: OwnedFd) {
        self.0.input_over.send_replace(Some(Arc::new(socket)));
        let mut idle_since = self.0.occupancy.idle_since.subscribe();
        tokio::select! {
            _ = idle_since.wait_for(Option::is_some) => {}
            () = self.0.handed_over.cancelled() => {}
            () = self.is_gone() => {}
        }
    }

    /// Waits until the client has closed its socket, not only ended its input. Over TCP that
    /// shows only when the client's kernel has forgotten the connection, and refuses a probe.
    async fn is_gone(&self) {
        let mut input_over = self.0.input_over.subscribe();
        let ended = input_over.wait_for(Option::is_some).await;
        let Some(socket) = ended.ok().and_then(|socket| socket.clone()) else {
            return future::pending().await;
        };
        while !is_hung_up(socket.as_fd()) {
            tokio::time::sleep(LOOK).await;
        }
    }
}

impl UnderWay {
    /// Sets whether the connection is handed over as soon as the whole request has been read.
    pub fn expect_hand_over(&self, expected: bool) {
        let place = &self.0.0.0;
        place.expects_hand_over.store(expected, Ordering::Relaxed);
    }

    /// Whether a manager relays the request. Unlike other clients, managers always mark the end of
    /// their input.
    pub fn is_relayed(&self) -> bool {
        self.0.0.0.occupancy.client == Client::Managers
    }

    /// Whether the input has ended with an error.
    pub fn is_broken(&self) -> bool {
        self.0.0.0.is_broken.load(Ordering::Relaxed)
    }

    /// See [`Connection::hand_over`].
    pub fn hand_over(&self) {
        self.0.0.hand_over();
    }

    /// Keeps a value until the request ends, which may be long after its handler has returned.
    pub fn keep(&self, value: impl Send + 'static) {
        let mut kept = self.0.1.lock().unwrap_or_else(PoisonError::into_inner);
        kept.push(Box::new(value));
    }

    /// Frees the connection's place for other clients. For connections that have another limit.
    pub fn free_place(&self) {
        let place = &self.0.0.0;
        place.places.taken().by_id.remove(&place.id);
    }

    /// The request's client, for the log.
    pub fn client(&self) -> String {
        let place = &self.0.0.0;
        match place.certificate.get() {
            Some(it) => format!("{} at {}", it.subject, place.occupancy.client),
            None => place.occupancy.client.to_string(),
        }
    }

    /// The request's client.
    pub fn peer(&self) -> Client {
        self.0.0.0.occupancy.client
    }

    pub fn certificate(&self) -> Option<&ClientCertificate> {
        self.0.0.0.certificate.get()
    }

    pub fn connection(&self) -> Connection {
        self.0.0.clone()
    }

    /// The turns of the request's client.
    pub fn turns(&self) -> Turns {
        self.0.0.0.occupancy.turns.clone()
    }

    /// Waits until the client has closed its socket. Over TCP that takes about two minutes longer.
    pub async fn client_is_gone(&self) {
        self.0.0.is_gone().await;
    }
}

/// Whether the other end of a socket is closed, in both directions.
fn is_hung_up(socket: BorrowedFd<'_>) -> bool {
    let mut sockets = [PollFd::new(socket, PollFlags::empty())];
    let looked = poll(&mut sockets, PollTimeout::ZERO);
    let gone = PollFlags::POLLHUP | PollFlags::POLLERR;
    looked.is_err()
        || sockets[0]
            .revents()
            .is_some_and(|found| found.intersects(gone))
}

impl<S: Send + Sync> FromRequestParts<S> for Turns {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let request = parts.extensions.get::<UnderWay>();
        Ok(request.map(UnderWay::turns).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
