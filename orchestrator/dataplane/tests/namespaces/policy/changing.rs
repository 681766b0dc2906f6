//! Compares the model with tasks on two networks, which find each other by name, and keep their
//! connections open while the policy changes.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{Shutdown, shutdown};
use orch_core::networking::network::policy::{Owner, Policy};
use orch_core::networking::network::{Backend, Frontend, Pool, Vni};
use orch_dataplane::DnsAnswer;
use proptest::sample::select;
use proptest::test_runner::TestRunner;

use super::conformance::{Context, NAME, SERVICES, any_labels, draw};
use super::model::{self, Connection, End, Labels};
use super::revoking::assert_reset;
use crate::cluster::Cluster;
use crate::lab::{Container, Lab, SECOND_VNI, VNI, overlay, second, underlay};
use crate::sockets::{connect, patience, resolve};

const NETWORKS: [Vni; 2] = [VNI, SECOND_VNI];
/// The ports of clients are between these.
const PORTS: [u16; 2] = [80, 50_051];
/// Values of `orch.only`. With ports in them, no single network might allow all that both do.
const ONLY: [&str; 6] = [
    "",
    "none",
    "proxy",
    "shop_db",
    "stack:shop",
    "blog_web, proxy",
];

/// A connection that was allowed when it was opened.
struct Held {
    connection: Connection,
    network: usize,
    ends: [TcpStream; 2],
}

struct World<'a> {
    lab: &'a Lab,
    cluster: Cluster<'a>,
    /// One of each service, on two hosts in turn.
    tasks: Vec<Container>,
    /// What the model needs to know for each network.
    labels: [Labels; 2],
}

/// The addresses of [`NAME`]: an outside server, and two addresses of each node.
const OUTSIDE: [u8; 5] = [100, 1, 2, 51, 52];

impl<'a> World<'a> {
    fn new(lab: &'a Lab) -> Self {
        let mut world = Self {
            lab,
            cluster: Cluster::new(lab),
            tasks: Vec::new(),
            labels: Default::default(),
        };
        for (host, last) in lab.hosts.iter().zip([51, 52]) {
            host.namespace.add_address(underlay(last), "eth0");
            let known = &mut world.cluster.desired().node_addresses;
            known.insert(underlay(last), host.address);
        }
        for (index, service) in (0..).zip(SERVICES) {
            world.add_task(index, service);
        }
        world
    }

    fn add_task(&mut self, index: u8, service: &str) {
        let host = &self.lab.hosts[usize::from(index) % 2];
        let task = host.container(10 + index);
        host.connect(&task, 10 + index);
        let range = "/proc/sys/net/ipv4/ip_local_port_range";
        task.namespace
            .run(|| std::fs::write(range, "2000 30000"))
            .unwrap();
        let desired = self
            .cluster
            .identify(Some(service), &[task.address])
            .desired();
        let identity = desired.identities[&(VNI, task.address)].clone();
        for (vni, range) in NETWORKS.into_iter().zip([overlay, second]) {
            let (address, vip) = (range(10 + index), range(100 + index));
            desired.endpoints.insert((vni, address), host.address);
            let backends = [Backend {
                vni,
                address,
                port: None,
            }]
            .into();
            let pool = Pool {
                backends,
                ..Pool::default()
            };
            desired
                .frontends
                .insert(Frontend::Vip { vni, address: vip }, pool);
            for (name, address) in [
                (service.to_owned(), vip),
                (format!("tasks.{service}"), address),
            ] {
                desired.names.insert((vni, name), [address].into());
                desired.identities.insert((vni, address), identity.clone());
            }
        }
        // The task resolves the outside name once, before any policy exists.
        let history = host.run(|_, plane| plane.as_ref().unwrap().dns_history());
        let answers = OUTSIDE.map(|last| DnsAnswer::Address(underlay(last)));
        history.note_response(&task.attachment.sandbox_id, NAME, &answers);
        self.tasks.push(task);
    }

    /// Gives one service and both networks other labels.
    fn change(&mut self, runner: &mut TestRunner) {
        let service = draw(runner, select(&SERVICES));
        let own = any_labels(runner).remove(service).unwrap();
        let pairs = Vec::from_iter(own.iter().map(|(key, value)| (*key, value.as_str())));
        self.cluster.label(service, &pairs);
        for (vni, labels) in NETWORKS.into_iter().zip(&mut self.labels) {
            let only = Some(draw(runner, select(&ONLY)).to_owned()).filter(|only| !only.is_empty());
            let label = only
                .iter()
                .map(|only| ("orch.only".to_owned(), only.clone()));
            self.cluster
                .set_policy(Owner::Network(vni), Policy::of_network(&label.collect()));
            labels.insert(
                "network",
                only.into_iter().map(|only| ("only", only)).collect(),
            );
            labels.insert(service, own.clone());
        }
    }

    /// Asks the programs, and compares that with what the daemon and its tools would say.
    fn resolve(&mut self, client: usize, name: &str) -> (usize, IpAddr) {
        let (task, desired) = (&self.tasks[client], &*self.cluster.desired());
        let address = IpAddr::from(resolve(&task.namespace, overlay(1), name).unwrap().1[0]);
        let resolver = desired.resolver(desired.identities.get(&(VNI, task.address)), &NETWORKS);
        let (vni, expected) = resolver.find(name).unwrap();
        assert_eq!(expected.first(), Some(&address), "{name}");
        (usize::from(vni == SECOND_VNI), address)
    }

    /// A connection must succeed if any network allows it. Its server stops listening at once.
    fn open_any(&mut self, runner: &mut TestRunner) -> Option<Held> {
        let choices = (0..SERVICES.len(), 0..SERVICES.len(), select(&PORTS));
        let (client, other, port) = draw(runner, choices);
        let (server, (network, address), namespace) = if client == other {
            let last = draw(runner, select(&OUTSIDE));
            let node = self.lab.hosts.get(usize::from((last - 1) % 50));
            let server = End::Outside(underlay(last), node.is_none().then_some(NAME));
            (
                server,
                (0, underlay(last)),
                node.map_or(&self.lab.client, |host| &host.namespace),
            )
        } else {
            let name = format!(
                "{}{}",
                draw(runner, select(&["", "tasks."])),
                SERVICES[other]
            );
            (
                End::Service(SERVICES[other]),
                self.resolve(client, &name),
                &self.tasks[other].namespace,
            )
        };
        let connection = Connection {
            client: End::Service(SERVICES[client]),
            server,
            protocol: "tcp",
            port,
        };
        let listener = namespace
            .run(|| TcpListener::bind(("0.0.0.0", port)))
            .unwrap();
        let opened = connect(&self.tasks[client].namespace, address, port);
        let is_allowed = self
            .labels
            .iter()
            .any(|labels| model::allows(labels, connection));
        let failure = opened.as_ref().err().map(std::io::Error::kind);
        assert_eq!(
            failure,
            (!is_allowed).then_some(ErrorKind::ConnectionRefused),
            "{connection:?}"
        );
        let ends = opened.map(|client| [client, listener.accept().unwrap().0]);
        // Closing might not free the port: another test's child has the socket until its exec.
        shutdown(listener.as_raw_fd(), Shutdown::Both).unwrap();
        Some(Held {
            connection,
            network,
            ends: ends.ok()?,
        })
    }
}

impl Held {
    fn assert_alive(&self) {
        let [client, server] = &self.ends;
        for (mut sender, mut receiver) in [(client, server), (server, client)] {
            receiver.set_read_timeout(Some(patience())).unwrap();
            let passed = sender
                .write_all(b"?")
                .and_then(|()| receiver.read_exact(&mut [0]));
            assert!(
                passed.is_ok(),
                "{:?} at {sender:?}: {passed:?}",
                self.connection
            );
        }
    }

    fn assert_ended(self) {
        let [client, server] = self.ends;
        assert_reset(client);
        if !matches!(self.connection.server, End::Outside(..)) {
            assert_reset(server);
        }
    }
}

#[test]
fn names_and_open_connections_follow_the_model_through_changes_of_policy() {
    let lab = Lab::new(2);
    let (mut world, mut runner) = (World::new(&lab), TestRunner::deterministic());
    let (mut held, mut kept, mut ended) = (Vec::<Held>::new(), 0, 0);
    for round in 0..30 {
        world.cluster.apply();
        let _context = Context(format!("round {round} with {:#?}", world.labels));
        let is_denied =
            |open: &mut Held| !model::allows(&world.labels[open.network], open.connection);
        for open in held.extract_if(.., is_denied) {
            open.assert_ended();
            ended += 1;
        }
        kept += held.len();
        if round == 15 {
            lab.hosts[0].die();
            lab.hosts[0].open();
        }
        held.extend((0..30).filter_map(|_| world.open_any(&mut runner)));
        held.iter().for_each(Held::assert_alive);
        held.drain(..held.len().saturating_sub(60));
        world.change(&mut runner);
    }
    assert!(kept > 100 && ended > 100, "{kept} kept, {ended} ended");
}
