//! Load balancing with real sockets, from the desired state to the task.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, TcpStream};

use orch_core::networking::network::{Algorithm, Canary, Locality, Protocol};
use orch_dataplane::Targets;
use orch_dataplane::trace::{self, Packet, Sender, Transport};
use orch_ebpf_common::Load;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Container, Host, Lab, Namespace, VNI, overlay, overlay_v6};
use crate::sockets::{Server, connect, greeting, talk};
use crate::upkeep::upgrade::layout_dir;

/// A client and task 0 on the first host, and tasks 1 to 3 on the second.
struct Service<'a> {
    cluster: Cluster<'a>,
    client: Container,
    servers: Vec<Server>,
    tasks: Vec<Container>,
}

impl<'a> Service<'a> {
    fn new(lab: &'a Lab) -> Self {
        let (mut cluster, client) = (Cluster::new(lab), lab.hosts[0].container(2));
        let (mut servers, mut tasks) = (Vec::new(), Vec::new());
        for number in 0..4 {
            let host = &lab.hosts[usize::from(number > 0)];
            let task = host.container(10 + number);
            cluster.endpoint(&task, host);
            servers.push(Server::start(&task.namespace, &number.to_string(), PORT));
            tasks.push(task);
        }
        let backends: Vec<_> = tasks.iter().collect();
        cluster
            .endpoint(&client, &lab.hosts[0])
            .vip(&backends)
            .publish(Protocol::Tcp, &backends)
            .each_pool(|pool| pool.service = "web".to_owned())
            .apply();
        Self {
            cluster,
            client,
            servers,
            tasks,
        }
    }

    fn open(&self, count: usize) -> ([u32; 4], Vec<TcpStream>) {
        open(&self.client.namespace, overlay(VIP), PORT, count)
    }

    /// The steps of `net trace` from the client to the virtual IP, and the number of outcomes.
    fn trace(&self, host: &Host) -> (String, usize) {
        let mut cluster = trace::Cluster::default();
        cluster
            .hosts
            .extend([host.run(|_, plane| plane.as_ref().unwrap().traced())]);
        let packet = Packet {
            source: self.client.address,
            destination: overlay(VIP),
            transport: Transport::Port(Protocol::Tcp, PORT),
        };
        let hop = &trace::trace(&cluster, host.address, Sender::Task(VNI), packet)[0];
        (hop.steps.join("\n"), hop.outcomes.len())
    }
}

/// Tries `count` connections. Returns how many each task has accepted, and their streams.
fn open(from: &Namespace, to: IpAddr, port: u16, count: usize) -> ([u32; 4], Vec<TcpStream>) {
    let streams: Vec<_> = (0..count).flat_map(|_| connect(from, to, port)).collect();
    let mut accepted = [0; 4];
    for stream in &streams {
        accepted[greeting(stream)[..1].parse::<usize>().unwrap()] += 1;
    }
    (accepted, streams)
}

fn targets(host: &Host) -> Targets {
    Targets::new(&layout_dir(host).join("maps"))
}

fn counts(host: &Host) -> Vec<u32> {
    let targets = targets(host).read().unwrap().into_values();
    targets
        .map(|target| Load::at(target.load, Targets::now()).total())
        .collect()
}

#[test]
fn connections_are_spread_evenly_and_their_counts_survive_restart_and_upgrade() {
    let lab = Lab::new(2);
    let (service, host) = (Service::new(&lab), &lab.hosts[0]);
    let ways = [
        (&service.client.namespace, overlay(VIP), PORT),
        (&service.client.namespace, overlay_v6(VIP), PORT),
        (&lab.client, host.address, PUBLISHED),
        (&host.namespace, Ipv4Addr::LOCALHOST.into(), PUBLISHED),
    ];
    let held = ways.map(|(from, to, port)| {
        let (accepted, streams) = open(from, to, port, 4);
        assert_eq!(accepted, [1; 4], "{to}");
        streams
    });
    let expected = [3, 3, 3, 3, 1, 1, 1, 1];
    host.die();
    host.open();
    service.cluster.apply_on(host);
    assert_eq!(counts(host), expected);

    // The released layouts have the same flows, but no counts.
    host.die();
    fs::remove_file(layout_dir(host).join("maps/TARGETS")).unwrap();
    fs::rename(layout_dir(host), host.bpf_dir.join("v5")).unwrap();
    host.open();
    service.cluster.apply_on(host);
    targets(host).correct(|| Targets::now() + 4).unwrap();
    assert_eq!(counts(host), expected);
    held.iter()
        .flatten()
        .for_each(|stream| talk(stream, "upgraded"));
}

#[test]
fn refusing_task_is_ejected_without_a_daemon_and_the_next_daemon_shows_it() {
    let lab = Lab::new(2);
    let (mut service, host) = (Service::new(&lab), &lab.hosts[0]);
    service.servers.pop();
    host.die();
    assert_eq!(service.open(20).1.len(), 17);
    host.open();
    service.cluster.apply_on(host);
    let (steps, _) = service.trace(host);
    let target = format!("{}:{PORT}", service.tasks[3].address);
    assert!(
        steps
            .lines()
            .any(|step| step.starts_with(&target) && step.contains("ejected")),
        "{steps}"
    );
    let listed = host.run(|_, plane| plane.as_mut().unwrap().inspect(false).unwrap());
    let values = listed.maps.iter().flat_map(|map| &map.entries);
    assert_eq!(
        values
            .filter(|(_, value)| value.contains("ejected"))
            .count(),
        1
    );
}

#[test]
fn locality_and_canary_get_their_shares() {
    let lab = Lab::new(2);
    let (mut service, host) = (Service::new(&lab), &lab.hosts[0]);
    service
        .cluster
        .each_pool(|pool| pool.prefer = Some(Locality::Node))
        .apply();
    let (accepted, _) = service.open(60);
    assert!(
        accepted[0].abs_diff(30) <= 3,
        "twice its even share: {accepted:?}"
    );
    let (steps, outcomes) = service.trace(host);
    assert!(
        steps.contains("50% of new connections go to nearby tasks (1)"),
        "{steps}"
    );
    assert_eq!(outcomes, 4);

    for (balance, share) in [(None, 67..=73), (Some(Algorithm::Hash), 45..=95)] {
        service.cluster.each_pool(|pool| {
            let backends = pool.backends.last().copied().into_iter().collect();
            pool.canary = Some(Canary {
                percent: 70,
                backends,
            });
            pool.balance = balance;
        });
        service.cluster.apply();
        let (accepted, _) = service.open(100);
        assert!(share.contains(&accepted[3]), "{balance:?}: {accepted:?}");
    }
}
