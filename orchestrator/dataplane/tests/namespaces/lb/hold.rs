//! First packets of sleeping services. The frontends never stop holding here, so a client connects
//! only through a replay, and not through its own retransmission.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::thread;

use orch_core::networking::network::{Protocol, SleepGate, Until};
use orch_core::projects::sleep::Attempt;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Host, Lab, Namespace, overlay, overlay_v6, underlay, underlay_v6};
use crate::sockets::{Server, connect, connect_from, greeting, patience, talk};
use crate::tunnel::wire::Cable;

/// Replays the held packets, once there is one for which `is_awaited` holds, and returns them.
fn replay(host: &Host, is_awaited: impl Fn(&Attempt) -> bool + Send + 'static) -> Vec<Attempt> {
    host.run(move |runtime, plane| {
        runtime.block_on(async {
            let mut packets = plane.as_ref().unwrap().held_packets().unwrap();
            let mut attempts = Vec::new();
            while !attempts.iter().any(&is_awaited) {
                let next = tokio::time::timeout(patience(), packets.next()).await;
                attempts.extend(next.expect("no packet was held").unwrap());
            }
            for syn in attempts.iter().flat_map(|attempt| &attempt.syn) {
                packets.replay(syn).unwrap();
            }
            attempts
        })
    })
}

/// Connects from a source port of its own, by which a late retransmission of the previous client
/// is told apart.
fn connect_by_replay(
    host: &Host,
    client: &Namespace,
    local: u16,
    to: (IpAddr, u16),
) -> io::Result<TcpStream> {
    thread::scope(|scope| {
        let connecting = scope.spawn(|| connect_from(client, local, to.0, to.1));
        replay(host, move |attempt| attempt.client.port() == local);
        connecting.join().unwrap()
    })
}

#[test]
fn replayed_syn_is_delivered_or_refused_on_every_path() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (neighbor, near, far) = (one.container(2), one.container(3), two.container(4));
    let _servers = [&near, &far].map(|task| Server::start(&task.namespace, "task", PORT));
    let _cable = Cable::between([(&one.namespace, "tun0"), (&lab.client, "tun0")]);
    for (namespace, last) in [(&one.namespace, 1), (&lab.client, 2)] {
        namespace.ip(&format!("addr add 10.99.0.{last}/24 dev tun0"));
        namespace.ip("link set tun0 up");
    }
    one.refresh();
    let paths = [
        (&lab.client, (one.address, PUBLISHED)),
        (&lab.client, (underlay_v6(1), PUBLISHED)),
        (&lab.client, (IpAddr::from([10, 99, 0, 1]), PUBLISHED)),
        (&neighbor.namespace, (overlay(VIP), PORT)),
        (&neighbor.namespace, (overlay_v6(VIP), PORT)),
        (&neighbor.namespace, (one.address, PUBLISHED)),
        (&one.namespace, (overlay(VIP), PORT)),
        (&one.namespace, (IpAddr::from([127, 0, 0, 1]), PUBLISHED)),
    ];
    let mut cluster = Cluster::with_tasks(&lab, &[&neighbor, &near, &far]);
    let mut ports = 20_000..;
    for backends in [&[&near][..], &[&far], &[]] {
        cluster.vip(backends).publish(Protocol::Tcp, backends);
        cluster.each_pool(|pool| pool.holds = true).apply();
        for ((client, to), local) in paths.into_iter().zip(&mut ports) {
            match connect_by_replay(one, client, local, to) {
                Ok(stream) => assert!(greeting(&stream).starts_with("task "), "{to:?}"),
                Err(error) => assert!(
                    backends.is_empty() && error.kind() == ErrorKind::ConnectionRefused,
                    "{to:?}: {error}"
                ),
            }
        }
    }
}

#[test]
fn open_connection_passes_and_is_reported_and_a_banned_client_is_not_held() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let task = two.container(2);
    let is_ready = || {
        let port = SocketAddr::new(task.address, PORT);
        one.run(move |runtime, _| runtime.block_on(orch_dataplane::is_ready(port)))
    };
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    let gate = SleepGate {
        services: ["db".to_owned()].into(),
        ..SleepGate::default()
    };
    cluster.desired().sleep.insert("shop".into(), gate);
    cluster
        .publish(Protocol::Tcp, &[&task])
        .publish(Protocol::Udp, &[]);
    cluster.each_pool(|pool| pool.service = "db".into()).apply();
    assert!(!is_ready());
    let _server = Server::start(&task.namespace, "task", PORT);
    assert!(is_ready());

    let stream = connect(&lab.client, one.address, PUBLISHED).unwrap();
    greeting(&stream);
    cluster.each_pool(|pool| pool.holds = true).apply();
    talk(&stream, "still there");
    let visits = one.run(|_, plane| plane.as_ref().unwrap().sleeper_clients().read().unwrap());
    let visits = Vec::from_iter(visits.iter().map(|visit| (visit.client, visit.is_open)));
    assert_eq!(visits, [(underlay(100), true)]);

    cluster
        .desired()
        .bans
        .insert(underlay(100).into(), Until::Removed);
    cluster.apply();
    for sender in [&lab.client, &two.namespace] {
        let socket = sender.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.send_to(b"?", (one.address, PUBLISHED)).unwrap();
    }
    let held = replay(one, |attempt| attempt.client.ip() == underlay(2));
    assert!(matches!(held[..], [Attempt { syn: None, .. }]), "{held:?}");
}
