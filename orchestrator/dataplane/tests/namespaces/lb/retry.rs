//! Short TCP timers and retries, with real sockets.

use std::fs;
use std::net::{IpAddr, TcpStream};
use std::os::fd::AsRawFd as _;

use orch_core::networking::network::{Backend, Frontend, Pool, Protocol};
use orch_core::objects::encryption::Encryption;
use orch_dataplane::Targets;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::encryption::expect_sessions;
use crate::lab::{Container, Lab, Namespace, VNI, overlay, overlay_v6, underlay};
use crate::sockets::{Server, connect, greeting, talk};
use crate::upkeep::upgrade::layout_dir;

/// A client and task 0 on the first host, and tasks 1 and 2 on the second.
struct Service<'a> {
    lab: &'a Lab,
    cluster: Cluster<'a>,
    client: Container,
    tasks: Vec<Container>,
}

impl<'a> Service<'a> {
    fn new(lab: &'a Lab) -> Self {
        let [one, two] = lab.hosts();
        let client = one.container(2);
        let tasks = vec![one.container(10), two.container(11), two.container(12)];
        let backends = Vec::from_iter(&tasks);
        let mut cluster = Cluster::with_tasks(lab, &[&backends[..], &[&client]].concat());
        cluster.vip(&backends).publish(Protocol::Tcp, &backends);
        let backend = |task: &Container| Backend {
            vni: VNI,
            address: task.address,
            port: Some(PORT),
        };
        let route = Frontend::Route {
            vni: VNI,
            address: overlay(1),
            port: PORT,
        };
        let pool = Pool {
            backends: tasks.iter().map(backend).collect(),
            ..Pool::default()
        };
        cluster.desired().frontends.insert(route, pool);
        cluster.desired().short_timers = true;
        cluster.each_pool(|pool| pool.service = "web".to_owned());
        cluster.apply();
        for host in &lab.hosts {
            host.run(|_, plane| {
                let plane = plane.as_mut().unwrap();
                let answers = plane.prober().round_trips(&plane.unmeasured_hosts(), 1);
                plane.set_round_trips(&answers.unwrap()).unwrap();
            });
        }
        Self {
            lab,
            cluster,
            client,
            tasks,
        }
    }

    fn serve(&self, tasks: &[usize]) -> Vec<Server> {
        let start = |task: &usize| Server::start(&self.tasks[*task].namespace, "task", PORT);
        tasks.iter().map(start).collect()
    }

    fn connect(&self, address: IpAddr) -> TcpStream {
        let stream = connect(&self.client.namespace, address, PORT).unwrap();
        greeting(&stream);
        stream
    }

    fn retried(&self) -> u64 {
        let maps = layout_dir(&self.lab.hosts[0]).join("maps");
        Targets::new(&maps).retried_total().unwrap()
    }
}

#[expect(unsafe_code, reason = "nix lacks this option")]
fn syn_retries(stream: &TcpStream) -> u32 {
    let (mut value, mut size) = (0_u32, 4);
    let (socket, at) = (stream.as_raw_fd(), (&raw mut value).cast());
    // SAFETY: the kernel writes at most `size` bytes.
    let result = unsafe {
        libc::getsockopt(
            socket,
            libc::IPPROTO_TCP,
            libc::TCP_SYNCNT,
            at,
            &raw mut size,
        )
    };
    assert_eq!(result, 0);
    value
}

/// Whether the end of `stream` that is in `namespace` repeats a segment sooner than Linux would.
/// The kernel's estimate needs some round trips to settle.
fn is_short(namespace: &Namespace, stream: &TcpStream) -> bool {
    (0..40).for_each(|_| talk(stream, "settle"));
    let port = stream.local_addr().unwrap().port();
    let filter = format!("sport = :{port} or dport = :{port}");
    let shown = namespace.shell(&["ss", "-Htin", &filter]);
    let mut words = shown.split_whitespace();
    let mut value = |name| -> f64 {
        let found = words
            .find_map(|word: &str| word.strip_prefix(name))
            .unwrap();
        found.split('/').next().unwrap().parse().unwrap()
    };
    value("rto:") - value("rtt:") < 199.0
}

#[test]
fn both_ends_have_short_timers_only_inside_the_cluster() {
    let lab = Lab::new(2);
    let service = Service::new(&lab);
    let (client, task) = (&service.client.namespace, &service.tasks[1]);
    let _servers = service.serve(&[0, 1, 2]);
    for address in [overlay(VIP), overlay_v6(VIP), overlay(1), task.address] {
        let stream = service.connect(address);
        assert!(is_short(client, &stream), "{address}");
        assert!(syn_retries(&stream) > 6, "{address}");
    }
    for address in [task.address, task.address_v6] {
        assert!(is_short(&task.namespace, &service.connect(address)));
    }
    let _outside = Server::start(&lab.client, "outside", PORT);
    let outward = service.connect(underlay(100));
    assert!(!is_short(client, &outward) && syn_retries(&outward) == 6);
}

#[test]
fn outside_client_and_host_process_meet_linuxs_timers() {
    let lab = Lab::new(2);
    let mut service = Service::new(&lab);
    let _server = service.serve(&[0]);
    let (task, host) = (&service.tasks[0], &lab.hosts[0]);
    service.cluster.publish(Protocol::Tcp, &[task]).apply();
    for stream in [
        connect(&lab.client, host.address, PUBLISHED).unwrap(),
        connect(&host.namespace, task.address, PORT).unwrap(),
    ] {
        greeting(&stream);
        assert!(!is_short(&task.namespace, &stream));
        assert_eq!(syn_retries(&stream), 6);
    }
}

#[test]
fn timers_are_off_for_the_cluster_or_either_end_and_a_chosen_number_of_retries_stays() {
    let lab = Lab::new(2);
    let mut service = Service::new(&lab);
    let _servers = service.serve(&[0, 1, 2]);
    let task = service.tasks[1].address;
    let keeps = |service: &Service, address| {
        let stream = service.connect(address);
        !is_short(&service.client.namespace, &stream) && syn_retries(&stream) == 6
    };
    for end in [task, service.client.address] {
        service.cluster.desired().linux_timers = [(VNI, end)].into();
        service.cluster.apply();
        assert!(keeps(&service, task));
        assert!(!is_short(
            &service.tasks[1].namespace,
            &service.connect(task)
        ));
    }
    service.cluster.desired().linux_timers.clear();
    service.cluster.each_pool(|pool| pool.linux_timers = true);
    service.cluster.apply();
    assert!(keeps(&service, overlay(VIP)) && keeps(&service, overlay(1)));
    let chosen = || fs::write("/proc/sys/net/ipv4/tcp_syn_retries", "2");
    service.tasks[0].namespace.run(chosen).unwrap();
    let stream = connect(&service.tasks[0].namespace, task, PORT).unwrap();
    assert_eq!(syn_retries(&stream), 2);
    service.cluster.desired().short_timers = false;
    service.cluster.apply();
    assert!(keeps(&service, task));
}

#[test]
fn no_connection_fails_beside_two_refusing_tasks_also_encrypted_and_without_a_daemon() {
    for encryption in [Encryption::Plain, Encryption::Encrypted] {
        let lab = Lab::new(2);
        let mut service = Service::new(&lab);
        service.cluster.encryption(encryption).keys().apply();
        let _server = service.serve(&[2]);
        if encryption.is_plain() {
            lab.hosts[0].die();
        } else {
            expect_sessions(&lab);
        }
        for address in [overlay(1), overlay_v6(VIP)] {
            let before = service.retried();
            (0..20).for_each(|_| talk(&service.connect(address), "retried"));
            assert!(service.retried() > before, "{address}");
        }
    }
}

#[test]
fn connections_pass_a_node_without_a_cable_and_a_closed_port_is_still_refused() {
    let lab = Lab::new(2);
    let service = Service::new(&lab);
    let refused = connect(&service.client.namespace, overlay(VIP), PORT + 1).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    let (_servers, before) = (service.serve(&[0, 1, 2]), service.retried());
    lab.hosts[1].namespace.ip("link set eth0 down");
    (0..20).for_each(|_| talk(&service.connect(overlay(VIP)), "retried"));
    assert!(service.retried() > before);
}
