//! Other programs change what orchd has put into the kernel, and traffic recovers.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use aya::EbpfLoader;
use aya::programs::tc::TcAttach;
use aya::programs::{LinkOrder, SchedClassifier, TcAttachType};
use orch_core::networking::network::Protocol;
use orch_dataplane::Purpose;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::detach::detach;
use crate::lab::{Container, Host, Lab, Namespace, overlay};
use crate::sockets::{Server, connect, greeting};

/// Two hosts with a task each, and the port published for that of the second one.
struct Scene {
    lab: Lab,
    client: Container,
    task: Container,
    _server: Server,
}

impl Scene {
    fn new() -> Self {
        let lab = Lab::new(2);
        let (client, task) = (lab.hosts[0].container(2), lab.hosts[1].container(3));
        let server = Server::start(&task.namespace, "task", PORT);
        Cluster::new(&lab)
            .endpoint(&client, &lab.hosts[0])
            .endpoint(&task, &lab.hosts[1])
            .vip(&[&task])
            .publish(Protocol::Tcp, &[&task])
            .apply();
        Self {
            lab,
            client,
            task,
            _server: server,
        }
    }

    fn host(&self) -> &Host {
        &self.lab.hosts[0]
    }

    /// Ways to reach the task that do not work. Each of them takes a while to test.
    fn broken(&self) -> impl Iterator<Item = &'static str> {
        let (host, at) = (&self.host().namespace, self.host().address);
        let ways: [(_, &Namespace, IpAddr, u16); 6] = [
            ("127.0.0.1", host, Ipv4Addr::LOCALHOST.into(), PUBLISHED),
            ("::1", host, Ipv6Addr::LOCALHOST.into(), PUBLISHED),
            ("host to task", host, self.task.address, PORT),
            ("outside to published port", &self.lab.client, at, PUBLISHED),
            (
                "task to task",
                &self.client.namespace,
                self.task.address,
                PORT,
            ),
            (
                "task to service",
                &self.client.namespace,
                overlay(VIP),
                PORT,
            ),
        ];
        let works = |namespace, address, port| {
            let stream = connect(namespace, address, port);
            stream.is_ok_and(|stream| greeting(&stream).starts_with("task "))
        };
        ways.into_iter()
            .filter(move |(_, namespace, address, port)| !works(namespace, *address, *port))
            .map(|(name, ..)| name)
    }

    /// Asserts that every way to reach the task works.
    fn assert_works(&self, circumstances: &str) {
        let broken: Vec<_> = self.broken().collect();
        assert!(broken.is_empty(), "{circumstances}: {broken:?} are broken");
    }

    fn set(&self, sysctl: &str, value: &str) {
        let file = format!("/proc/sys/net/{sysctl}");
        self.host()
            .namespace
            .run(|| fs::write(file, value))
            .unwrap();
    }

    fn device_of_task(&self) -> String {
        format!("ov{}", &self.client.attachment.endpoint_id[..11])
    }
}

/// Restores what a host's daemon finds changed, and returns that as text.
fn repair(host: &Host) -> String {
    let repairing = |runtime: &tokio::runtime::Runtime, plane: &mut Option<_>| {
        let plane: &mut orch_dataplane::DataPlane = plane.as_mut().unwrap();
        runtime.block_on(plane.repair()).unwrap().join(", ")
    };
    host.run(repairing)
}

#[test]
fn devices_addresses_and_routes_are_restored_after_foreign_changes() {
    let scene = Scene::new();
    scene.assert_works("at first");
    assert_eq!(repair(scene.host()), "");
    let task = format!("link set {} down", scene.device_of_task());
    for (change, breaks, again) in [
        ("link set orch0 down", true, "orch0 up"),
        ("link set orch0p down", true, "orch0p up"),
        ("link set orch0 mtu 1200", true, "MTU 1450 of orch0"),
        ("link set orch-vx down", true, "orch-vx up"),
        ("link delete orch0", true, "devices orch0 and orch0p"),
        (
            "link delete orch-vx",
            true,
            "device orch-vx on UDP port 4790",
        ),
        (
            "addr flush dev orch0",
            true,
            "address 169.254.42.1 of orch0",
        ),
        (
            "-4 route flush table all type unicast dev orch0",
            true,
            "route 169.254.42.0/24 dev orch0",
        ),
        (
            "-6 route flush table all type unicast dev orch0",
            true,
            "dev orch0",
        ),
        ("route del 10.0.10.0/24", false, "route 10.0.10.0/24"),
        ("route del 10.0.10.0/24 table local", false, "table local"),
        (task.as_str(), true, "up"),
        // udev does this to devices whose address it takes for a random one.
        ("link set orch0 address 02:00:00:00:00:99", true, ""),
        ("link set orch0p address 02:00:00:00:00:98", false, ""),
    ] {
        scene.host().namespace.ip(change);
        assert_eq!(scene.broken().next().is_some(), breaks, "{change}");
        let repaired = repair(scene.host());
        assert!(repaired.contains(again), "{change}: {repaired}");
        // A search for a neighbour that the container began while its device was down may have sent
        // its last ARP request already. It would fail, and so would a connection that waits for it.
        scene.client.namespace.ip("neighbour flush dev eth0");
        scene.assert_works(&format!("{change}: {repaired}"));
        assert_eq!(repair(scene.host()), "", "{change}");
    }
}

#[test]
fn sysctls_of_orchds_network_devices_are_restored_after_foreign_changes() {
    let scene = Scene::new();
    for (change, value, again) in [
        ("ipv4/ip_forward", "0", "net.ipv4.conf.orch0.forwarding=1"),
        (
            "ipv6/conf/all/forwarding",
            "0",
            "net.ipv6.conf.orch0.forwarding=1",
        ),
        (
            "ipv6/conf/all/disable_ipv6",
            "1",
            "net.ipv6.conf.orch0.disable_ipv6=0",
        ),
        (
            "ipv4/conf/orch0/rp_filter",
            "1",
            "net.ipv4.conf.orch0.rp_filter=0",
        ),
    ] {
        // The kernel passes a value on to every device only if it differs from the previous one.
        scene.set(change, if value == "0" { "1" } else { "0" });
        repair(scene.host());
        scene.set(change, value);
        let repaired = repair(scene.host());
        assert!(repaired.contains(again), "{change}: {repaired}");
        scene.assert_works(&format!("{change}: {repaired}"));
        assert_eq!(repair(scene.host()), "", "{change}");
    }
}

#[test]
fn traffic_recovers_when_the_hosts_address_returns() {
    let scene = Scene::new();
    let host = scene.host();
    for _ in 0..2 {
        host.namespace.ip("addr del 10.231.0.1/24 dev eth0");
        // No error while the address is away, so nothing is repeated again and again.
        repair(host);
        assert_eq!(repair(host), "");
        host.namespace.ip("addr add 10.231.0.1/24 dev eth0");
        repair(host);
        scene.assert_works("the address is back");
    }
}

#[test]
fn detached_programs_are_attached_again() {
    let scene = Scene::new();
    let host = scene.host();
    let layout = fs::read_dir(&host.bpf_dir).unwrap().next().unwrap();
    let links = fs::read_dir(layout.unwrap().path().join("links")).unwrap();
    let links: Vec<_> = links.map(|link| link.unwrap().path()).collect();
    assert!(links.len() > 8, "of devices and of sockets: {links:?}");
    for link in links {
        let name = link.file_name().unwrap().to_str().unwrap();
        let program = name.split('-').next().unwrap();
        detach(&link).unwrap();
        let repaired = repair(host);
        let again = format!("program {program} on");
        assert!(repaired.contains(&again), "{name}: {repaired}");
        scene.assert_works(name);
        assert_eq!(repair(host), "", "{name}");
    }
}

/// The lines that the data plane logs while it reads the host's devices again.
fn log_of_refresh(host: &Host) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
    host.run(|runtime, plane| {
        let _logs = tracing::subscriber::set_default(log.finish());
        runtime.block_on(plane.as_mut().unwrap().refresh()).unwrap();
    });
    fs::read_to_string(file.path()).unwrap()
}

#[test]
fn doctor_and_log_name_a_program_that_gets_packets_before_orchds() {
    let scene = Scene::new();
    let host = scene.host();
    let pins = host.bpf_dir.join("another");
    fs::create_dir(&pins).unwrap();
    let mut loader = EbpfLoader::new();
    let loader = loader.default_map_pin_directory(&pins);
    let mut others = loader.load_file(env!("ORCH_BPF_OBJECT")).unwrap();
    let program = others.program_mut("guard_ingress").unwrap();
    let program: &mut SchedClassifier = program.try_into().unwrap();
    program.load().unwrap();
    let first = TcAttach::Tcx {
        attach_type: TcAttachType::Ingress,
        order: LinkOrder::first(),
    };
    let attach = || program.attach(c"eth0", first);
    host.namespace.run(attach).unwrap();
    let purpose = Purpose {
        vxlan_port: 4789,
        manager_port: None,
        bpf_dir: &host.bpf_dir,
        run_dir: Path::new("/nowhere"),
        ranges: &[],
    };
    let checks = host.namespace.run(|| orch_dataplane::doctor(&purpose));
    let check = checks
        .iter()
        .find(|check| check.name == "other BPF programs");
    let check = check.unwrap();
    assert!(check.detail.contains("guard_ingress"), "{check}");
    let log = log_of_refresh(host);
    assert!(
        log.contains("WARN") && log.contains("guard_ingress"),
        "{log}"
    );
    assert_eq!(log_of_refresh(host), "", "the warning is not repeated");
    fs::remove_dir_all(&pins).unwrap();
}
