//! Published ports, for clients in every place.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orch_core::networking::network::Protocol;

use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::lab::{Lab, underlay, underlay_v6};
use crate::sockets::{Server, UdpServer, connect, connect_from, greeting, talk, udp_ask};

#[test]
fn servers_behind_a_published_port_see_the_clients_address() {
    let lab = Lab::new(3);
    let two = &lab.hosts[1];
    let task = two.container(2);
    let _server = Server::start(&task.namespace, "task", PORT);
    let _datagrams = UdpServer::start(&task.namespace, "task", PORT);
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    cluster
        .publish(Protocol::Tcp, &[&task])
        .publish(Protocol::Udp, &[&task])
        .apply();

    for host in &lab.hosts {
        let stream = connect(&lab.client, host.address, PUBLISHED).unwrap();
        assert_eq!(greeting(&stream), format!("task {}", underlay(100)));
        talk(&stream, &"x".repeat(1 << 18));
        for connected in [true, false] {
            let answer = udp_ask(&lab.client, host.address, PUBLISHED, connected).unwrap();
            assert_eq!(answer, format!("task {}", underlay(100)));
        }
    }

    cluster.publish(Protocol::Tcp, &[]).apply();
    let refused = connect(&lab.client, two.address, PUBLISHED).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn published_port_replaces_a_server_of_the_host_until_it_is_withdrawn() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    let _old = Server::start(&host.namespace, "host", PUBLISHED);
    let _new = Server::start(&task.namespace, "task", PORT);
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    cluster.apply();
    let places = [
        (&lab.client, host.address),
        (&host.namespace, Ipv4Addr::LOCALHOST.into()),
    ];
    let connect_all = |server: &str| {
        places.map(|(namespace, address)| {
            let stream = connect(namespace, address, PUBLISHED).unwrap();
            assert!(greeting(&stream).starts_with(server));
            stream
        })
    };
    let before = connect_all("host");
    cluster.publish(Protocol::Tcp, &[&task]).apply();
    let during = connect_all("task");
    cluster.publish(Protocol::Tcp, &[]).apply();
    connect_all("host");
    for stream in before.iter().chain(&during) {
        talk(stream, "still there");
    }
}

#[test]
fn bridge_containers_reach_published_ports_on_every_address_of_their_host() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let bystander = one.bystander();
    one.refresh();
    for (host, last) in [(one, 2), (two, 3)] {
        let task = host.container(last);
        let _server = Server::start(&task.namespace, "task", PORT);
        let _datagrams = UdpServer::start(&task.namespace, "task", PORT);
        Cluster::with_tasks(&lab, &[&task])
            .publish(Protocol::Tcp, &[&task])
            .publish(Protocol::Udp, &[&task])
            .apply();
        let bridge = ["172.17.0.1", "fd17::1"].map(|address| address.parse().unwrap());
        for address in [underlay(1), underlay_v6(1)].into_iter().chain(bridge) {
            // The container's own address cannot be reached from elsewhere.
            let seen = match address {
                IpAddr::V4(_) => underlay(1),
                IpAddr::V6(_) => underlay_v6(1),
            };
            let stream = connect(&bystander, address, PUBLISHED).unwrap();
            assert_eq!(greeting(&stream), format!("task {seen}"), "{address}");
            talk(&stream, &"x".repeat(1 << 18));
            let answer = udp_ask(&bystander, address, PUBLISHED, true).unwrap();
            assert_eq!(answer, format!("task {seen}"), "{address}");
        }
    }
}

#[test]
fn published_port_serves_bridge_containers_with_the_same_address_on_two_hosts() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let task = two.container(2);
    let _server = Server::start(&task.namespace, "task", PORT);
    Cluster::with_tasks(&lab, &[&task])
        .publish(Protocol::Tcp, &[&task])
        .apply();
    let streams = [one, two].map(|host| {
        let bystander = host.bystander();
        host.refresh();
        let stream = connect_from(&bystander, 40000, host.address, PUBLISHED).unwrap();
        assert_eq!(greeting(&stream), format!("task {}", host.address));
        (bystander, stream)
    });
    for _ in 0..2 {
        for (number, (_, stream)) in streams.iter().enumerate() {
            talk(stream, &format!("of {number}"));
        }
    }
}

#[test]
fn a_published_port_is_reached_from_the_hosts_themselves() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let task = two.container(2);
    let _server = Server::start(&task.namespace, "task", PORT);
    let _datagrams = UdpServer::start(&task.namespace, "task", PORT);
    Cluster::with_tasks(&lab, &[&task])
        .publish(Protocol::Tcp, &[&task])
        .publish(Protocol::Udp, &[&task])
        .apply();

    let loopback = [
        IpAddr::from(Ipv4Addr::LOCALHOST),
        Ipv6Addr::LOCALHOST.into(),
    ];
    for (host, other, last) in [(one, two, 1), (two, one, 2)] {
        for address in loopback.into_iter().chain([host.address, other.address]) {
            let own = if address.is_ipv4() {
                host.address
            } else {
                underlay_v6(last)
            };
            let stream = connect(&host.namespace, address, PUBLISHED)
                .unwrap_or_else(|error| panic!("{} to {address}: {error}", host.address));
            assert_eq!(greeting(&stream), format!("task {own}"), "to {address}");
            assert_eq!(stream.peer_addr().unwrap(), (address, PUBLISHED).into());
            talk(&stream, "hello");
            for connected in [true, false] {
                let answer = udp_ask(&host.namespace, address, PUBLISHED, connected)
                    .unwrap_or_else(|error| panic!("{} to {address}: {error}", host.address));
                assert_eq!(answer, format!("task {own}"), "to {address}");
            }
        }
    }
    // An unpublished port still leads to a server of the host itself.
    let _own = Server::start(&one.namespace, "own", PORT);
    let stream = connect(&one.namespace, loopback[0], PORT).unwrap();
    assert_eq!(greeting(&stream), "own 127.0.0.1");
}

#[test]
fn a_task_reaches_published_ports_by_the_hosts_addresses() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (client, task) = (one.container(2), two.container(3));
    let _server = Server::start(&task.namespace, "task", PORT);
    Cluster::with_tasks(&lab, &[&client, &task])
        .publish(Protocol::Tcp, &[&task])
        .apply();

    for host in [one, two] {
        let stream = connect(&client.namespace, host.address, PUBLISHED).unwrap();
        assert!(greeting(&stream).starts_with("task "));
    }
}
