//! Encrypted networks. The tests use the kernel's WireGuard if it has one, and `orchd-wireguard`
//! otherwise.

mod barriers;
mod failures;
mod floods;
mod keys;
mod traffic;

use std::collections::BTreeSet;
use std::net::{IpAddr, TcpStream};
use std::time::Instant;

use orch_core::networking::key_change::Question;
use orch_core::networking::network::Protocol;
use orch_core::objects::encryption::Encryption;

use crate::capture::SECRET;
use crate::cluster::{Cluster, PORT};
use crate::lab::{Container, Host, Lab};
use crate::sockets::{Server, connect, greeting, patience, talk};

/// A task on each of the first two hosts of a lab. The second one serves.
struct Pair<'a> {
    one: &'a Host,
    two: &'a Host,
    asker: Container,
    task: Container,
    cluster: Cluster<'a>,
    _server: Server,
}

impl<'a> Pair<'a> {
    /// The tasks in a plain network.
    fn plain(lab: &'a Lab) -> Self {
        let (one, two) = (&lab.hosts[0], &lab.hosts[1]);
        let (asker, task) = (one.container(2), two.container(3));
        let mut cluster = Cluster::new(lab);
        cluster.endpoint(&asker, one).endpoint(&task, two);
        cluster
            .vip(&[&task])
            .publish(Protocol::Tcp, &[&task])
            .apply();
        Self {
            _server: Server::start(&task.namespace, "task", PORT),
            one,
            two,
            asker,
            task,
            cluster,
        }
    }

    /// The tasks in an encrypted network.
    fn encrypted(lab: &'a Lab) -> Self {
        let mut pair = Self::plain(lab);
        pair.cluster
            .encryption(Encryption::Encrypted)
            .keys()
            .apply();
        expect_sessions(lab);
        pair
    }

    /// A connection from the first task to the second one.
    fn connect(&self) -> TcpStream {
        let stream = connect(&self.asker.namespace, self.task.address, PORT).unwrap();
        assert_eq!(greeting(&stream), format!("task {}", self.asker.address));
        stream
    }
}

/// Sends the secret text so often that the kernel merges packets, and expects it back.
fn echo_secret(stream: &TcpStream) {
    talk(stream, &SECRET.repeat(10_000));
}

/// The hosts that answer a host's question through the encrypted tunnel.
fn answering(host: &Host, question: Option<Question>) -> BTreeSet<IpAddr> {
    host.run(move |_, plane| {
        let prober = plane.as_ref().unwrap().encrypted_prober(question);
        prober.unwrap().answering(7).unwrap()
    })
}

/// Asks until this many hosts answer. WireGuard repeats a lost greeting after 5 s.
fn expect_answers(host: &Host, question: Option<Question>, hosts: usize) {
    let began = Instant::now();
    while answering(host, question).len() < hosts {
        let state = host.run(|_, plane| plane.as_ref().unwrap().encrypted_tunnel().clone());
        assert!(began.elapsed() < 3 * patience(), "{question:?}: {state:?}");
    }
}

/// Waits until each host reaches all others, as their daemons would.
pub fn expect_sessions(lab: &Lab) {
    for host in lab.hosts.iter().rev() {
        expect_answers(host, None, lab.hosts.len() - 1);
    }
}
