//! A flood does not hold up the packets of other containers in `orchd-wireguard`. The tests stop
//! that program, so that it falls behind on a machine of any speed. They are empty on a kernel with
//! the module.

use std::net::{IpAddr, UdpSocket};
use std::os::unix::net::UnixStream;

use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{getsockopt, setsockopt, sockopt};
use nix::unistd::Pid;
use orch_core::objects::encryption::Encryption;

use super::Pair;
use crate::cluster::PORT;
use crate::lab::{Container, Host, Lab, TWIN_VNI};
use crate::sockets::patience;

/// Datagrams that one queue of a TUN device holds (`TUN_READQ_SIZE`).
const QUEUE: usize = 500;

/// Stops a host's `orchd-wireguard` while `work` runs. Returns whether the host has one.
fn while_stopped(host: &Host, work: impl FnOnce()) -> bool {
    let Ok(connection) = UnixStream::connect(host.run_dir.path().join("orch-wg.sock")) else {
        assert!(
            host.namespace
                .ip("link show type wireguard")
                .contains("orch-wg")
        );
        return false;
    };
    let pid = getsockopt(&connection, sockopt::PeerCredentials)
        .unwrap()
        .pid();
    kill(Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
    work();
    kill(Pid::from_raw(pid), Signal::SIGCONT).unwrap();
    true
}

fn listen(container: &Container) -> UdpSocket {
    let server = container.namespace.run(|| UdpSocket::bind(("::", PORT)));
    let server = server.unwrap();
    setsockopt(&server, sockopt::RcvBufForce, &(8 << 20)).unwrap();
    server.set_read_timeout(Some(patience())).unwrap();
    server
}

fn send(from: &Container, to: IpAddr, text: &str, count: usize) {
    let socket = from.namespace.run(|| UdpSocket::bind("[::]:0")).unwrap();
    for _ in 0..count {
        socket.send_to(text.as_bytes(), (to, PORT)).unwrap();
    }
}

/// The number of datagrams that arrive before the one with this text.
fn position(server: &UdpSocket, text: &str) -> usize {
    let mut datagram = [0; 16];
    let mut is_it = || {
        let length = server.recv(&mut datagram).expect("the datagram is lost");
        &datagram[..length] == text.as_bytes()
    };
    (0..usize::MAX).find(|_| is_it()).unwrap()
}

/// Returns when a host has sent all earlier packets of a container, because the ping follows them.
fn ping(from: &Container, to: &Container) {
    let arguments = format!("-c 1 -W 5 {}", to.address);
    assert!(from.namespace.ping(&arguments).answered);
}

#[test]
fn flood_does_not_push_out_the_packets_of_other_containers_and_networks_of_its_host() {
    let lab = Lab::new(2);
    let mut pair = Pair::encrypted(&lab);
    let neighbour = pair.one.container(4);
    // It has the address of the container that floods.
    let twin = pair.one.container_on(TWIN_VNI, 2);
    let twins_task = pair.two.container_on(TWIN_VNI, 3);
    let cluster = pair.cluster.encryption_of(TWIN_VNI, Encryption::Encrypted);
    let cluster = cluster
        .endpoint(&neighbour, pair.one)
        .endpoint(&twin, pair.one);
    cluster.endpoint(&twins_task, pair.two).apply();
    let (server, twins_server) = (listen(&pair.task), listen(&twins_task));
    for address in [pair.task.address, pair.task.address_v6] {
        let has_program = while_stopped(pair.one, || {
            send(&pair.asker, address, "flood", 10 * QUEUE);
            send(&neighbour, address, "neighbour", 1);
            send(&twin, address, "twin", 1);
        });
        if has_program {
            let earlier = position(&server, "neighbour");
            assert!(earlier < QUEUE / 2, "{address}: {earlier}");
            assert_eq!(position(&twins_server, "twin"), 0);
            // The rest of the flood must not count in the next pass.
            send(&pair.asker, address, "last", 1);
            position(&server, "last");
        }
    }
}

#[test]
fn flood_does_not_delay_the_packets_of_other_containers_on_the_host_that_receives_it() {
    let lab = Lab::new(3);
    let mut pair = Pair::encrypted(&lab);
    let (neighbour, far) = (pair.one.container(4), lab.hosts[2].container(5));
    let cluster = pair.cluster.endpoint(&neighbour, pair.one);
    cluster.endpoint(&far, &lab.hosts[2]).apply();
    let server = listen(&pair.task);
    let has_program = while_stopped(pair.two, || {
        for _ in 0..5 {
            send(&pair.asker, pair.task.address, "flood", QUEUE - 100);
            ping(&pair.asker, &far);
        }
        send(&neighbour, pair.task.address, "neighbour", 1);
        ping(&neighbour, &far);
    });
    if has_program {
        let earlier = position(&server, "neighbour");
        assert!(earlier < QUEUE, "{earlier} of 2000");
    }
}
