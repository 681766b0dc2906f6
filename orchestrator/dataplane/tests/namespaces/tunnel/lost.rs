//! Connections whose other end was on a host that is lost.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, Ipv6Addr, TcpListener, TcpStream};

use orch_core::networking::network::Protocol;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Host, Lab, overlay, overlay_v6, underlay_v6};
use crate::sockets::{Server, connect, connect_from, greeting, patience, talk};

/// Has a host ask the hosts that count as lost, and end its connections to those that do not
/// answer. Returns these.
fn give_up(host: &Host) -> BTreeSet<IpAddr> {
    host.run(|_, plane| {
        let plane = plane.as_mut().unwrap();
        let silent = plane.prober().lost(&plane.doubtful_hosts(), 7).unwrap();
        plane.give_up(&silent).unwrap();
        silent
    })
}

/// Waits for data from the other end, which sends none any more.
fn assert_reset(label: &str, mut waiting: &TcpStream) {
    let ended = waiting.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(ended, Err(ErrorKind::ConnectionReset), "{label}");
}

/// With direct return, outside clients never see packets of their ingress host.
fn clients_are_led_elsewhere(direct_return: bool) {
    let lab = Lab::new(3);
    let [one, two, three] = lab.hosts();
    let (client, task, other) = (one.container(2), two.container(3), three.container(4));
    let _servers = [
        Server::start(&task.namespace, "lost", PORT),
        Server::start(&other.namespace, "other", PORT),
    ];
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &task, &other]);
    cluster
        .vip(&[&task])
        .publish_v4(Protocol::Tcp, &[&task])
        .each_pool(|pool| pool.direct_return = direct_return)
        .apply();

    let (inside, outside) = (&client.namespace, &lab.client);
    let again = || connect_from(inside, 40000, overlay(VIP), PORT).unwrap();
    let to = |namespace, address, port| connect(namespace, address, port).unwrap();
    let waiting = [
        ("a task, by the virtual address", again()),
        ("the same by IPv6", to(inside, overlay_v6(VIP), PORT)),
        ("by the task's address", to(inside, task.address, PORT)),
        ("the same by IPv6", to(inside, task.address_v6, PORT)),
        ("by the published port", to(inside, one.address, PUBLISHED)),
        ("a client outside", to(outside, one.address, PUBLISHED)),
        ("one of IPv6", to(outside, underlay_v6(1), PUBLISHED)),
        ("the host", to(&one.namespace, one.address, PUBLISHED)),
        (
            "the host in the network",
            to(&one.namespace, overlay(VIP), PORT),
        ),
    ];
    for (label, stream) in &waiting {
        assert!(greeting(stream).starts_with("lost "), "{label}");
        talk(stream, "hello");
    }

    // Only its daemon is down.
    cluster
        .vip(&[&other])
        .publish_v4(Protocol::Tcp, &[&other])
        .down(two)
        .apply_on(one);
    assert_eq!(give_up(one), BTreeSet::new());
    for (_, stream) in &waiting {
        talk(stream, "hello");
    }

    two.namespace.ip("link set eth0 down");
    assert_eq!(give_up(one), BTreeSet::from([two.address]));
    for (label, stream) in &waiting {
        assert_reset(label, stream);
    }
    drop(waiting);
    assert!(greeting(&again()).starts_with("other "));

    two.namespace.ip("link set eth0 up");
    cluster.vip(&[&task]).up(two).apply_on(one);
    assert!(greeting(&to(inside, overlay(VIP), PORT)).starts_with("lost "));
}

#[test]
fn connections_to_a_lost_host_are_reset_and_new_ones_go_elsewhere() {
    clients_are_led_elsewhere(false);
}

#[test]
fn connections_with_direct_return_to_a_lost_host_are_reset_too() {
    clients_are_led_elsewhere(true);
}

#[test]
fn connections_to_an_address_are_reset_when_it_leaves_a_host_that_has_yet_to_be_asked() {
    let lab = Lab::new(3);
    let [one, two, three] = lab.hosts();
    let (client, task) = (one.container(2), two.container(3));
    let _server = Server::start(&task.namespace, "lost", PORT);
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &task]);
    cluster.publish_v4(Protocol::Tcp, &[&task]).apply();
    let waiting = [
        ("a task", &client.namespace, task.address, PORT),
        ("the host", &one.namespace, task.address, PORT),
        ("a client outside", &lab.client, one.address, PUBLISHED),
    ]
    .map(|(label, namespace, address, port)| {
        let stream = connect(namespace, address, port).unwrap();
        greeting(&stream);
        (label, stream)
    });

    // The replacement has the address, but no container yet.
    two.namespace.ip("link set eth0 down");
    cluster.down(two).endpoint(&task, three).apply_on(three);
    cluster.apply_on(one);
    let replacement = three.container(3);
    let _server = Server::start(&replacement.namespace, "new", PORT);
    let new = connect(&client.namespace, task.address, PORT).unwrap();
    assert!(greeting(&new).starts_with("new "));
    for (label, stream) in &waiting {
        assert_reset(label, stream);
    }
    talk(&new, "hello");
}

#[test]
fn connections_of_clients_on_a_lost_host_are_reset() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (task, client) = (one.container(2), two.container(3));
    let any = (Ipv6Addr::UNSPECIFIED, PORT);
    let server = task.namespace.run(|| TcpListener::bind(any)).unwrap();
    let mut cluster = Cluster::with_tasks(&lab, &[&task, &client]);
    cluster
        .vip(&[&task])
        .publish(Protocol::Tcp, &[&task])
        .apply();
    let inside = &client.namespace;
    let served = [
        ("a task", inside, task.address, PORT),
        ("by the virtual address", inside, overlay(VIP), PORT),
        ("by IPv6", inside, task.address_v6, PORT),
        ("the host", &two.namespace, two.address, PUBLISHED),
    ]
    .map(|(label, namespace, address, port)| {
        let client = connect(namespace, address, port).unwrap();
        let (served, _) = server.accept().unwrap();
        served.set_read_timeout(Some(patience())).unwrap();
        (label, client, served)
    });

    two.namespace.ip("link set eth0 down");
    cluster.down(two).apply_on(one);
    assert_eq!(give_up(one), BTreeSet::from([two.address]));
    for (label, _client, served) in &served {
        assert_reset(label, served);
    }
}

#[test]
fn connections_to_a_task_of_a_lost_host_are_reset_only_when_the_task_is_given_up() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let client = one.container(2);
    let tasks = [3, 4, 5].map(|number| two.container(number));
    let _servers = tasks
        .each_ref()
        .map(|task| Server::start(&task.namespace, "task", PORT));
    let mut cluster = Cluster::new(&lab);
    for task in &tasks {
        cluster.endpoint(task, two);
    }
    cluster.endpoint(&client, one).apply();
    let addresses = tasks.each_ref().map(|task| task.address);
    let [early, late, kept] = addresses.map(|address| {
        let stream = connect(&client.namespace, address, PORT).unwrap();
        greeting(&stream);
        stream
    });

    two.namespace.ip("link set eth0 down");
    cluster.down(two).awaiting(&addresses[1..]).apply_on(one);
    give_up(one);
    assert_reset("given up with its host", &early);
    cluster.awaiting(&addresses[2..]).apply_on(one);
    assert_reset("given up later", &late);

    two.namespace.ip("link set eth0 up");
    cluster.up(two).awaiting(&[]).apply_on(one);
    talk(&kept, "hello");
}

#[test]
fn demoted_primary_loses_only_its_balanced_connections() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let client = one.container(2);
    let tasks = [two.container(3), two.container(4), one.container(5)];
    let _servers = tasks
        .each_ref()
        .map(|task| Server::start(&task.namespace, "task", PORT));
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &tasks[0], &tasks[1], &tasks[2]]);
    cluster
        .vip(&[&tasks[0]])
        .publish_v4(Protocol::Tcp, &[&tasks[0]])
        .apply();
    let (inside, outside) = (&client.namespace, &lab.client);
    let to = |namespace, address, port| {
        let stream = connect(namespace, address, port).unwrap();
        greeting(&stream);
        stream
    };
    // The last one has no successor.
    for (index, old) in tasks.iter().enumerate() {
        let direct = to(inside, old.address, PORT);
        let balanced = [
            ("the virtual IP", to(inside, overlay(VIP), PORT)),
            ("the same by IPv6", to(inside, overlay_v6(VIP), PORT)),
            ("the published port", to(inside, one.address, PUBLISHED)),
            ("a client outside", to(outside, one.address, PUBLISHED)),
            ("one of IPv6", to(outside, underlay_v6(1), PUBLISHED)),
            ("the host", to(&one.namespace, one.address, PUBLISHED)),
        ];
        let next = Vec::from_iter(tasks.get(index + 1));
        cluster
            .vip(&next)
            .publish_v4(Protocol::Tcp, &next)
            .standbys(&[old.address, old.address_v6])
            .apply();
        for (label, stream) in &balanced {
            assert_reset(&format!("task {index}: {label}"), stream);
        }
        talk(&direct, "hello");
    }
}
