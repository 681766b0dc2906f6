//! Policy and conversations whose direction a single packet does not show.

use std::net::{SocketAddr, UdpSocket};

use orch_core::networking::network::Protocol;

use super::revoking::assert_reset;
use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::lab::{Container, Lab, VNI, overlay, overlay_v6};
use crate::sockets::{Server, connect, greeting, patience};

fn bind(task: &Container, port: u16) -> UdpSocket {
    let bound = task.namespace.run(|| UdpSocket::bind((task.address, port)));
    let socket = bound.unwrap();
    socket.set_read_timeout(Some(patience())).unwrap();
    socket
}

/// Sends a datagram that must arrive.
fn send(from: &UdpSocket, to: &UdpSocket) {
    let (address, mut buffer): (SocketAddr, _) = (to.local_addr().unwrap(), [0; 8]);
    xtask_base::wait::next_jiffy().unwrap();
    from.send_to(b"tick", address).unwrap();
    assert_eq!(to.recv(&mut buffer).unwrap(), 4);
}

#[test]
fn allowed_udp_stream_that_is_older_than_the_first_policy_goes_on() {
    for server_host in [0, 1] {
        let lab = Lab::new(2);
        let (cli, srv) = (
            lab.hosts[0].container(2),
            lab.hosts[server_host].container(3),
        );
        let mut cluster = Cluster::with_tasks(&lab, &[&cli, &srv]);
        cluster.apply();
        let (client, server) = (bind(&cli, 0), bind(&srv, 7000));
        send(&client, &server);
        send(&server, &client);
        cluster
            .identify(Some("cli"), &[cli.address])
            .identify(Some("srv"), &[srv.address]);
        let rules = [("from", "cli 7000/udp"), ("to", "none")];
        for mode in [&[("mode", "audit")][..], &[]] {
            cluster.label("srv", &[&rules, mode].concat()).apply();
            // The server is the first to send under each policy.
            send(&server, &client);
            send(&client, &server);
        }
    }
}

#[test]
fn gateway_of_a_project_is_its_node_as_far_as_policy_allows() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let (client, task) = (host.container(2), host.container(3));
    let _of_host = Server::start(&host.namespace, "host", 2525);
    let _of_task = Server::start(&task.namespace, "task", PORT);
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &task]);
    cluster.publish(Protocol::Tcp, &[&task]).apply();
    let open = |address, port| connect(&client.namespace, address, port);
    assert!(open(overlay(1), 2525).is_err(), "it is not a project's");

    cluster.desired().networks[&VNI].gateway_is_host = true;
    cluster.apply();
    for gateway in [overlay(1), overlay_v6(1)] {
        assert!(greeting(&open(gateway, 2525).unwrap()).starts_with("host"));
        assert!(greeting(&open(gateway, PUBLISHED).unwrap()).starts_with("task"));
    }
    cluster
        .identify(Some("mail"), &[client.address])
        .identify(Some("web"), &[task.address]);
    cluster.label("mail", &[("to", "10.0.10.1 2525")]).apply();
    let allowed = open(overlay(1), 2525).unwrap();
    greeting(&allowed);
    assert!(open(overlay(1), PUBLISHED).is_err());
    cluster.label("mail", &[("to", "none")]).apply();
    assert!(open(overlay(1), 2525).is_err());
    assert_reset(allowed);

    cluster.label("mail", &[]).desired().networks[&VNI].internal = true;
    cluster.apply();
    assert!(open(overlay(1), 2525).is_err());
}
