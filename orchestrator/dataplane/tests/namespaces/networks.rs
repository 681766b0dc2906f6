//! Containers on two networks, and networks without a way out.

use std::net::Ipv4Addr;

use orch_core::networking::network::Protocol;
use orch_dataplane::DropReason;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Container, Host, Lab, SECOND_VNI, overlay, second, underlay};
use crate::sockets::{Server, UdpServer, connect, greeting, patience, resolve, talk, udp_ask};

const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

/// Servers at the published target port of a container. They run until they are dropped.
fn serve(container: &Container) -> (Server, UdpServer) {
    (
        Server::start(&container.namespace, "task", PORT),
        UdpServer::start(&container.namespace, "task", PORT),
    )
}

/// What a published port must do for an outside client, on every host.
fn assert_published(lab: &Lab) {
    for host in &lab.hosts {
        let stream = connect(&lab.client, host.address, PUBLISHED).unwrap();
        assert_eq!(greeting(&stream), format!("task {}", underlay(100)));
        talk(&stream, &"x".repeat(1 << 16));
        let answer = udp_ask(&lab.client, host.address, PUBLISHED, true).unwrap();
        assert_eq!(answer, format!("task {}", underlay(100)));
    }
}

#[test]
fn container_on_two_networks_serves_and_connects_in_both() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (both, first, other) = (one.container(2), two.container(3), two.container(4));
    let (of_both, of_other) = (one.connect(&both, 2), two.connect(&other, 4));
    let mut cluster = Cluster::with_tasks(&lab, &[&both, &first, &other]);
    cluster
        .second_endpoint(of_both, one)
        .second_endpoint(of_other, two)
        .name("first", &[first.address])
        .name_in(SECOND_VNI, "other", &[of_other])
        .apply();
    let _servers = [serve(&both), serve(&first), serve(&other)];

    // Each peer is reached in the common network, and sees the container's address there.
    for (peer, own) in [(first.address, both.address), (of_other, of_both)] {
        let stream = connect(&both.namespace, peer, PORT).unwrap();
        assert_eq!(greeting(&stream), format!("task {own}"));
        talk(&stream, &"x".repeat(1 << 16));
        let answer = udp_ask(&both.namespace, peer, PORT, true).unwrap();
        assert_eq!(answer, format!("task {own}"));
    }
    for (peer, of_peer, own) in [
        (&first, first.address, both.address),
        (&other, of_other, of_both),
    ] {
        let stream = connect(&peer.namespace, own, PORT).unwrap();
        assert_eq!(greeting(&stream), format!("task {of_peer}"));
    }
    // Names of both networks are known, whichever gateway is asked.
    for gateway in [overlay(1), second(1)] {
        let ask = |name| resolve(&both.namespace, gateway, name).unwrap();
        assert_eq!(ask("first"), (0, vec![Ipv4Addr::new(10, 0, 10, 3)]));
        assert_eq!(ask("other"), (0, vec![Ipv4Addr::new(10, 0, 11, 4)]));
    }
    // A published port reaches either address, even that in the network without the container's
    // default route: the answer leaves through another interface than the one by which the question
    // came. A datagram even has the container's address in the other network as its source.
    for direct_return in [false, true] {
        for protocol in PROTOCOLS {
            cluster.publish_second(protocol, of_both);
        }
        cluster.each_pool(|pool| pool.direct_return = direct_return);
        cluster.apply();
        assert_published(&lab);
    }
    for host in &lab.hosts {
        let answer = udp_ask(&host.namespace, of_both, PORT, true).unwrap();
        assert_eq!(answer, format!("task {}", host.address));
    }
    for protocol in PROTOCOLS {
        cluster.publish(protocol, &[&both]);
    }
    cluster.apply();
    assert_published(&lab);
}

/// Segments of two connections alternate, because the programs remember the path of a connection's
/// last segment, and must not use it for the other connection.
#[test]
fn two_connections_in_different_networks_work_while_their_segments_alternate() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (client, server) = (one.container(2), two.container(3));
    let seconds = (one.connect(&client, 2), two.connect(&server, 3));
    Cluster::with_tasks(&lab, &[&client, &server])
        .second_endpoint(seconds.0, one)
        .second_endpoint(seconds.1, two)
        .apply();
    let _server = serve(&server);
    let streams = [server.address, seconds.1].map(|address| {
        let stream = connect(&client.namespace, address, PORT).unwrap();
        greeting(&stream);
        stream
    });
    for _ in 0..100 {
        for stream in &streams {
            talk(stream, "x");
        }
    }
    for host in [one, two] {
        let drops = host.run(|_, plane| plane.as_ref().unwrap().drops().unwrap());
        let of_networks = [DropReason::UnknownNetwork, DropReason::UnknownEndpoint];
        assert!(
            of_networks.iter().all(|reason| drops[reason] == 0),
            "{drops:?}"
        );
    }
}

#[test]
fn internal_network_has_no_way_out_but_its_services_are_reachable() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (client, task) = (one.container(2), two.container(3));
    let mut cluster = Cluster::new(&lab);
    cluster
        .internal()
        .endpoint(&client, one)
        .endpoint(&task, two)
        .vip(&[&task])
        .name("redis", &[overlay(VIP)]);
    for protocol in PROTOCOLS {
        cluster.publish(protocol, &[&task]);
    }
    cluster.apply();
    let _servers = serve(&task);
    let _outside = Server::start(&lab.client, "outside", PORT);
    let _host = Server::start(&one.namespace, "host", PORT);

    let name = resolve(&client.namespace, overlay(1), "redis").unwrap();
    assert_eq!(name, (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    let stream = connect(&client.namespace, overlay(VIP), PORT).unwrap();
    assert_eq!(greeting(&stream), format!("task {}", client.address));
    udp_ask(&client.namespace, overlay(VIP), PORT, true).unwrap();
    assert_published(&lab);

    for outside in [underlay(100), one.address, two.address] {
        let ping = client.namespace.ping(&format!("-c 1 -W 1 {outside}"));
        assert!(!ping.answered, "{outside}: {}", ping.text);
    }
    for outside in [underlay(100), one.address] {
        assert!(connect(&client.namespace, outside, PORT).is_err());
    }
    // The daemon's name server would ask outside, so the question is refused at once.
    let listener = resolve(&client.namespace, overlay(1), "secret.example");
    assert_eq!(
        listener.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionRefused
    );
}

#[test]
fn udp_reaches_virtual_addresses_from_tasks_and_published_ports_from_tasks_and_hosts() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (client, task) = (one.container(2), two.container(3));
    let _server = UdpServer::start(&task.namespace, "task", PORT);
    Cluster::with_tasks(&lab, &[&client, &task])
        .vip(&[&task])
        .publish(Protocol::Udp, &[&task])
        .apply();

    for connected in [true, false] {
        let answer = udp_ask(&client.namespace, overlay(VIP), PORT, connected).unwrap();
        assert_eq!(answer, format!("task {}", client.address));
        for Host { address, .. } in [one, two] {
            let answer = udp_ask(&client.namespace, *address, PUBLISHED, connected).unwrap();
            assert!(answer.starts_with("task "), "{address}: {answer}");
        }
        for address in [Ipv4Addr::LOCALHOST.into(), one.address, two.address] {
            let answer = udp_ask(&one.namespace, address, PUBLISHED, connected).unwrap();
            assert_eq!(answer, format!("task {}", one.address), "{address}");
        }
    }
}

#[test]
fn udp_answer_comes_from_the_address_that_was_asked_virtual_or_the_tasks_own() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let client = one.container(2);
    // One socket for all questions: a process that another test is starting may hold a closed one's
    // port for a moment.
    let socket = client.namespace.run(|| {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 40000)).unwrap();
        socket.set_read_timeout(Some(patience())).unwrap();
        socket
    });
    let ask = |to| {
        socket.send_to(b"?", (to, PORT)).unwrap();
        socket.recv_from(&mut [0; 64]).unwrap().1.ip()
    };
    for (host, last) in [(one, 3), (two, 4)] {
        let task = host.container(last);
        let _servers = serve(&task);
        Cluster::with_tasks(&lab, &[&client, &task])
            .vip(&[&task])
            .apply();
        for to in [overlay(VIP), task.address, overlay(VIP)] {
            assert_eq!(ask(to), to);
        }
    }
}
