//! Which server answers a container's questions to the engine's resolver.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::{fs, io, thread};

use nix::sys::socket::{setsockopt, sockopt};
use orch_dataplane::{Attachment, NameServer};

use crate::cluster::{self, Cluster, VIP};
use crate::lab::{Host, Lab, Namespace, VNI, overlay};
use crate::sockets::{Server, connect, greeting, patience, resolve, udp_ask};

/// The address of the engine's resolver in each container.
const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
const PORT: u16 = 53;

fn open_name_server(host: &Host) -> NameServer {
    host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().open_name_server()))
        .unwrap()
}

/// A name server that greets its TCP clients.
fn serve_questions(host: &Host) -> Server {
    let server = open_name_server(host);
    let address = (server.addresses[0], NameServer::LED_PORT);
    let listener = server.namespace.within(|| TcpListener::bind(address));
    Server::serve(listener.unwrap(), "names")
}

/// Asserts that a question of a container reaches the resolver in it.
fn reaches_resolver(namespace: &Namespace, ask: impl FnOnce() -> io::Result<String> + Send) {
    let engine = namespace.run(|| UdpSocket::bind((RESOLVER, PORT))).unwrap();
    engine.set_read_timeout(Some(patience())).unwrap();
    thread::scope(|scope| {
        let asking = scope.spawn(ask);
        let mut buffer = [0; 64];
        let (_, client) = engine.recv_from(&mut buffer).unwrap();
        engine.send_to(b"the engine", client).unwrap();
        assert_eq!(asking.join().unwrap().unwrap(), "the engine");
    });
}

#[test]
fn gateway_answers_dns_questions_instead_of_the_engines_resolver() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    cluster.name("redis", &[overlay(VIP)]).apply();

    let answer = || resolve(&task.namespace, RESOLVER, "redis").unwrap();
    assert_eq!(answer(), (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    host.die();
    assert_eq!(answer(), (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    host.open();
    assert_eq!(answer(), (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    cluster.apply();

    // A container that is on no cluster network, or has left, reaches the resolver that it asks.
    let reaches =
        |namespace| reaches_resolver(namespace, || udp_ask(namespace, RESOLVER, PORT, true));
    reaches(&lab.client);
    let endpoint = task.attachment.endpoint_id.clone();
    host.run(move |runtime, plane| runtime.block_on(plane.as_mut().unwrap().detach(&endpoint)))
        .unwrap();
    reaches(&task.namespace);
}

#[test]
fn container_whose_namespace_appears_after_its_endpoint_gets_dns_answers() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let late = |namespace: &Namespace| format!("{}-late", namespace.file());
    let task = host.container_known_as(VNI, 2, late);
    Cluster::with_tasks(&lab, &[&task])
        .name("redis", &[overlay(VIP)])
        .apply();
    let file = late(&task.namespace);
    symlink(task.namespace.file(), &file).unwrap();
    host.refresh();
    fs::remove_file(file).unwrap();
    let answer = resolve(&task.namespace, RESOLVER, "redis").unwrap();
    assert_eq!(answer, (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
}

#[test]
fn running_container_uses_the_engines_resolver_until_its_device_arrives() {
    let lab = Lab::new(1);
    let (host, container) = (&lab.hosts[0], &lab.client);
    let attachment = Attachment {
        endpoint_id: "0123456789ab".to_owned(),
        sandbox_id: container.file(),
        vni: VNI,
        v4: Some([10, 0, 10, 2].into()),
        v6: None,
        mac: Attachment::mac_address(overlay(2)),
    };
    let id = attachment.endpoint_id.clone();
    let device = host.run(move |runtime, plane| {
        runtime.block_on(plane.as_mut().unwrap().attach_running(attachment, None))
    });
    let mut cluster = Cluster::new(&lab);
    cluster.name("redis", &[overlay(VIP)]).apply();
    let asks_engine = || {
        reaches_resolver(container, || udp_ask(container, RESOLVER, PORT, true));
    };
    let asks_gateway = || {
        let answer = resolve(container, RESOLVER, "redis").unwrap();
        assert_eq!(answer, (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    };
    asks_engine();
    let (device, name) = (device.unwrap(), container.name());
    let host_ip = |arguments: &str| host.namespace.ip(arguments);
    host_ip(&format!("link set {device} netns {name} name eth9"));
    container.add_address(overlay(2), "eth9");
    container.ip("link set eth9 up");
    host.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().welcome()))
        .unwrap();
    asks_gateway();

    host.run(|_, plane| plane.as_mut().unwrap().part_from([id].into()))
        .unwrap();
    asks_engine();
    host.die();
    host.open();
    cluster.apply();
    asks_gateway();
}

#[test]
fn socket_with_the_daemons_mark_reaches_the_engines_resolver_in_a_container() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();

    let ask = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        setsockopt(&socket, sockopt::Mark, &NameServer::RESOLVER_MARK)?;
        socket.set_read_timeout(Some(patience()))?;
        socket.connect(NameServer::ENGINE_RESOLVER)?;
        socket.send(b"?")?;
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer)?;
        String::from_utf8(buffer[..length].to_vec()).map_err(io::Error::other)
    };
    reaches_resolver(&task.namespace, || task.namespace.run(ask));
}

#[test]
fn dns_queries_that_the_bpf_programs_do_not_answer_reach_the_daemons_name_server() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    // The second one replaces the first.
    for _ in 0..2 {
        let server = open_name_server(host);
        let listen = |port| {
            let address = SocketAddr::new(server.addresses[0], port);
            let socket = server.namespace.within(|| UdpSocket::bind(address));
            let socket = socket.unwrap();
            socket.set_read_timeout(Some(patience())).unwrap();
            (address, socket)
        };
        for (asked, port) in [(RESOLVER, NameServer::LED_PORT), (overlay(1), PORT)] {
            let (address, socket) = listen(port);
            thread::scope(|scope| {
                let answer = scope.spawn(|| udp_ask(&task.namespace, asked, PORT, false));
                let mut buffer = [0; 64];
                let (length, client) = socket.recv_from(&mut buffer).unwrap();
                assert_eq!(&buffer[..length], b"?");
                let flows = host.run(|_, plane| plane.as_ref().unwrap().flow_tables().unwrap());
                let asker = flows.task_behind(17, client, address);
                assert_eq!(asker, Some((VNI, task.address)));
                socket.send_to(b"an answer", client).unwrap();
                assert_eq!(answer.join().unwrap().unwrap(), "an answer");
            });
        }
    }
}

#[test]
fn dns_queries_over_tcp_reach_the_daemons_name_server() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    let _server = serve_questions(host);
    let stream = connect(&task.namespace, RESOLVER, PORT).unwrap();
    assert_eq!(greeting(&stream), "names 169.254.42.3");
    assert_eq!(stream.peer_addr().unwrap(), NameServer::ENGINE_RESOLVER);
}

#[test]
fn name_server_is_reached_again_after_its_device_was_deleted() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    Cluster::with_tasks(&lab, &[&task]).apply();
    let _server = serve_questions(host);
    host.namespace.ip("link delete ov00000000053");
    assert!(connect(&task.namespace, RESOLVER, PORT).is_err());
    host.refresh();
    let stream = connect(&task.namespace, RESOLVER, PORT).unwrap();
    assert_eq!(greeting(&stream), "names 169.254.42.3");
}

/// A new device drops everything until the kernel has noticed that its other end is up.
#[test]
fn container_gets_answers_while_the_host_end_of_its_device_drops_packets() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let task = host.container(2);
    let mut cluster = Cluster::with_tasks(&lab, &[&task]);
    cluster.vip(&[&task]).name("redis", &[overlay(VIP)]).apply();
    let device = format!("ov{}", &task.attachment.endpoint_id[..11]);
    let status = host.namespace.run(|| {
        let drop_all = ["qdisc", "replace", "dev", &device, "root", "blackhole"];
        Command::new("tc").args(drop_all).status()
    });
    assert!(status.unwrap().success());
    let answer = resolve(&task.namespace, RESOLVER, "redis").unwrap();
    assert_eq!(answer, (0, vec![Ipv4Addr::new(10, 0, 10, VIP)]));
    let ping = task.namespace.ping(&format!("-c 1 -W 2 {}", overlay(VIP)));
    assert!(ping.answered, "{ping:?}");
    let _server = Server::start(&task.namespace, "itself", cluster::PORT);
    let stream = connect(&task.namespace, overlay(VIP), cluster::PORT).unwrap();
    assert!(greeting(&stream).starts_with("itself "));
}
