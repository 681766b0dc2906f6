//! Hosts, containers and an outside client, each a network namespace on one switch.
//!
//! Every lab has its own namespaces and its own BPF file system, named `orchdp-<number>…`, and
//! removes them when it is dropped. Leftovers of a killed run are removed before the first lab is
//! made.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread::{self, JoinHandle};

use aya::Ebpf;
use orch_core::networking::network::Vni;
use orch_dataplane::wireguard::{OwnKeys, PrivateKey};
use orch_dataplane::{
    Attachment, Config, DataPlane, ENCRYPTION_PORT, EncryptionConfig, TableSizes,
};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

pub use crate::namespace::Namespace;
use crate::namespace::shell;
use crate::pool;
use crate::upkeep::sweep::{BpfFs, NETNS_DIR, PREFIX, prepare};

/// The network that tests use.
pub const VNI: Vni = Vni(4096);
/// The second network, to which some containers are attached too.
pub const SECOND_VNI: Vni = Vni(4097);
/// A network with the ranges of the first one.
pub const TWIN_VNI: Vni = Vni(4098);
/// UDP port of the tunnels.
pub const VXLAN_PORT: u16 = 4790;

/// Gives different names to the namespaces and containers of one process.
static NUMBER: AtomicU32 = AtomicU32::new(0);

/// A switch with hosts and one client on it.
pub struct Lab {
    /// The hosts; the first one is `hosts[0]` with the lowest address.
    pub hosts: Vec<Host>,
    /// A namespace that is outside the cluster.
    pub client: Namespace,
    /// The namespace through which all packets between the others pass.
    pub switch: Namespace,
    _bpf: BpfFs,
}

impl Lab {
    /// Makes a lab whose hosts all have an open data plane.
    pub fn new(hosts: u8) -> Self {
        Self::with_mtu(hosts, 1500)
    }

    /// The same, with links of another MTU in bytes.
    pub fn with_mtu(hosts: u8, mtu: u32) -> Self {
        Self::with_nodes(hosts, &[underlay, underlay_v6], mtu)
    }

    /// The same, with hosts that have IPv6 only. Their tunnels use it too.
    pub fn over_ipv6(hosts: u8) -> Self {
        Self::with_nodes(hosts, &[underlay_v6], 1500)
    }

    /// All hosts, to give each a name.
    pub fn hosts<const N: usize>(&self) -> &[Host; N] {
        self.hosts[..].try_into().unwrap()
    }

    /// The nodes' addresses are of the first kind.
    fn with_nodes(hosts: u8, kinds: &[fn(u8) -> IpAddr], mtu: u32) -> Self {
        prepare();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let bpf = BpfFs::mount(number);
        let switch = Namespace::new(format!("{PREFIX}{number}-switch"));
        switch.ip("link add br0 type bridge");
        switch.ip("link set br0 up");
        let plug = |name: &str, last: u8, kinds: &[fn(u8) -> IpAddr]| {
            let namespace = Namespace::new(format!("{PREFIX}{number}-{name}"));
            switch.ip(&format!(
                "link add {name} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {}",
                namespace.name()
            ));
            switch.ip(&format!("link set {name} master br0 up"));
            for kind in kinds {
                namespace.add_address(kind(last), "eth0");
            }
            namespace.ip("link set eth0 up");
            namespace
        };
        let client = plug("client", 100, &[underlay, underlay_v6]);
        let hosts: Vec<Host> = (1..=hosts)
            .map(|last| {
                let namespace = plug(&format!("h{last}"), last, kinds);
                Host::new(namespace, last, kinds[0](last), &bpf)
            })
            .collect();
        Self {
            hosts,
            client,
            switch,
            _bpf: bpf,
        }
    }
}

/// Address of a host, or of the client (100), outside any overlay.
pub fn underlay(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 231, 0, last).into()
}

/// The same for IPv6.
pub fn underlay_v6(last: u8) -> IpAddr {
    Ipv6Addr::new(0xfd00, 0x231, 0, 0, 0, 0, 0, last.into()).into()
}

/// Address of a task, of a VIP or of the gateway (1) in the overlay.
pub fn overlay(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 10, last).into()
}

/// The same for IPv6.
pub fn overlay_v6(last: u8) -> IpAddr {
    Ipv6Addr::new(0xfd00, 0x10, 0, 0, 0, 0, 0, last.into()).into()
}

/// Address of a task or of the gateway (1) in the second network.
pub fn second(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 11, last).into()
}

/// A host: its namespace, and the thread in it that owns its data plane.
pub struct Host {
    pub namespace: Namespace,
    /// Its underlay address.
    pub address: IpAddr,
    /// The folder of its pins.
    pub bpf_dir: PathBuf,
    /// Its keys for encrypted networks.
    pub keys: Mutex<OwnKeys>,
    /// The folder of the program `orchd-wireguard` and its sockets.
    pub run_dir: TempDir,
    jobs: Option<mpsc::Sender<Job>>,
    /// Whether its tables have the sizes that a new host expects.
    has_default_sizes: AtomicBool,
    thread: Option<JoinHandle<Option<Ebpf>>>,
}

type Job = Box<dyn FnOnce(&Runtime, &mut Option<DataPlane>) + Send>;

impl Host {
    fn new(namespace: Namespace, last: u8, address: IpAddr, bpf: &BpfFs) -> Self {
        let (jobs, queue) = mpsc::channel::<Job>();
        let enter = namespace.clone();
        let thread = thread::spawn(move || {
            enter.enter();
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let mut plane = None;
            for job in queue {
                job(&runtime, &mut plane);
            }
            plane.map(DataPlane::into_programs)
        });
        let run_dir = tempfile::tempdir().unwrap();
        let starter = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/namespaces/wireguard.sh");
        // `cargo xtask test bpf` builds this program.
        let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/../debug/orchd-wireguard");
        symlink(starter, run_dir.path().join("start")).unwrap();
        symlink(program, run_dir.path().join("orchd-wireguard")).unwrap();
        let host = Self {
            keys: Mutex::new(OwnKeys::settled(PrivateKey::new([last; 32]))),
            run_dir,
            namespace,
            address,
            bpf_dir: bpf.path.join(format!("h{last}")),
            jobs: Some(jobs),
            has_default_sizes: AtomicBool::new(true),
            thread: Some(thread),
        };
        host.start(TableSizes::default(), pool::take(&host.bpf_dir));
        host
    }

    /// Runs `work` with the data plane in the host's thread.
    pub fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Runtime, &mut Option<DataPlane>) -> R + Send + 'static,
    ) -> R {
        let (result, answer) = mpsc::channel();
        let job: Job = Box::new(move |runtime, plane| {
            result.send(work(runtime, plane)).unwrap();
        });
        self.jobs.as_ref().unwrap().send(job).unwrap();
        answer
            .recv()
            .expect("the host's thread died; its panic is above")
    }

    /// Opens the data plane, as a daemon does when it starts.
    pub fn open(&self) {
        self.start(TableSizes::default(), None);
    }

    /// Opens the data plane with tables of other sizes.
    pub fn open_with(&self, table_sizes: TableSizes) {
        self.has_default_sizes.store(false, Ordering::Relaxed);
        self.start(table_sizes, None);
    }

    fn start(&self, table_sizes: TableSizes, programs: Option<Ebpf>) {
        let config = Config {
            node_address: self.address.into(),
            vxlan_port: VXLAN_PORT,
            bpf_dir: self.bpf_dir.clone(),
            run_dir: self.run_dir.path().to_owned(),
            table_sizes,
            encryption: EncryptionConfig {
                port: ENCRYPTION_PORT,
                keys: *self.keys.lock().unwrap(),
                program: self.run_dir.path().join("start"),
                run_dir: self.run_dir.path().to_owned(),
            },
        };
        self.run(move |runtime, plane| {
            let opened = match programs {
                Some(programs) => runtime.block_on(DataPlane::open_with_programs(config, programs)),
                None => runtime.block_on(DataPlane::open(config)),
            };
            *plane = Some(opened.unwrap());
        });
    }

    /// Drops the data plane, as when a daemon is killed.
    pub fn die(&self) {
        self.run(|_, plane| drop(plane.take().unwrap()));
    }

    /// Applies a desired state.
    pub fn apply(&self, desired: &orch_core::networking::network::DesiredNetwork) {
        let desired = desired.clone();
        self.run(move |runtime, plane| {
            runtime
                .block_on(plane.as_mut().unwrap().apply(&desired))
                .unwrap();
        });
    }

    /// Reads the host's devices and addresses again, as a daemon does when they change.
    pub fn refresh(&self) {
        self.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().refresh()))
            .map(drop)
            .unwrap();
    }

    /// Starts a container with an endpoint on the overlay.
    pub fn container(&self, last: u8) -> Container {
        self.container_on(VNI, last)
    }

    /// Starts a container with an endpoint on a network with the overlay's ranges.
    pub fn container_on(&self, vni: Vni, last: u8) -> Container {
        self.container_known_as(vni, last, Namespace::file)
    }

    /// The same, with another path for its namespace.
    pub fn container_known_as(
        &self,
        vni: Vni,
        last: u8,
        file: impl FnOnce(&Namespace) -> String,
    ) -> Container {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let namespace = Namespace::new(format!("{PREFIX}{number}-c{last}"));
        let sandbox = file(&namespace);
        let (address, address_v6) = (overlay(last), overlay_v6(last));
        let attachment = self.attach(&namespace, sandbox, vni, &[address, address_v6], "eth0");
        for gateway in [overlay(1), overlay_v6(1)] {
            namespace.ip(&format!("route add default via {gateway}"));
        }
        Container {
            node: self.address,
            namespace,
            address,
            address_v6,
            attachment,
        }
    }

    /// Starts a container on the engine's own bridge. As with an engine, the host replaces the
    /// container's address by its own when packets go elsewhere.
    pub fn bystander(&self) -> Namespace {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let (host, namespace) = (
            &self.namespace,
            Namespace::new(format!("{PREFIX}{number}-b")),
        );
        host.ip("link add docker0 type bridge");
        for address in ["172.17.0.1/16", "fd17::1/64 nodad"] {
            host.ip(&format!("addr add {address} dev docker0"));
        }
        let name = namespace.name();
        host.ip(&format!(
            "link add veth0 type veth peer name eth0 netns {name}"
        ));
        host.ip("link set veth0 master docker0 up");
        host.ip("link set docker0 up");
        for (address, gateway) in [
            ("172.17.0.2/16", "172.17.0.1"),
            ("fd17::2/64 nodad", "fd17::1"),
        ] {
            namespace.ip(&format!("addr add {address} dev eth0"));
            namespace.ip("link set eth0 up");
            namespace.ip(&format!("route add default via {gateway}"));
        }
        host.run(|| {
            for switch in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
                fs::write(format!("/proc/sys/net/{switch}"), "1").unwrap();
            }
        });
        for (tables, range) in [("iptables", "172.17.0.0/16"), ("ip6tables", "fd17::/64")] {
            let rule =
                format!("{tables} -t nat -A POSTROUTING -s {range} ! -o docker0 -j MASQUERADE");
            let inside = format!("--net={NETNS_DIR}/{}", host.name());
            let mut command = vec!["nsenter", &inside];
            command.extend(rule.split(' '));
            shell(&command);
        }
        namespace
    }

    /// Attaches a container to the second network, too. Its default route stays in the first one.
    pub fn connect(&self, container: &Container, last: u8) -> IpAddr {
        let sandbox = container.attachment.sandbox_id.clone();
        let address = second(last);
        self.attach(
            &container.namespace,
            sandbox,
            SECOND_VNI,
            &[address],
            "eth1",
        );
        address
    }

    /// Makes an endpoint and moves its device into `namespace` as `name`.
    fn attach(
        &self,
        namespace: &Namespace,
        sandbox_id: String,
        vni: Vni,
        addresses: &[IpAddr],
        name: &str,
    ) -> Attachment {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let attachment = Attachment {
            endpoint_id: format!("{number:011x}").repeat(5),
            sandbox_id,
            vni,
            v4: addresses.iter().find_map(|ip| ip.to_string().parse().ok()),
            v6: addresses.iter().find_map(|ip| ip.to_string().parse().ok()),
            mac: Attachment::mac_address(addresses[0]),
        };
        let wanted = attachment.clone();
        let device = self.run(move |runtime, plane| {
            runtime
                .block_on(plane.as_mut().unwrap().attach(wanted, None))
                .unwrap()
        });
        let target = namespace.name();
        self.namespace
            .ip(&format!("link set {device} netns {target} name {name}"));
        for address in addresses {
            namespace.add_address(*address, name);
        }
        namespace.ip(&format!("link set {name} up"));
        self.run(|runtime, plane| runtime.block_on(plane.as_mut().unwrap().welcome()))
            .unwrap();
        attachment
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.jobs = None;
        // A panic of the thread was reported already.
        if let Some(Ok(Some(programs))) = self.thread.take().map(JoinHandle::join)
            && *self.has_default_sizes.get_mut()
            && !thread::panicking()
        {
            pool::give_back(programs, &self.bpf_dir);
        }
    }
}

/// The network side of a container.
pub struct Container {
    /// The address of its host.
    pub node: IpAddr,
    pub namespace: Namespace,
    /// Its IPv4 address in the overlay.
    pub address: IpAddr,
    /// Its IPv6 address there.
    pub address_v6: IpAddr,
    pub attachment: Attachment,
}
