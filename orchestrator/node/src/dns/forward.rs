//! Asks resolvers on behalf of a client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket as StdSocket};
use std::os::fd::{AsFd, AsRawFd as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use orch_core::networking::network::Protocol;
use orch_dataplane::{NameServer, Namespace};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::message::{Question, Transport};
use super::{MESSAGE_BYTES_MAX, resolvers};
use crate::listeners;

/// Time that a resolver has for an answer.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that the engine's resolver has: it asks up to three others, for 4 s each.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(12);

/// The resolvers to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolvers {
    /// The host's own resolvers.
    OfHost,
    /// The engine's resolver in the container with the network namespace at this path.
    OfContainer(PathBuf),
}

/// The answer of `resolvers` to a question.
pub async fn ask(
    question: &Question,
    resolvers: &Resolvers,
    transport: Transport,
) -> Option<Vec<u8>> {
    match resolvers {
        Resolvers::OfHost => {
            let servers = resolvers::of_host().await;
            ask_in_turn(question, &servers, transport, SERVER_TIMEOUT).await
        }
        Resolvers::OfContainer(namespace) => {
            let asking = ask_engine(question, namespace, transport);
            let reply = timeout(ENGINE_TIMEOUT, asking).await;
            let reply = reply.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            reply.unwrap_or_else(|error| {
                tracing::debug!(?namespace, %error, "cannot ask the engine's resolver");
                question.failure()
            })
        }
    }
}

/// The first answer of `servers`, which are asked in turn for at most `limit` each.
async fn ask_in_turn(
    question: &Question,
    servers: &[SocketAddr],
    transport: Transport,
    limit: Duration,
) -> Option<Vec<u8>> {
    for server in servers {
        let exchange = async {
            match transport {
                Transport::Udp => ask_udp(question, udp_socket(*server)?, *server).await,
                Transport::Tcp => ask_tcp(question, tcp_socket(*server)?, *server).await,
            }
        };
        match timeout(limit, exchange).await {
            Ok(Ok(Some(reply))) => return Some(reply),
            Ok(Ok(None)) => tracing::debug!(%server, "the resolver cannot answer"),
            Ok(Err(error)) => tracing::debug!(%server, %error, "cannot ask a resolver"),
            Err(_) => tracing::debug!(%server, "the resolver does not answer"),
        }
    }
    question.failure()
}

/// The answer of the engine's resolver in a container, or a failure if it has none.
async fn ask_engine(
    question: &Question,
    namespace: &Path,
    transport: Transport,
) -> io::Result<Option<Vec<u8>>> {
    let reply = match transport {
        Transport::Udp => {
            let (socket, server) = in_container(namespace, Protocol::Udp, udp_socket).await?;
            ask_udp(question, socket, server).await?
        }
        Transport::Tcp => {
            let (socket, server) = in_container(namespace, Protocol::Tcp, tcp_socket).await?;
            ask_tcp(question, socket, server).await?
        }
    };
    Ok(reply.or_else(|| question.failure()))
}

/// Opens a socket in a container, and finds the engine's resolver there. This takes a thread of its
/// own: the kernel lists all sockets of the container, and a container may have thousands.
async fn in_container<S: AsFd + Send + 'static>(
    namespace: &Path,
    protocol: Protocol,
    open: fn(SocketAddr) -> io::Result<S>,
) -> io::Result<(S, SocketAddr)> {
    let namespace = namespace.to_owned();
    let opening = spawn_blocking(move || {
        Namespace::at(&namespace)?.within(|| {
            let server = engine_resolver(protocol)?;
            Ok((marked(open(server)?)?, server))
        })
    });
    opening.await.map_err(io::Error::other)?
}

/// Where the engine's resolver listens in this thread's network namespace. Its rules lead port 53
/// there, but tasks do not have them.
fn engine_resolver(protocol: Protocol) -> io::Result<SocketAddr> {
    let known = NameServer::ENGINE_RESOLVER;
    let port = listeners::port_at(protocol, known.ip())?;
    Ok(SocketAddr::new(known.ip(), port.unwrap_or(known.port())))
}

/// Marks a socket, so that the data plane does not redirect it back to this server.
fn marked<S: AsFd>(socket: S) -> io::Result<S> {
    setsockopt(&socket, sockopt::Mark, &NameServer::RESOLVER_MARK)?;
    Ok(socket)
}

/// Makes a new socket for each question: its random port is half of what a forger must guess.
fn udp_socket(server: SocketAddr) -> io::Result<StdSocket> {
    let local = match server {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = StdSocket::bind(SocketAddr::new(local, 0))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn tcp_socket(server: SocketAddr) -> io::Result<TcpSocket> {
    match server {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }
}

async fn ask_udp(
    question: &Question,
    socket: StdSocket,
    server: SocketAddr,
) -> io::Result<Option<Vec<u8>>> {
    let socket = UdpSocket::from_std(socket)?;
    socket.connect(server).await?;
    let id = rand::random();
    let Some(message) = question.forwarded(id) else {
        return Ok(None);
    };
    socket.send(&message).await?;
    let reply = receive(&socket).await?;
    Ok(question.answer(id, &reply))
}

/// The next datagram. Its room is taken only when it is there: a question may wait long for it.
async fn receive(socket: &UdpSocket) -> io::Result<Vec<u8>> {
    let receive = || {
        let mut datagram = vec![0; MESSAGE_BYTES_MAX];
        let length = recv(socket.as_raw_fd(), &mut datagram, MsgFlags::empty())?;
        datagram.truncate(length);
        Ok(datagram)
    };
    // A server that refuses the question makes the socket fail, not readable.
    let interest = Interest::READABLE | Interest::ERROR;
    socket.async_io(interest, receive).await
}

async fn ask_tcp(
    question: &Question,
    socket: TcpSocket,
    server: SocketAddr,
) -> io::Result<Option<Vec<u8>>> {
    let mut stream = socket.connect(server).await?;
    let id = rand::random();
    let Some(message) = question.forwarded(id) else {
        return Ok(None);
    };
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_u16(length).await?;
    stream.write_all(&message).await?;
    let length = stream.read_u16().await?;
    let mut buffer = vec![0; usize::from(length)];
    stream.read_exact(&mut buffer).await?;
    Ok(question.answer(id, &buffer))
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
    use hickory_proto::rr::{Name, RecordType};
    use tokio::net::TcpListener;

    use super::*;

    fn question() -> Question {
        let mut message = Message::new(9, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(
            Name::from_ascii("example.org.").unwrap(),
            RecordType::A,
        ));
        Question::parse(&message.to_vec().unwrap()).unwrap()
    }

    fn reply_to(bytes: &[u8], code: ResponseCode) -> Vec<u8> {
        let asked = Message::from_vec(bytes).unwrap();
        let mut reply = Message::error_msg(asked.metadata.id, OpCode::Query, code);
        reply.add_queries(asked.queries);
        reply.to_vec().unwrap()
    }

    /// A resolver on the loopback that answers one question with `code`.
    async fn udp_resolver(code: ResponseCode) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
            socket
                .send_to(&reply_to(&buffer[..length], code), client)
                .await
                .unwrap();
        });
        address
    }

    fn code(reply: &[u8]) -> (u16, ResponseCode) {
        let message = Message::from_vec(reply).unwrap();
        (message.metadata.id, message.metadata.response_code)
    }

    #[tokio::test]
    async fn the_next_resolver_is_asked_when_one_cannot_answer() {
        let servers = [
            udp_resolver(ResponseCode::ServFail).await,
            udp_resolver(ResponseCode::NXDomain).await,
        ];
        let reply = ask_in_turn(&question(), &servers, Transport::Udp, SERVER_TIMEOUT).await;
        assert_eq!(code(&reply.unwrap()), (9, ResponseCode::NXDomain));
    }

    #[tokio::test]
    async fn client_gets_servfail_when_no_server_answers() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let closed_port = UdpSocket::bind("127.0.0.1:0")
            .await
            .unwrap()
            .local_addr()
            .unwrap();
        let servers = [closed_port, silent.local_addr().unwrap()];
        let limit = Duration::from_millis(20);
        for servers in [servers.as_slice(), &[]] {
            let reply = ask_in_turn(&question(), servers, Transport::Udp, limit)
                .await
                .unwrap();
            assert_eq!(code(&reply), (9, ResponseCode::ServFail));
        }
    }

    #[tokio::test]
    async fn dns_question_fails_at_once_when_the_port_of_the_only_resolver_is_closed() {
        let closed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = [closed.local_addr().unwrap()];
        drop(closed);
        let (question, long) = (question(), Duration::from_secs(600));
        let asking = ask_in_turn(&question, &server, Transport::Udp, long);
        let reply = timeout(Duration::from_secs(60), asking).await;
        let reply = reply.expect("it waits for the time limit");
        assert_eq!(code(&reply.unwrap()), (9, ResponseCode::ServFail));
    }

    #[tokio::test]
    async fn dns_questions_over_tcp_are_forwarded_over_tcp() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let length = stream.read_u16().await.unwrap();
            let mut buffer = vec![0; usize::from(length)];
            stream.read_exact(&mut buffer).await.unwrap();
            let reply = reply_to(&buffer, ResponseCode::NoError);
            stream
                .write_u16(u16::try_from(reply.len()).unwrap())
                .await
                .unwrap();
            stream.write_all(&reply).await.unwrap();
        });
        let reply = ask_in_turn(&question(), &[address], Transport::Tcp, SERVER_TIMEOUT).await;
        assert_eq!(code(&reply.unwrap()), (9, ResponseCode::NoError));
    }
}
