//! A client uses one source port for two ways to a task, such as the task's address and a VIP.
//!
//! Linux gives one port to connections with different destinations. At the task, both would have
//! the same addresses and ports.

use std::io::Read as _;
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};

use orch_core::networking::network::Protocol;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Container, Lab, Namespace, overlay, overlay_v6, underlay, underlay_v6};
use crate::sockets::{Server, connect, connect_from, greeting, talk};

/// Two hosts, a client on the first one, and the only task of a service on the host `task_host`.
fn scene(task_host: usize) -> (Lab, Container, Container) {
    let lab = Lab::new(2);
    let (client, task) = (lab.hosts[0].container(2), lab.hosts[task_host].container(3));
    Cluster::new(&lab)
        .endpoint(&client, &lab.hosts[0])
        .endpoint(&task, &lab.hosts[task_host])
        .vip(&[&task])
        .publish(Protocol::Tcp, &[&task])
        .apply();
    (lab, client, task)
}

/// Connects from the port `local` to both addresses, in this order, and uses both connections.
fn assert_both_work(client: &Namespace, local: u16, targets: [(IpAddr, u16); 2]) {
    let case = format!("from {} to {targets:?}", client.name());
    let streams = targets.map(|(address, port)| {
        let stream = connect_from(client, local, address, port).expect(&case);
        greeting(&stream);
        stream
    });
    for stream in &streams {
        talk(stream, &case);
    }
}

#[test]
fn connections_from_one_port_work_by_any_two_ways_to_a_task() {
    for task_host in [0, 1] {
        let (lab, client, task) = scene(task_host);
        let _server = Server::start(&task.namespace, "task", PORT);
        let ways = [
            [task.address, task.address_v6].map(|address| (address, PORT)),
            [overlay(VIP), overlay_v6(VIP)].map(|address| (address, PORT)),
            [underlay(1), underlay_v6(1)].map(|address| (address, PUBLISHED)),
            [underlay(2), underlay_v6(2)].map(|address| (address, PUBLISHED)),
        ];
        let pairs = ways.iter().flat_map(|first| {
            let others = ways.iter().filter(move |second| *second != first);
            others.flat_map(move |second| [0, 1].map(|family| [first[family], second[family]]))
        });
        for (local, targets) in (40_000..).zip(pairs) {
            assert_both_work(&client.namespace, local, targets);
            assert_both_work(&lab.hosts[0].namespace, local + 1000, targets);
        }
    }
}

#[test]
fn pool_of_direct_connections_survives_many_connections_to_the_vip() {
    let (_lab, client, task) = scene(1);
    let _server = Server::start(&task.namespace, "task", PORT);
    let greeted = |address| {
        let stream = connect(&client.namespace, address, PORT).unwrap();
        greeting(&stream);
        stream
    };
    let pool: Vec<TcpStream> = (0..200).map(|_| greeted(task.address)).collect();
    // Linux chooses among 14,000 ports, so dozens of these get a port of the pool.
    for _ in 0..3000 {
        greeted(overlay(VIP));
    }
    for stream in &pool {
        talk(stream, "still there");
    }
}

#[test]
fn connections_from_one_port_work_after_a_restart_of_the_daemon() {
    let (lab, client, task) = scene(1);
    let _server = Server::start(&task.namespace, "task", PORT);
    lab.hosts[0].die();
    lab.hosts[0].open();
    let targets = [(task.address, PORT), (overlay(VIP), PORT)];
    assert_both_work(&client.namespace, 40_000, targets);
}

#[test]
fn task_sees_the_port_of_a_vips_client_if_no_direct_connection_has_it() {
    let (_lab, client, task) = scene(1);
    let server = task
        .namespace
        .run(|| TcpListener::bind(("::", PORT)))
        .unwrap();
    let _stream = connect_from(&client.namespace, 40_000, overlay(VIP), PORT).unwrap();
    assert_eq!(server.accept().unwrap().1.port(), 40_000);
}

#[test]
fn flows_of_a_removed_client_do_not_disturb_the_next_task_with_its_address() {
    for (task_host, next_host) in [(0, 1), (0, 0), (1, 0)] {
        let (lab, client, task) = scene(task_host);
        let _server = Server::start(&task.namespace, "task", PORT);
        let use_ports = |client: &Container, addresses: [IpAddr; 2]| {
            for (local, address) in (40_000..).zip(addresses) {
                let stream = connect_from(&client.namespace, local, address, PORT).unwrap();
                greeting(&stream);
                end(stream);
            }
        };
        use_ports(&client, [overlay(VIP), overlay(VIP)]);
        let id = client.attachment.endpoint_id.clone();
        lab.hosts[0]
            .run(move |runtime, plane| runtime.block_on(plane.as_mut().unwrap().detach(&id)))
            .unwrap();

        let next = lab.hosts[next_host].container(2);
        Cluster::new(&lab)
            .endpoint(&next, &lab.hosts[next_host])
            .endpoint(&task, &lab.hosts[task_host])
            .vip(&[&task])
            .apply();
        use_ports(&next, [task.address, overlay(VIP)]);
    }
}

/// Ends a connection, and waits until the server has ended it too.
fn end(mut stream: TcpStream) {
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}
