//! Answers DNS questions of containers that the data plane does not answer.
//!
//! A container asks the engine's resolver at 127.0.0.11, and the data plane redirects that to the
//! gateway. There it answers names of the cluster itself, except for names that are too long for
//! its maps, and for questions over TCP, which follow a truncated answer. Everything else comes to
//! this module, also names of a Docker Swarm whose networks the cluster has copied. If the cluster
//! does not know a name, the module asks the engine's resolver in that container, which knows the
//! container's other networks, the servers that it was given, and the host's. A client that asks
//! the gateway directly gets the answers of the host's resolvers. The module owns this forwarding;
//! it gets the addresses of cluster names from the data plane.
//!
//! Each container has a share of the open questions and of the TCP connections. A question beyond
//! it fails at once, so a container whose name server does not answer delays no other one.

mod forward;
mod message;
mod places;
mod refusals;
pub mod resolvers;

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener, UdpSocket as StdSocket};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use orch_dataplane::{NameServer, Namespace};
use orchd_loops::{observe, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

use forward::Resolvers;
use message::{NoQuestion, Question, Transport};
use places::{Limits, Places};
use refusals::Refusals;

use crate::challenge::{self, Assigned};
use crate::netplane::{Asked, Asker, NetPlane, NetPlaneError};
use crate::plugin::Ledger;

const PORT: u16 = 53;
/// Open questions over UDP. Each has a socket and a few kilobytes of memory until it is answered.
const QUESTIONS: Limits = Limits {
    all: 4096,
    each: 128,
};
/// TCP clients, each with one question at a time.
const CLIENTS: Limits = Limits {
    all: 1024,
    each: 64,
};
/// Time that a TCP client may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before another attempt to serve.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Pause after a client that could not be accepted, for example because a limit of the kernel is
/// reached.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Largest DNS message, in bytes.
const MESSAGE_BYTES_MAX: usize = 65_535;

/// Why names are not served.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(transparent)]
    Plane(#[from] NetPlaneError),
    #[error("listen at {0}: {1}")]
    Listen(SocketAddr, io::Error),
}

/// Never ends by itself.
pub async fn serve(plane: NetPlane, ledger: Ledger, assigned: Assigned) {
    loop {
        let Err(error) = try_serve(&plane, &ledger, &assigned).await;
        tracing::warn!(%error, "cannot serve DNS for containers; will retry");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn try_serve(
    plane: &NetPlane,
    ledger: &Ledger,
    assigned: &Assigned,
) -> Result<Infallible, ServeError> {
    let server = plane.open_name_server().await?;
    let mut serving = JoinSet::new();
    let (questions, clients) = (Places::new(QUESTIONS), Places::new(CLIENTS));
    let refusals = Arc::default();
    for address in server.addresses {
        let of_proxy = SocketAddr::new(address, NameServer::CHALLENGE_PORT);
        let bound = bind(&server.namespace, of_proxy);
        let (_, listener) = bound.map_err(|error| ServeError::Listen(of_proxy, error))?;
        serving.spawn(challenge::serve(listener, plane.clone(), assigned.clone()));
        for port in [PORT, NameServer::LED_PORT] {
            let address = SocketAddr::new(address, port);
            let bound = bind(&server.namespace, address);
            let (udp, tcp) = bound.map_err(|error| ServeError::Listen(address, error))?;
            let names = Names {
                plane: plane.clone(),
                ledger: ledger.clone(),
                refusals: Arc::clone(&refusals),
                address,
            };
            let tcp = serve_tcp(tcp, names.clone(), clients.clone());
            serving.spawn(observe("DNS over TCP", tcp));
            let udp = serve_udp(Arc::new(udp), names, questions.clone());
            serving.spawn(observe("DNS over UDP", udp));
        }
    }
    tracing::info!("serving DNS for containers");
    serving.join_all().await;
    std::future::pending().await
}

fn bind(namespace: &Namespace, address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let (udp, tcp) =
        namespace.within(|| Ok((StdSocket::bind(address)?, StdListener::bind(address)?)))?;
    udp.set_nonblocking(true)?;
    tcp.set_nonblocking(true)?;
    Ok((UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?))
}

/// Answers the questions that come to one address.
#[derive(Clone)]
struct Names {
    plane: NetPlane,
    ledger: Ledger,
    refusals: Arc<Mutex<Refusals>>,
    address: SocketAddr,
}

/// The container whose share a client uses, by its network namespace. All clients whose containers
/// have just ended have one share.
type Container = Option<PathBuf>;

fn container(asker: Option<&Asker>) -> Container {
    asker.map(|asker| asker.namespace.clone())
}

impl Names {
    /// The container behind a client; `None` when it is gone.
    fn asker(&self, client: SocketAddr, transport: Transport) -> Option<Asker> {
        self.plane.asker(Asked {
            protocol: transport.protocol(),
            client,
            server: self.address,
        })
    }

    /// The answer to a container's question.
    async fn answer(
        &self,
        question: &Question,
        asker: Option<Asker>,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        // The data plane knows neither names that are too long for its maps, nor those of all
        // networks of a container that has many.
        if let Some(asker) = &asker
            && let Some(known) = self.plane.known(asker, &question.name())
            && question.is_answered_by(&known)
        {
            return question.known(&known, transport);
        }
        // The engine of a Swarm's container knows the Swarm's names itself.
        if let Some(asker) = &asker
            && let Some(known) = self.plane.known_in_swarm(asker, &question.name())
            && question.is_answered_by(&known)
            && !self.ledger.records().is_of_swarm(asker.address)
        {
            return question.known(&known, transport);
        }
        let resolvers = match (self.address.port(), &asker) {
            (NameServer::LED_PORT, Some(asker)) => Resolvers::OfContainer(asker.namespace.clone()),
            // The container is gone.
            (NameServer::LED_PORT, None) => return question.failure(),
            _ => Resolvers::OfHost,
        };
        match asker {
            Some(asker) => self.forward(question, &asker, resolvers, transport).await,
            None => forward::ask(question, &resolvers, transport).await,
        }
    }

    /// The response of outside servers, as far as network policy allows the query.
    async fn forward(
        &self,
        question: &Question,
        asker: &Asker,
        mut resolvers: Resolvers,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let name = question.name().to_ascii_lowercase();
        if let Some((service, policy)) = self.plane.egress_policy(asker) {
            if !self.plane.admit_query(asker, &policy, &name) {
                self.log_refusal(&service, &name);
                return question.unknown(self.plane.known(asker, &name).is_some());
            }
            // The engine may query its servers from inside the container, where policy applies.
            if !policy.is_audit && !policy.lists_name_server() {
                resolvers = Resolvers::OfHost;
            }
        }
        let reply = forward::ask(question, &resolvers, transport).await?;
        match self
            .plane
            .learn(asker, name, question.destinations(&reply))
            .await
        {
            Ok(()) => Some(reply),
            Err(error) => {
                tracing::warn!(%error, "cannot allow the addresses of a DNS name");
                question.failure()
            }
        }
    }

    fn log_refusal(&self, service: &str, name: &str) {
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        if refusals.admit(service, name, Instant::now()) {
            tracing::info!(
                service,
                name,
                "DNS query refused: orch.policy.to has no dns: rule for it"
            );
        }
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, names: Names, questions: Places<Container>) {
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // This reports that an earlier client has gone. The next one is not affected.
                tracing::debug!(%error, "receive");
                continue;
            }
        };
        let parsed = panics::contain_now(|| Question::parse(&buffer[..length]));
        let question = match parsed.unwrap_or(Err(NoQuestion::Ignored)) {
            Ok(question) => question,
            Err(NoQuestion::Refused(refusal)) => {
                reply_at_once(&socket, &refusal, client);
                continue;
            }
            Err(NoQuestion::Ignored) => continue,
        };
        let asker = names.asker(client, Transport::Udp);
        let Some(place) = questions.take(container(asker.as_ref())) else {
            tracing::debug!(?asker, "the container has too many open questions");
            if let Some(failure) = question.failure() {
                reply_at_once(&socket, &failure, client);
            }
            continue;
        };
        let (socket, names) = (Arc::clone(&socket), names.clone());
        tokio::spawn(async move {
            let reply = names.answer(&question, asker, Transport::Udp).await;
            drop(place);
            if let Some(reply) = reply
                && let Err(error) = socket.send_to(&reply, client).await
            {
                tracing::debug!(%error, %client, "cannot answer");
            }
        });
    }
}

/// Sends a reply unless the socket's buffer is full: the next question must not wait for that.
fn reply_at_once(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.try_send_to(reply, client) {
        tracing::debug!(%error, %client, "cannot refuse a question");
    }
}

async fn serve_tcp(listener: TcpListener, names: Names, clients: Places<Container>) {
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a DNS client");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let asker = names.asker(client, Transport::Tcp);
        let Some(place) = clients.take(container(asker.as_ref())) else {
            tracing::debug!(
                ?asker,
                "the container has too many connections to the name server"
            );
            continue;
        };
        let names = names.clone();
        tokio::spawn(async move {
            if let Err(error) = serve_client(stream, asker, names).await {
                tracing::debug!(%error, %client, "connection ended");
            }
            drop(place);
        });
    }
}

/// Answers the questions of one connection, one after the other.
async fn serve_client(mut stream: TcpStream, asker: Option<Asker>, names: Names) -> io::Result<()> {
    loop {
        let length = match timeout(IDLE_TIMEOUT, stream.read_u16()).await? {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        };
        let mut message = vec![0; usize::from(length)];
        timeout(IDLE_TIMEOUT, stream.read_exact(&mut message)).await??;
        let reply = match Question::parse(&message) {
            Ok(question) => {
                let answer = names.answer(&question, asker.clone(), Transport::Tcp);
                answer.await
            }
            Err(NoQuestion::Refused(refusal)) => Some(refusal),
            Err(NoQuestion::Ignored) => None,
        };
        let Some(reply) = reply else {
            return Ok(());
        };
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        let message = [&length.to_be_bytes(), reply.as_slice()].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&message)).await??;
    }
}
