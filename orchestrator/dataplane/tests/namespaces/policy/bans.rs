//! Bans, denylists and rate limits of published ports.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

use ipnet::IpNet;
use orch_core::base::time::Timestamp;
use orch_core::networking::network::{Protocol, Rate, Until};
use orch_dataplane::DropReason;
use xtask_base::wait::patient;

use super::drops;
use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::lab::{Container, Host, Lab, underlay, underlay_v6};
use crate::sockets::{Server, connect, greeting, patience, talk};

/// A task on the second host that serves the published port.
fn published(lab: &Lab) -> (Cluster<'_>, Container, Server) {
    let task = lab.hosts[1].container(2);
    let mut cluster = Cluster::new(lab);
    cluster
        .endpoint(&task, &lab.hosts[1])
        .publish(Protocol::Tcp, &[&task]);
    cluster.publish(Protocol::Udp, &[&task]).apply();
    let server = Server::start(&task.namespace, "task", PORT);
    (cluster, task, server)
}

/// Sends datagrams from new ports, and returns how many of them are dropped for a reason.
fn dropped(lab: &Lab, to: IpAddr, count: usize, reason: DropReason) -> u64 {
    let before = drops(&lab.hosts[0], reason);
    let send = |_| {
        let socket = UdpSocket::bind("[::]:0").unwrap();
        socket
            .send_to(b"?", SocketAddr::new(to, PUBLISHED))
            .unwrap();
        socket
    };
    // The ping resolves the neighbor, so that the datagrams do not wait for that.
    assert!(lab.client.ping(&format!("-c 1 -W 1 {to}")).answered);
    let _sockets = lab.client.run(|| Vec::from_iter((0..count).map(send)));
    drops(&lab.hosts[0], reason) - before
}

/// Talks until the host drops the client's packets.
fn assert_cut_off(mut stream: &TcpStream, host: &Host, reason: DropReason) {
    let (start, before) = (Instant::now(), drops(host, reason));
    stream
        .set_read_timeout(Some(Duration::from_millis(500)))
        .unwrap();
    let error = loop {
        assert!(start.elapsed() < patience(), "the connection continues");
        stream.write_all(b"x\n").unwrap();
        if let Err(error) = stream.read_exact(&mut [0; 2]) {
            break error;
        }
    };
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    assert!(drops(host, reason) > before);
}

#[test]
fn ban_and_denylist_cut_open_connections_on_every_host_but_spare_nodes() {
    let lab = Lab::new(2);
    let (mut cluster, _task, _server) = published(&lab);
    let open = || {
        let open = |host: &Host| connect(&lab.client, host.address, PUBLISHED).unwrap();
        let streams = [&lab.hosts[0], &lab.hosts[1]].map(open);
        streams.iter().for_each(|stream| drop(greeting(stream)));
        streams.into_iter().zip(&lab.hosts)
    };
    let (streams, all) = (open(), IpNet::new_assert(underlay(100), 24).trunc());
    cluster.desired().bans.insert(all, Until::Removed);
    cluster.apply();
    streams.for_each(|(stream, host)| assert_cut_off(&stream, host, DropReason::Banned));
    let of_node = connect(&lab.hosts[1].namespace, lab.hosts[0].address, PUBLISHED).unwrap();
    greeting(&of_node);
    talk(&of_node, "a node is never banned");

    cluster.desired().bans.clear();
    cluster.apply();
    let streams = open();
    cluster
        .each_pool(|pool| pool.sources.deny = [all].into())
        .apply();
    streams.for_each(|(stream, host)| assert_cut_off(&stream, host, DropReason::SourceDenied));
}

#[test]
fn ban_expires_without_the_daemon_and_an_expired_one_hides_no_wider_one() {
    let lab = Lab::new(2);
    let (mut cluster, _task, _server) = published(&lab);
    let (now, host) = (Timestamp::from(SystemTime::now()), &lab.hosts[0]);
    let bans = &mut cluster.desired().bans;
    for client in [underlay(100), underlay_v6(100)] {
        bans.insert(
            client.into(),
            Until::Time(now.before(Duration::from_secs(60))),
        );
    }
    let many = (0..100_000).map(|it| IpAddr::from(std::net::Ipv4Addr::from(0xc612_0000_u32 + it)));
    bans.extend(many.map(|it| (IpNet::from(it), Until::Removed)));
    cluster.apply();
    assert_eq!(dropped(&lab, host.address, 3, DropReason::Banned), 0);

    let soon = Until::Time(Timestamp::from(SystemTime::now()) + patient(Duration::from_secs(8)));
    for client in [underlay(100), underlay_v6(100)] {
        let wider = IpNet::from(client).supernet().unwrap();
        cluster.desired().bans.insert(wider, soon);
    }
    cluster.apply();
    for address in [underlay(1), underlay_v6(1)] {
        assert_eq!(dropped(&lab, address, 3, DropReason::Banned), 3);
    }
    host.die();
    let start = Instant::now();
    let target = SocketAddr::new(host.address, PUBLISHED);
    lab.client
        .run(|| TcpStream::connect_timeout(&target, 4 * patience()))
        .unwrap();
    assert!(
        start.elapsed() > Duration::from_millis(900),
        "the first SYN must be dropped"
    );
}

#[test]
fn rate_limit_counts_new_connections_of_each_client() {
    let lab = Lab::new(2);
    let (mut cluster, _task, _server) = published(&lab);
    let rate = Some(Rate {
        count: 3,
        seconds: 60,
    });
    cluster.each_pool(|pool| pool.sources.rate = rate).apply();
    for address in [underlay(1), underlay_v6(1)] {
        assert_eq!(dropped(&lab, address, 10, DropReason::RateLimited), 7);
    }
    let stream = connect(&lab.client, underlay(1), PUBLISHED).unwrap();
    greeting(&stream);
    (0..20).for_each(|_| talk(&stream, "packets are not limited"));
    for _ in 0..5 {
        connect(&lab.hosts[1].namespace, underlay(1), PUBLISHED).unwrap();
    }
    assert_eq!(drops(&lab.hosts[0], DropReason::RateLimited), 14);
}

#[test]
fn further_addresses_of_a_node_are_exempt_for_as_long_as_it_has_them() {
    let lab = Lab::new(2);
    let (mut cluster, _task, _server) = published(&lab);
    let rate = Some(Rate {
        count: 3,
        seconds: 60,
    });
    cluster.each_pool(|pool| pool.sources.rate = rate).apply();
    for address in [underlay, underlay_v6] {
        let (client, server, node) = (address(100), address(1), lab.hosts[1].address);
        cluster.desired().bans.insert(client.into(), Until::Removed);
        cluster.desired().node_addresses.insert(client, node);
        cluster.apply();
        assert_eq!(dropped(&lab, server, 5, DropReason::Banned), 0);
        assert_eq!(dropped(&lab, server, 5, DropReason::RateLimited), 0);
        cluster.desired().node_addresses.clear();
        cluster.apply();
        assert_eq!(dropped(&lab, server, 5, DropReason::Banned), 5);
        cluster.desired().bans.clear();
        cluster.apply();
        assert_eq!(dropped(&lab, server, 5, DropReason::RateLimited), 2);
    }
}
