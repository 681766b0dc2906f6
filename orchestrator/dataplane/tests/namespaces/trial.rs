//! The container from which `orchctl doctor` tests paths.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};

use orch_dataplane::{Trial, answers_ping as answers};

use crate::cluster::Cluster;
use crate::lab::{Host, Lab, Namespace, overlay, underlay};
use crate::sockets::{patience, resolve_here};

/// The address that [`underlay`] gives to the outside client.
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 231, 0, 100);
const PORT: u16 = 40_123;
const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

fn begin(host: &Host) -> Trial {
    host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().begin_trial(PORT)))
        .unwrap()
}

fn end(host: &Host) {
    host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().end_trial()))
        .unwrap();
}

/// Whether a connection from `namespace` to the published port reaches the container's server.
fn reaches(server: &TcpListener, namespace: &Namespace, address: IpAddr) -> bool {
    let target = SocketAddr::new(address, PORT);
    let Ok(mut client) = namespace.run(|| TcpStream::connect_timeout(&target, patience())) else {
        return false;
    };
    client.write_all(b"?").unwrap();
    let (mut accepted, _) = server.accept().unwrap();
    accepted.read_exact(&mut [0]).is_ok()
}

#[test]
fn test_container_of_the_doctor_resolves_names_and_serves_clients_but_reaches_no_task() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    // The second one replaces the first.
    drop(begin(host));
    let trial = begin(host);

    let resolve = || resolve_here(RESOLVER, Trial::NAME);
    let answer = trial.namespace.within(resolve).unwrap();
    assert_eq!(answer, (0, vec![Trial::ADDRESS]));
    let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT));
    let server = trial.namespace.within(listen).unwrap();
    for address in [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
        underlay(1),
    ] {
        assert!(reaches(&server, &host.namespace, address), "{address}");
    }
    assert!(reaches(&server, &lab.client, underlay(1)));
    assert!(answers(&trial.namespace, CLIENT, patience()).unwrap());
    // It cannot reach other networks.
    let task = SocketAddr::new(overlay(2), PORT);
    let connect = || TcpStream::connect_timeout(&task, patience());
    assert!(trial.namespace.within(connect).is_err());

    end(host);
    assert!(!reaches(&server, &host.namespace, underlay(1)));
}
