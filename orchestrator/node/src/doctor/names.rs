//! Tests whether containers can resolve names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket as StdSocket};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use orch_dataplane::{Check, NameServer, Namespace, Trial};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::dns;

/// How often a server that does not answer is asked.
const ATTEMPTS: u8 = 3;
/// Time limit for an answer that comes from this host.
const NEAR: Duration = Duration::from_secs(1);
/// Time limit for an answer from other machines: longer than orchd waits for two of them.
const FAR: Duration = Duration::from_secs(5);
/// Every working resolver knows the name servers of the root.
const ROOT: &str = ".";
const PORT: u16 = 53;

/// What to do when another program redirects sockets past the data plane.
pub const HOOKS: &str = "another program redirects sockets: list the attached programs with \
     `bpftool cgroup tree`, and stop those that run before orchd's";

/// Asks for a name of the cluster, as containers do.
pub async fn of_cluster(trial: &Trial) -> Check {
    let (server, name) = (NameServer::ENGINE_RESOLVER, Trial::NAME);
    let said = ask(&trial.namespace, server, name, RecordType::A, NEAR).await;
    let found = match said {
        Ok(Some(answer)) if addresses(&answer).eq([IpAddr::V4(Trial::ADDRESS)]) => {
            Ok(format!("{} answers", server.ip()))
        }
        Ok(Some(answer)) => Err(format!(
            "{} cannot resolve a cluster name: {}",
            server.ip(),
            answer.metadata.response_code
        )),
        Ok(None) => Err(format!("{} does not answer", server.ip())),
        Err(error) => Err(format!("{} cannot be queried: {error}", server.ip())),
    };
    Check::new("names of services, from a container", found, HOOKS)
}

/// Asks from a container for a name that only outside resolvers know.
pub async fn of_outside(trial: &Trial) -> Check {
    let server = SocketAddr::new(Trial::GATEWAY.into(), PORT);
    let said = ask(&trial.namespace, server, ROOT, RecordType::NS, FAR).await;
    let resolvers = dns::resolvers::of_host().await;
    let shown: Vec<_> = resolvers.iter().map(|at| at.ip().to_string()).collect();
    let shown = shown.join(", ");
    let found = match said {
        _ if resolvers.is_empty() => Err("/etc/resolv.conf lists no resolver".to_owned()),
        Ok(Some(answer)) if answer.metadata.response_code != ResponseCode::ServFail => {
            Ok(format!("{shown} answers"))
        }
        Ok(Some(_)) => Err(format!("no answer from {shown}")),
        Ok(None) => Err("the daemon does not answer".to_owned()),
        Err(error) => Err(format!("the daemon cannot be queried: {error}")),
    };
    let fix = "add a reachable name server to /etc/resolv.conf; test it with `dig @ADDRESS`. \
         Without one, containers resolve only cluster names";
    Check::new("other names, from a container", found, fix).at_most_warning()
}

/// Whether a resolver gives any answer.
pub async fn answers(namespace: &Namespace, resolver: Ipv4Addr) -> bool {
    let server = SocketAddr::new(resolver.into(), PORT);
    let said = ask(namespace, server, ROOT, RecordType::NS, NEAR).await;
    matches!(said, Ok(Some(_)))
}

/// What `server` answers to a question from a namespace; `None` if nothing within `limit`.
async fn ask(
    namespace: &Namespace,
    server: SocketAddr,
    name: &str,
    kind: RecordType,
    limit: Duration,
) -> io::Result<Option<Message>> {
    let socket = namespace.within(|| StdSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    socket.connect(server).await?;
    let id = rand::random();
    let question = question(id, name, kind)?;
    for _ in 0..ATTEMPTS {
        socket.send(&question).await?;
        if let Ok(answer) = timeout(limit, receive(&socket, id)).await {
            return answer.map(Some);
        }
    }
    Ok(None)
}

fn question(id: u16, name: &str, kind: RecordType) -> io::Result<Vec<u8>> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    message.add_query(Query::query(name, kind));
    message.to_vec().map_err(io::Error::other)
}

/// The answer to the question with this id.
async fn receive(socket: &UdpSocket, id: u16) -> io::Result<Message> {
    let mut buffer = [0; 4096];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if let Ok(message) = Message::from_vec(&buffer[..length])
            && message.metadata.id == id
            && message.metadata.message_type == MessageType::Response
        {
            return Ok(message);
        }
    }
}

fn addresses(answer: &Message) -> impl Iterator<Item = IpAddr> {
    let records = answer.answers.iter().map(|record| &record.data);
    records.filter_map(|data| {
        if let RData::A(address) = data {
            Some(address.0.into())
        } else {
            None
        }
    })
}
