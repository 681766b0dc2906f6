//! What happens to connections when policy, tasks and the daemon change.

use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use orch_core::networking::network::Protocol;
use orch_dataplane::{DnsAnswer, DropReason};

use super::{drops, learn};
use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Container, Lab, Namespace, overlay, underlay};
use crate::sockets::{Server, UdpServer, connect, greeting, patience, talk, udp_ask};

/// `web` on the first host, and `db` behind the virtual IP on the host `db_host`.
fn pair(lab: &Lab, db_host: usize) -> (Cluster<'_>, Container, Container) {
    let (web, db) = (lab.hosts[0].container(2), lab.hosts[db_host].container(3));
    let mut cluster = Cluster::new(lab);
    cluster
        .endpoint(&web, &lab.hosts[0])
        .endpoint(&db, &lab.hosts[db_host]);
    cluster.vip(&[&db]).identify(Some("web"), &[web.address]);
    cluster.identify(Some("db"), &[db.address, overlay(VIP)]);
    (cluster, web, db)
}

fn listen(namespace: &Namespace, port: u16) -> TcpListener {
    namespace
        .run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))
        .unwrap()
}

pub fn assert_reset(mut stream: TcpStream) {
    stream.set_read_timeout(Some(patience())).unwrap();
    let found = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(found, Err(ErrorKind::ConnectionReset), "{stream:?}");
}

fn assert_refused(client: &Container, address: IpAddr) {
    let refused = connect(&client.namespace, address, PORT).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn first_policy_resets_both_ends_of_idle_connections_and_keeps_the_allowed_ones() {
    for db_host in [0, 1] {
        let lab = Lab::new(2);
        let (mut cluster, web, db) = pair(&lab, db_host);
        cluster.publish(Protocol::Tcp, &[&db]).apply();
        let (_server, listener) = (
            Server::start(&db.namespace, "db", PORT),
            listen(&db.namespace, 81),
        );
        let outside = listen(&lab.client, 81);
        let kept = [
            connect(&web.namespace, db.address, PORT).unwrap(),
            connect(&web.namespace, overlay(VIP), PORT).unwrap(),
            connect(&lab.client, lab.hosts[0].address, PUBLISHED).unwrap(),
            connect(&lab.hosts[0].namespace, db.address, PORT).unwrap(),
        ];
        let mut ended = Vec::new();
        for address in [db.address, overlay(VIP)] {
            ended.push(connect(&web.namespace, address, 81).unwrap());
            ended.push(listener.accept().unwrap().0);
        }
        ended.push(connect(&web.namespace, underlay(100), 81).unwrap());
        let _accepted = outside.accept().unwrap();

        let from = format!("web {PORT}");
        cluster.label("db", &[("from", &from), ("to", "none")]);
        cluster.label("web", &[("to", "db")]).apply();
        ended.into_iter().for_each(assert_reset);
        for stream in &kept {
            assert!(greeting(stream).starts_with("db"));
            talk(stream, "still there");
        }
    }
}

#[test]
fn removed_rule_stops_a_udp_server_that_alone_sends() {
    for (db_host, address) in [(0, overlay(3)), (1, overlay(3)), (1, overlay(VIP))] {
        let lab = Lab::new(2);
        let (mut cluster, web, db) = pair(&lab, db_host);
        cluster.label("db", &[("from", "web 53/udp")]).apply();
        let bind = |it: &Container, port| {
            it.namespace
                .run(|| UdpSocket::bind(("0.0.0.0", port)).unwrap())
        };
        let (client, server) = (bind(&web, 5000), bind(&db, 53));
        client.send_to(b"subscribe", (address, 53)).unwrap();
        server.set_read_timeout(Some(patience())).unwrap();
        let (_, subscriber) = server.recv_from(&mut [0; 16]).unwrap();
        server.connect(subscriber).unwrap();

        cluster.label("db", &[("from", "none")]).apply();
        // The programs remember a decision for one clock tick.
        let start = std::time::Instant::now();
        while server.send(b"news").is_ok() {
            assert!(start.elapsed() < patience(), "{db_host} {address}");
        }
        assert!(drops(&lab.hosts[db_host], DropReason::Policy) > 0);
    }
}

#[test]
fn source_port_and_old_flows_give_no_permission() {
    let lab = Lab::new(1);
    let (mut cluster, web, db) = pair(&lab, 0);
    cluster
        .label("db", &[("from", "web")])
        .label("web", &[("from", "none")])
        .apply();
    let _server = UdpServer::start(&db.namespace, "db", PORT);
    let ask = |from: &Container, port, to: SocketAddr| {
        let socket = from
            .namespace
            .run(|| UdpSocket::bind(("0.0.0.0", port)).unwrap());
        socket.set_read_timeout(Some(patience())).unwrap();
        socket.connect(to).and_then(|()| socket.send(b"?")).unwrap();
        socket
            .recv(&mut [0; 64])
            .map(drop)
            .map_err(|error| error.kind())
    };
    let _listener = UdpServer::start(&web.namespace, "web", 40_001);
    assert_eq!(
        ask(&db, 53, (web.address, 40_001).into()),
        Err(ErrorKind::ConnectionRefused)
    );
    assert_eq!(ask(&web, 40_000, (overlay(VIP), PORT).into()), Ok(()));
    // Another service gets the address, and so the flow.
    cluster.identify(Some("other"), &[web.address]).apply();
    // The programs remember a decision for one clock tick.
    xtask_base::wait::next_jiffy().unwrap();
    assert_eq!(
        ask(&web, 40_000, (overlay(VIP), PORT).into()),
        Err(ErrorKind::ConnectionRefused)
    );
}

#[test]
fn policy_holds_without_a_daemon_and_before_the_next_one_knows_it() {
    let lab = Lab::new(1);
    let (host, (mut cluster, web, db)) = (&lab.hosts[0], pair(&lab, 0));
    let _servers = [&db.namespace, &lab.client].map(|it| Server::start(it, "server", PORT));
    cluster.label("web", &[("to", "dns:a.example")]).apply();
    learn(
        host,
        web.address,
        "a.example",
        &[underlay(100), host.address],
    );
    let _on_host = Server::start(&host.namespace, "host", PORT);
    let check = || {
        assert_refused(&web, db.address);
        assert_refused(&web, host.address);
        connect(&web.namespace, underlay(100), PORT).unwrap();
    };
    check();
    host.die();
    check();
    host.open();
    check();
    cluster.apply();
    check();
}

#[test]
fn oldest_of_too_many_resolved_addresses_is_forgotten() {
    let lab = Lab::new(1);
    let (host, mut cluster) = (&lab.hosts[0], Cluster::new(&lab));
    cluster.identify(Some("web"), &[overlay(2)]);
    let _server = Server::start(&lab.client, "outside", PORT);
    let learn = |addresses: Vec<IpAddr>| learn(host, overlay(2), "a.example", &addresses);
    // What was resolved in audit mode counts for the later rules.
    cluster.label("web", &[("mode", "audit")]).apply();
    learn(vec![underlay(100)]);
    cluster.label("web", &[("to", "dns:*.example")]).apply();
    // For a while after a change of policy, a thread ends the denied connections of the containers
    // that existed then. It would also end one to a forgotten address, so `web` starts later.
    let web = host.container(2);
    cluster.endpoint(&web, host).apply();
    let open = connect(&web.namespace, underlay(100), PORT).unwrap();
    learn(
        (0..5000)
            .map(|it| Ipv4Addr::from(0xc612_0000_u32 + it).into())
            .collect(),
    );
    assert_refused(&web, underlay(100));
    greeting(&open);
    talk(&open, "an open connection stays");
}

#[test]
fn services_that_resolve_many_addresses_leave_room_for_another_one() {
    let lab = Lab::new(1);
    let (host, (mut cluster, web, _db)) = (&lab.hosts[0], pair(&lab, 0));
    let _server = Server::start(&lab.client, "outside", PORT);
    // With their full quotas, 32 services fill the map.
    let greedy = Vec::from_iter((100..133).map(overlay));
    for address in &greedy {
        let name = format!("greedy-{address}");
        cluster.identify(Some(&name), &[*address]);
        cluster.label(&name, &[("to", "dns:*")]);
    }
    cluster.label("web", &[("to", "dns:*")]).apply();
    let many = Vec::from_iter((0..4096).map(|it| Ipv4Addr::from(0xc612_0000_u32 + it).into()));
    for address in greedy {
        learn(host, address, "a.example", &many);
    }
    learn(host, web.address, "a.example", &[underlay(100)]);
    connect(&web.namespace, underlay(100), PORT).unwrap();
}

#[test]
fn fragmented_datagram_is_judged_by_its_ports_also_for_a_receiver_that_may_route() {
    let lab = Lab::new(2);
    let (mut cluster, web, db) = pair(&lab, 1);
    cluster.identify(Some("web"), &[web.address_v6]);
    cluster.identify(Some("db"), &[db.address_v6]);
    cluster.label("db", &[("from", "web 53/udp"), ("to", "none")]);
    cluster.apply();
    let bind = |it: &Container, port| {
        let socket = it.namespace.run(|| UdpSocket::bind(("::", port)).unwrap());
        socket.set_read_timeout(Some(patience())).unwrap();
        socket
    };
    let (allowed, denied) = (bind(&db, 53), bind(&db, 54));
    let mut bytes = [7; 5000];
    for routers in [vec![], vec![db.attachment.endpoint_id.clone()]] {
        let routers = routers.into_iter().collect();
        let noted = lab.hosts[1].run(move |_, it| it.as_mut().unwrap().expect_routing(&routers));
        noted.unwrap();
        for address in [db.address, overlay(VIP), db.address_v6] {
            let (client, before) = (bind(&web, 0), drops(&lab.hosts[0], DropReason::Policy));
            client.send_to(&bytes, (address, 54)).unwrap();
            client.send_to(&bytes, (address, 53)).unwrap();
            let (length, sender) = allowed.recv_from(&mut bytes).unwrap();
            allowed.send_to(&bytes[..length], sender).unwrap();
            assert_eq!(client.recv(&mut bytes).unwrap(), bytes.len(), "{address}");
            let dropped = drops(&lab.hosts[0], DropReason::Policy) - before;
            assert_eq!(dropped, 4, "each fragment to {address}");
        }
    }
    denied.set_nonblocking(true).unwrap();
    let leak = denied.recv(&mut bytes).map_err(|error| error.kind());
    assert_eq!(leak, Err(ErrorKind::WouldBlock));
}

#[test]
fn new_task_is_silenced_until_its_host_knows_it_and_served_while_the_other_host_lags() {
    let lab = Lab::new(2);
    let (mut cluster, _web, db) = pair(&lab, 1);
    cluster
        .label("db", &[("from", "job"), ("to", "none")])
        .apply();
    let _servers = (
        Server::start(&db.namespace, "db", PORT),
        UdpServer::start(&db.namespace, "db", PORT),
    );
    let job = lab.hosts[0].container(4);
    assert!(
        !job.namespace
            .ping(&format!("-c 1 -W 1 {}", db.address))
            .answered
    );
    assert!(drops(&lab.hosts[0], DropReason::Policy) > 0);
    cluster
        .endpoint(&job, &lab.hosts[0])
        .identify(Some("job"), &[job.address]);
    cluster.apply_on(&lab.hosts[0]);
    let early = connect(&job.namespace, db.address, PORT).unwrap();
    greeting(&early);
    udp_ask(&job.namespace, db.address, PORT, true).unwrap();
    cluster.apply();
    talk(&early, "later");
    udp_ask(&job.namespace, db.address, PORT, true).unwrap();
}

#[test]
fn rule_covers_a_name_that_was_resolved_before_it_and_before_a_restart() {
    let lab = Lab::new(1);
    let (host, (mut cluster, web, db)) = (&lab.hosts[0], pair(&lab, 0));
    let _server = Server::start(&lab.client, "outside", PORT);
    // A cache in the task follows the alias with a query of its own.
    let history = host.run(|_, plane| plane.as_ref().unwrap().dns_history());
    let sandbox = &web.attachment.sandbox_id;
    history.note_response(
        sandbox,
        "www.shop.test",
        &[DnsAnswer::Alias("a.cdn".to_owned())],
    );
    history.note_response(sandbox, "a.cdn", &[DnsAnswer::Address(underlay(100))]);
    cluster.apply();
    let open = connect(&web.namespace, underlay(100), PORT).unwrap();
    greeting(&open);
    for rule in ["dns:www.shop.test", "dns:*.test"] {
        host.die();
        host.open();
        cluster
            .label("web", &[("to", rule)])
            .label("db", &[("to", rule)])
            .apply();
        connect(&web.namespace, underlay(100), PORT).unwrap();
        assert_refused(&db, underlay(100));
        talk(&open, rule);
        // Without any policy there are no identities, and the services' addresses are forgotten.
        let desired = cluster.label("web", &[]).label("db", &[]).desired();
        let identities = std::mem::take(&mut desired.identities);
        cluster.apply();
        host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().repair()))
            .unwrap();
        cluster.desired().identities = identities;
    }
    cluster.label("web", &[("to", "dns:other.test")]).apply();
    assert_refused(&web, underlay(100));
    assert_reset(open);
}

#[test]
fn widened_rule_keeps_the_addresses_that_a_daemon_without_a_history_has_learned() {
    let lab = Lab::new(1);
    let (host, (mut cluster, web, _db)) = (&lab.hosts[0], pair(&lab, 0));
    let _server = Server::start(&lab.client, "outside", PORT);
    cluster.label("web", &[("to", "dns:*.shop.test")]).apply();
    learn(host, web.address, "api.shop.test", &[underlay(100)]);
    host.die();
    std::fs::remove_file(host.run_dir.path().join("dns-history")).unwrap();
    host.open();
    cluster.apply();
    cluster.label("web", &[("to", "dns:*.test")]).apply();
    connect(&web.namespace, underlay(100), PORT).unwrap();
}
