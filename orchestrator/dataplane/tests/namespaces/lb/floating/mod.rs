//! Floating IPs, and addresses that another program moves.

mod returning;
mod reuse;

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv6Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use orch_core::networking::network::{Algorithm, Protocol};
use orch_core::objects::encryption::Encryption;
use orch_core::objects::floating::Claim;

use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::encryption::expect_sessions;
use crate::lab::{Container, Host, Lab, underlay, underlay_v6};
use crate::sockets::{Server, connect, connect_from, greeting, patience, talk};

/// Does the daemon's work for the floating IPs until the host has a claim on `address`.
fn claim(host: &Host, address: IpAddr) -> Claim {
    host.run(move |_, plane| {
        let plane = plane.as_mut().unwrap();
        loop {
            plane.keep_floating().unwrap();
            if let Some((_, claim)) = &plane.address_reports().borrow()[&address].claim {
                return claim.clone();
            }
            let due = plane.floating_due().unwrap();
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    })
}

/// Applies the state on these hosts, and waits until the first has announced `address`.
fn announce(cluster: &Cluster<'_>, hosts: &[&Host], address: IpAddr) {
    for host in hosts {
        cluster.apply_on(host);
        host.run(|_, plane| plane.as_mut().unwrap().keep_floating())
            .unwrap();
    }
    assert_eq!(claim(hosts[0], address), Claim::Held);
}

fn mac(host: &Host) -> String {
    let link = host.namespace.ip("-br link show eth0");
    link.split_whitespace().nth(2).unwrap().to_owned()
}

/// Sends the client's packets for `address` to a host, whoever answers for it.
fn steer(lab: &Lab, address: IpAddr, host: &Host) {
    lab.client.ip(&format!(
        "neigh replace {address} lladdr {} dev eth0",
        mac(host)
    ));
}

/// Both ends of a connection, and the index of its task.
struct Pair {
    client: TcpStream,
    server: TcpStream,
    task: usize,
}

/// The connections that the tasks accept, each with the index of its task.
fn listen(tasks: &[&Container]) -> mpsc::Receiver<(usize, TcpStream)> {
    let (accepted, arrivals) = mpsc::channel();
    for (index, task) in tasks.iter().enumerate() {
        let listener = task
            .namespace
            .run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, PORT)));
        let (listener, accepted) = (listener.unwrap(), accepted.clone());
        thread::spawn(move || {
            listener
                .incoming()
                .try_for_each(|s| accepted.send((index, s.unwrap())))
        });
    }
    arrivals
}

/// Opens connections from the client to the published port.
fn pairs(lab: &Lab, tasks: &[&Container], address: IpAddr, count: usize) -> Vec<Pair> {
    let arrivals = listen(tasks);
    let open = |_| {
        let client = connect(&lab.client, address, PUBLISHED).unwrap();
        let (task, server) = arrivals.recv_timeout(patience()).unwrap();
        server.set_read_timeout(Some(patience())).unwrap();
        Pair {
            client,
            server,
            task,
        }
    };
    let pairs: Vec<Pair> = (0..count).map(open).collect();
    assert_eq!(
        BTreeSet::from_iter(pairs.iter().map(|pair| pair.task)).len(),
        tasks.len()
    );
    pairs
}

/// Half of the clients send first, and the others wait for their server. Then each replies.
fn assert_alive(label: &str, pairs: &[Pair], listeners: bool) {
    for reversed in [false, true] {
        let ends = pairs.iter().enumerate().map(|(index, pair)| {
            match (listeners && index % 2 == 1) != reversed {
                true => (&pair.server, &pair.client, pair.task),
                false => (&pair.client, &pair.server, pair.task),
            }
        });
        ends.clone()
            .for_each(|(mut from, ..)| from.write_all(b"?").unwrap());
        for (index, (_, mut to, task)) in ends.enumerate() {
            let read = to.read_exact(&mut [0]);
            assert!(
                read.is_ok(),
                "{label}: connection {index} to task {task}: {read:?}"
            );
        }
    }
}

/// One task on each host.
fn tasks_on(lab: &Lab, cluster: &mut Cluster<'_>) -> Vec<Container> {
    let start = |(last, host): (u8, &Host)| {
        let task = host.container(last);
        cluster.endpoint(&task, host);
        task
    };
    (2..).zip(&lab.hosts).map(start).collect()
}

fn connections_survive(address: IpAddr, encryption: Encryption) {
    let lab = Lab::new(3);
    let [one, two, three] = lab.hosts();
    let mut cluster = Cluster::new(&lab);
    cluster.encryption(encryption).keys();
    let tasks = tasks_on(&lab, &mut cluster);
    let tasks = Vec::from_iter(&tasks);
    cluster
        .publish(Protocol::Tcp, &tasks)
        .float(address, one, None);
    cluster.each_pool(|pool| pool.balance = Some(Algorithm::RoundRobin));
    announce(&cluster, &[one, two, three], address);
    // A SYN that waits for a WireGuard handshake would give its connection a retransmission timeout
    // of many seconds, and the moves lose packets.
    if !encryption.is_plain() {
        expect_sessions(&lab);
    }
    let mut pairs = pairs(&lab, &tasks, address, 30);
    assert_alive("at first", &pairs, true);

    // The hash now leads every connection to a task that does not know it.
    let new = three.container(9);
    let _server = Server::start(&new.namespace, "new", PORT);
    cluster
        .endpoint(&new, three)
        .publish(Protocol::Tcp, &[&new]);
    announce(
        cluster.float(address, two, Some(one)),
        &[two, one, three],
        address,
    );
    assert!(
        lab.client
            .ip(&format!("neigh show {address}"))
            .contains(&mac(two))
    );
    assert_alive("after a planned move", &pairs, true);
    announce(
        cluster.float(address, one, Some(two)),
        &[one, two, three],
        address,
    );
    assert_alive("after the move back", &pairs, true);

    lab.switch.ip("link set h1 down");
    pairs.retain(|pair| pair.task != 0);
    // Clients send before the tasks' nodes know of the move.
    announce(cluster.float(address, two, None), &[two], address);
    pairs
        .iter()
        .for_each(|pair| (&pair.client).write_all(b"!").unwrap());
    announce(&cluster, &[two, three], address);
    pairs
        .iter()
        .for_each(|pair| (&pair.server).read_exact(&mut [0]).unwrap());
    assert_alive("after a power loss", &pairs, true);

    lab.switch.ip("link set h2 down");
    pairs.retain(|pair| pair.task == 2);
    announce(cluster.float(address, three, None), &[three], address);
    assert_alive("after another one", &pairs, true);
}

#[test]
fn connections_survive_moves_of_a_floating_ip_whoever_sends_first() {
    connections_survive(underlay(50), Encryption::Plain);
}

#[test]
fn connections_survive_moves_of_a_floating_ipv6_address_on_an_encrypted_network() {
    connections_survive(underlay_v6(50), Encryption::Encrypted);
}

#[test]
fn clients_that_only_listen_survive_the_loss_of_the_holder() {
    let (lab, address) = (Lab::new(3), underlay(50));
    let [one, two, three] = lab.hosts();
    let mut cluster = Cluster::new(&lab);
    let tasks = tasks_on(&lab, &mut cluster);
    let tasks = [&tasks[1], &tasks[2]];
    cluster
        .publish(Protocol::Tcp, &tasks)
        .float(address, one, None);
    announce(&cluster, &[one, two, three], address);
    let pairs = pairs(&lab, &tasks, address, 200);

    lab.switch.ip("link set h1 down");
    cluster.publish(Protocol::Tcp, &[]);
    announce(cluster.float(address, two, None), &[two, three], address);
    assert_alive("without backends", &pairs, true);
}

#[test]
fn connection_may_alternate_between_nodes_with_or_without_direct_return() {
    for direct_return in [false, true] {
        let (lab, address) = (Lab::new(3), underlay(50));
        let mut cluster = Cluster::new(&lab);
        let tasks = tasks_on(&lab, &mut cluster);
        let tasks = Vec::from_iter(&tasks);
        cluster
            .publish(Protocol::Tcp, &tasks)
            .publish(Protocol::Udp, &tasks[..1]);
        cluster.each_pool(|pool| pool.direct_return = direct_return);
        announce(
            cluster.float(address, &lab.hosts[0], None),
            &Vec::from_iter(&lab.hosts),
            address,
        );
        let pairs = pairs(&lab, &tasks, address, 40);
        let bind = |port| UdpSocket::bind(("0.0.0.0", port));
        let client = lab.client.run(|| bind(40124)).unwrap();
        let server = tasks[0].namespace.run(|| bind(PORT)).unwrap();
        client.connect((address, PUBLISHED)).unwrap();
        [&client, &server]
            .iter()
            .for_each(|end| end.set_read_timeout(Some(patience())).unwrap());

        for host in lab.hosts.iter().cycle().take(7) {
            steer(&lab, address, host);
            assert_alive(&format!("through {}", host.address), &pairs, false);
            client.send(b"?").unwrap();
            let (_, from) = server.recv_from(&mut [0]).unwrap();
            assert_eq!(
                from,
                (underlay(100), 40124).into(),
                "through {}",
                host.address
            );
            server.send_to(b"!", from).unwrap();
            client.recv(&mut [0]).unwrap();
        }
    }
}

#[test]
fn one_client_port_may_go_to_two_floating_ips_of_one_task() {
    let lab = Lab::new(3);
    let [one, two, three] = lab.hosts();
    let task = three.container(2);
    let _server = Server::start(&task.namespace, "task", PORT);
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    cluster.publish(Protocol::Tcp, &[&task]);
    let holders = [
        (underlay(50), one),
        (underlay(51), two),
        (underlay(52), three),
        (underlay(53), one),
    ];
    for (address, holder) in holders {
        announce(
            cluster.float(address, holder, None),
            &[holder, one, two, three],
            address,
        );
    }
    let streams = holders.map(|(to, _)| connect_from(&lab.client, 40123, to, PUBLISHED).unwrap());
    streams.iter().for_each(|stream| drop(greeting(stream)));
    for (round, stream) in streams.iter().cycle().take(12).enumerate() {
        talk(stream, &format!("round {round}"));
    }
}

#[test]
fn floating_ip_answers_everywhere_without_a_daemon_and_exposes_nothing_of_the_host() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (task, bystander) = (two.container(2), one.bystander());
    let _servers = [
        Server::start(&task.namespace, "task", PORT),
        Server::start(&one.namespace, "host", 22),
    ];
    let addresses = [underlay(50), underlay_v6(50)];
    let mut cluster = Cluster::new(&lab);
    cluster.endpoint(&task, two);
    // Only a member of the group gets the solicitations.
    lab.switch
        .ip("link set br0 type bridge mcast_snooping 1 mcast_querier 1");
    for address in addresses {
        cluster
            .publish_at(address, &[&task])
            .float(address, one, None);
        announce(&cluster, &[one, two], address);
    }
    one.die();
    assert!(
        one.namespace
            .ip("maddr show dev eth0")
            .contains("ff02::1:ff00:32")
    );

    let places = [
        &lab.client,
        &one.namespace,
        &two.namespace,
        &task.namespace,
        &bystander,
    ];
    for (place, address) in places
        .iter()
        .flat_map(|place| addresses.map(|to| (place, to)))
    {
        let label = format!("{} to {address}", place.name());
        assert!(
            place.ping(&format!("-c 1 -W 5 {address}")).answered,
            "{label}"
        );
        assert!(greeting(&connect(place, address, PUBLISHED).expect(&label)).starts_with("task"));
        let refused = connect(place, address, 22).map_err(|error| error.kind());
        assert_eq!(refused.err(), Some(ErrorKind::ConnectionRefused), "{label}");
    }

    // The switch floods the frames for an unknown MAC address, as for that of a lost holder.
    let neighbor = format!("{} dev eth0", addresses[0]);
    lab.client.ip(&format!(
        "neigh replace {neighbor} lladdr 02:00:00:00:00:99"
    ));
    let flooded = lab.client.ping(&format!("-c 1 -W 0.5 {}", addresses[0]));
    assert!(!flooded.answered, "a node has served a flooded frame");
    lab.client.ip(&format!("neigh del {neighbor}"));

    one.open();
    assert!(connect(&lab.client, addresses[0], PUBLISHED).is_ok());
    Cluster::new(&lab).apply();
    assert!(!one.namespace.ip("addr show dev eth0").contains("ff02::"));
    assert!(
        !one.namespace
            .ip("route show table local")
            .contains("10.231.0.50")
    );
}

#[test]
fn floating_ipv6_address_outlasts_an_uplink_that_goes_down_and_up() {
    let (lab, address) = (Lab::new(1), underlay_v6(50));
    let host = &lab.hosts[0];
    announce(
        Cluster::new(&lab).float(address, host, None),
        &[host],
        address,
    );
    host.namespace.ip("link set eth0 down");
    host.namespace.ip("link set eth0 up");
    host.namespace.add_address(underlay_v6(1), "eth0");
    host.refresh();
    let restored = host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().refresh()));
    assert_eq!(restored.unwrap(), [""; 0]);
    let groups = host.namespace.ip("maddr show dev eth0");
    assert!(groups.contains("ff02::1:ff00:32"), "{groups}");
}

#[test]
fn deposed_holder_falls_silent_without_its_daemon_and_stays_so_after_a_restart() {
    for address in [underlay(50), underlay_v6(50)] {
        let lab = Lab::new(2);
        let [one, two] = lab.hosts();
        let (mut stale, mut current) = (Cluster::new(&lab), Cluster::new(&lab));
        announce(stale.float(address, one, None), &[one, two], address);
        one.die();
        current
            .float(address, one, None)
            .float(address, two, None)
            .down(one);
        announce(&current, &[two], address);

        lab.switch.ip("link set h2 down");
        let ping = || lab.client.ping(&format!("-c 1 -W 1 {address}")).answered;
        assert!(!ping(), "{address}");
        one.open();
        stale.apply_on(one);
        assert_eq!(claim(one, address), Claim::Superseded);
        assert!(!ping(), "{address}");
    }
}

#[test]
fn holder_that_boots_finds_the_machine_that_has_its_address() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let owner = lab.client.ip("-br link show eth0");
    let mut cluster = Cluster::new(&lab);
    for address in [underlay(100), underlay_v6(100)] {
        cluster.float(address, host, None).apply();
        let found = claim(host, address);
        assert!(
            matches!(&found, Claim::InUse(mac) if owner.contains(mac)),
            "{found:?}"
        );
    }
}

#[test]
fn connections_survive_when_another_program_moves_an_address_and_no_daemon_notices() {
    for address in [underlay(50), underlay_v6(50)] {
        let lab = Lab::new(3);
        let mut cluster = Cluster::new(&lab);
        let tasks = tasks_on(&lab, &mut cluster);
        let tasks = Vec::from_iter(&tasks);
        cluster.publish(Protocol::Tcp, &tasks).apply();
        let change = |verb: &str, host: &Host| {
            let nodad = if address.is_ipv6() { " nodad" } else { "" };
            host.namespace
                .ip(&format!("addr {verb} {address} dev eth0{nodad}"));
        };
        change("add", &lab.hosts[0]);
        let pairs = pairs(&lab, &tasks, address, 40);

        for (from, to) in [(0, 1), (1, 0), (0, 2)] {
            change("add", &lab.hosts[to]);
            steer(&lab, address, &lab.hosts[to]);
            change("del", &lab.hosts[from]);
            assert_alive(&format!("{address} on host {to}"), &pairs, false);
            assert_alive(&format!("{address} on host {to}"), &pairs, true);
        }
    }
}

#[test]
fn process_of_the_host_reaches_the_service_of_each_of_its_addresses() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let mut cluster = Cluster::new(&lab);
    let services = [50, 51].map(|last| {
        let (task, address) = (host.container(last), underlay(last));
        host.namespace
            .ip(&format!("addr add {address}/32 dev eth0"));
        cluster.endpoint(&task, host).publish_at(address, &[&task]);
        (
            address,
            Server::start(&task.namespace, &address.to_string(), PORT),
            task,
        )
    });
    cluster.apply();
    for (address, ..) in &services {
        let stream = connect(&host.namespace, *address, PUBLISHED).unwrap();
        assert!(greeting(&stream).starts_with(&format!("{address} ")));
        assert_eq!(stream.peer_addr().unwrap().ip(), *address);
    }
}
