//! The BPF programs and maps of one host. Most tests run the programs on single frames, without
//! attaching them to devices.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use aya::Pod;
use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::maps::{Array, HashMap, Map, MapData, PerCpuArray, RingBuf};
use aya::programs::{Program, ProgramError, ProgramInfo, SchedClassifier};
use nix::sched::{CloneFlags, unshare};
use orch_ebpf_common::{
    Address, Attachment, Backend, BackendKey, Be16, DropReason, Endpoint, EndpointKey, EntranceKey,
    Flow, FlowKey, FragmentKey, FragmentPorts, Frontend, FrontendKey, MacAddress, Maglev,
    MaglevKey, MemberKey, Network, Sandbox, SandboxAddressKey, ServiceCounters, SourceKey, Subnet,
    SubnetKey, Vni,
};

mod cast;
mod clear;
mod config;
mod encryption;
mod names;
mod pool;
mod run;
mod tunnel;

pub use cast::*;
pub use config::entrance;
use pool::Lease;

/// The path of the compiled programs.
pub fn object() -> PathBuf {
    std::env::var_os("ORCH_BPF_OBJECT").map_or_else(
        || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../target/bpf/orch-bpf.o"),
        PathBuf::from,
    )
}

/// One host's data plane.
pub struct World {
    ebpf: Lease,
    /// Whether a program may have run since the last call of `let_forget`. If so, the programs may
    /// still remember what they found in the maps.
    has_run: bool,
}

/// The result of a test run: the verdict and the frame.
pub type Fate = (i32, Vec<u8>);

/// Loads a program, if it is not loaded yet.
fn load(name: &str, program: &mut Program) {
    let loaded = if let Program::SchedClassifier(program) = program {
        program.load()
    } else if let Program::CgroupSockAddr(program) = program {
        program.load()
    } else if let Program::SockOps(program) = program {
        program.load()
    } else {
        panic!("{name} is of an unexpected kind: {:?}", program.prog_type());
    };
    match loaded {
        Ok(()) | Err(ProgramError::AlreadyLoaded) => {}
        Err(error) => panic!("{name}: {error:#}\n{error:?}"),
    }
}

impl World {
    /// A world whose maps have the network, the tasks and the two hosts of `cast.rs`, but no
    /// service and no encryption.
    pub fn new() -> Self {
        let mut world = Self::empty();
        world.fill();
        world
    }

    /// Like [`Self::new`], but the connection tables have room for `entries` entries.
    pub fn small(entries: u32) -> Self {
        let mut world = Self::with_sizes(&[("FLOWS", entries), ("OPENING", entries)]);
        world.fill();
        world
    }

    /// A world with empty maps. A program is loaded only when it is run, as loading takes time.
    pub fn empty() -> Self {
        Self::with_sizes(&[])
    }

    /// A world with empty maps, some of which have another size than usual.
    fn with_sizes(sizes: &[(&'static str, u32)]) -> Self {
        // Moves the test into a new network namespace with only a loopback device and no routes.
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace needs root");
        Self {
            ebpf: Lease::new(sizes),
            has_run: false,
        }
    }

    /// Loads all programs, and returns what the kernel reports about each.
    pub fn load_all(&mut self) -> BTreeMap<String, ProgramInfo> {
        let loaded = self.ebpf.programs_mut().map(|(name, program)| {
            load(name, program);
            (name.to_owned(), program.info().unwrap())
        });
        loaded.collect()
    }

    fn fill(&mut self) {
        self.configure();
        self.set("LOCAL_ADDRESSES", endpoint_key(Vni::HOST, NODE), 1u32);
        self.set("LOCAL_ADDRESSES", endpoint_key(Vni::HOST, NODE_V6), 1u32);
        self.set("PEERS", Address::from(OTHER_NODE), 1u32);
        self.set("ENTRANCES", entrance(OTHER_NODE), 1u32);
        self.set("NETWORKS", VNI, Network::default());
        self.subnet(
            SubnetKey::prefix_len(true, 24),
            Ipv4Addr::new(10, 0, 10, 0).into(),
            Subnet {
                vni: VNI,
                gateway: GATEWAY.into(),
                broadcast: Ipv4Addr::new(10, 0, 10, 255).into(),
            },
        );
        self.subnet(
            SubnetKey::prefix_len(false, 64),
            Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 0).into(),
            Subnet {
                vni: VNI,
                gateway: GATEWAY_V6.into(),
                broadcast: Address::UNSPECIFIED,
            },
        );
        self.task(CLIENT, LOOPBACK, CLIENT_MAC);
        self.task(LOCAL, LOCAL_IFINDEX, LOCAL_MAC);
        self.task(CLIENT_V6, LOOPBACK, CLIENT_MAC);
        self.task(LOCAL_V6, LOCAL_IFINDEX, LOCAL_MAC);
        let remote = Endpoint {
            node: OTHER_NODE.into(),
            ..Endpoint::default()
        };
        self.set("ENDPOINTS", endpoint_key(VNI, REMOTE), remote);
        self.set("ENDPOINTS", endpoint_key(VNI, REMOTE_V6), remote);
        let name_server = Endpoint {
            node: NODE.into(),
            ifindex: NAME_SERVER_IFINDEX,
            mac: MacAddress(HOST_MAC),
            ..Endpoint::default()
        };
        for address in [Address::NAME_SERVER, Address::NAME_SERVER_V6] {
            let key = endpoint_key(Vni::NAME_SERVER, address);
            self.set("ENDPOINTS", key, name_server);
        }
        let attachment = Attachment {
            sandbox: SANDBOX,
            vni: VNI,
            v4: CLIENT.into(),
            v6: CLIENT_V6.into(),
            // The test's own namespace, so that the times include the look-up of a socket.
            namespace: -1,
            has_namespace: 1,
            redirects_dns: 1,
            ..Attachment::default()
        };
        self.set("ATTACHMENTS", LOOPBACK, attachment);
        self.set("SANDBOXES", SANDBOX, sandbox(&[VNI]));
    }

    /// All maps by name, including those that are not pinned.
    pub fn maps(&self) -> impl Iterator<Item = (&str, &Map)> {
        self.ebpf.maps()
    }

    /// The folder in which the maps are pinned.
    pub fn pins(&self) -> &Path {
        self.ebpf.pins()
    }

    /// Adds an address range of the tasks' network to the map `SUBNETS`: once for packets of tasks,
    /// and once for packets of the host.
    fn subnet(&mut self, bits: u32, address: Address, subnet: Subnet) {
        let mut subnets = LpmTrie::try_from(self.ebpf.map_mut("SUBNETS").unwrap()).unwrap();
        for vni in [VNI, Vni::HOST] {
            let key = Key::new(bits, SubnetKey { vni, address });
            subnets.insert(&key, &subnet, 0).unwrap();
        }
    }

    /// Adds a task on this host.
    pub fn task(&mut self, address: impl Into<Address>, ifindex: u32, mac: [u8; 6]) {
        let endpoint = Endpoint {
            node: NODE.into(),
            ifindex,
            mac: MacAddress(mac),
            ..Endpoint::default()
        };
        self.set("ENDPOINTS", endpoint_key(VNI, address), endpoint);
    }

    /// If a program has run since the last wait, waits for the next tick of the kernel's clock. The
    /// programs remember for one tick what they found in the maps, and would miss a change.
    pub fn let_forget(&mut self) {
        if self.has_run {
            xtask_base::wait::next_jiffy().unwrap();
        }
        self.has_run = false;
    }

    /// Writes one entry of a hash map.
    pub fn set<K: Pod, V: Pod>(&mut self, map: &str, key: K, value: V) {
        self.let_forget();
        let mut map: HashMap<_, K, V> = self.ebpf.map_mut(map).unwrap().try_into().unwrap();
        map.insert(&key, &value, 0).unwrap();
    }

    /// Writes one element of an array.
    pub fn set_element<V: Pod>(&mut self, map: &str, index: u32, value: V) {
        let mut array = Array::try_from(self.ebpf.map_mut(map).unwrap()).unwrap();
        array.set(index, &value, 0).unwrap();
    }

    /// Writes one entry of a trie.
    pub fn set_prefix<K: Pod, V: Pod>(&mut self, map: &str, bits: u32, key: K, value: V) {
        self.let_forget();
        let mut trie = LpmTrie::try_from(self.ebpf.map_mut(map).unwrap()).unwrap();
        trie.insert(&Key::new(bits, key), &value, 0).unwrap();
    }

    /// Reads one entry of a hash map.
    pub fn get<K: Pod, V: Pod>(&self, map: &str, key: K) -> Option<V> {
        let map: HashMap<_, K, V> = self.ebpf.map(map).unwrap().try_into().unwrap();
        map.get(&key, 0).ok()
    }

    /// Deletes one entry of a hash map.
    pub fn delete<K: Pod, V: Pod>(&mut self, map: &str, key: K) {
        self.let_forget();
        let mut map: HashMap<_, K, V> = self.ebpf.map_mut(map).unwrap().try_into().unwrap();
        map.remove(&key).unwrap();
    }

    /// Lets the client's container also send packets from `address`, which then belong to the
    /// network `vni`. Adds no endpoint, so packets to `address` are delivered as before.
    pub fn also_has(&mut self, vni: Vni, address: impl Into<Address>) {
        let key = SandboxAddressKey {
            sandbox: SANDBOX,
            address: address.into(),
        };
        self.set("SANDBOX_ADDRESSES", key, vni);
        self.set("SANDBOXES", SANDBOX, sandbox(&[VNI, vni]));
    }

    /// Replaces the backends of a frontend. Each is an IPv4 address and a port. A port of `None`
    /// keeps the port that the client used. Writes the maps in the same order as orchd does: first
    /// the backends under `generation`, then the frontend that refers to this generation.
    pub fn serve(
        &mut self,
        frontend: FrontendKey,
        generation: u32,
        backends: &[(Ipv4Addr, Option<u16>)],
    ) {
        self.serve_with(frontend, generation, backends, Frontend::default());
    }

    /// Replaces the backends of a frontend like [`Self::serve`], but with IPv6 backends.
    pub fn serve_v6(
        &mut self,
        frontend: FrontendKey,
        generation: u32,
        backends: &[(Ipv6Addr, Option<u16>)],
    ) {
        self.serve_with(frontend, generation, backends, Frontend::default());
    }

    /// Replaces the backends of a frontend like [`Self::serve`], but they may be IPv4 or IPv6.
    pub fn lead(
        &mut self,
        frontend: FrontendKey,
        generation: u32,
        backends: &[(Address, Option<u16>)],
    ) {
        self.serve_with(frontend, generation, backends, Frontend::default());
    }

    /// Replaces the backends of a frontend like [`Self::serve`], but they may be IPv4 or IPv6. The
    /// frontend gets the fields of `options`, except for `generation` and `count`.
    pub fn serve_with<A: Into<Address> + Copy>(
        &mut self,
        frontend: FrontendKey,
        generation: u32,
        backends: &[(A, Option<u16>)],
        options: Frontend,
    ) {
        for (slot, (address, port)) in (0..).zip(backends) {
            let backend = Backend {
                vni: VNI,
                address: (*address).into(),
                port: Be16::new(port.unwrap_or_default()),
                reserved: 0,
            };
            self.set(
                "BACKENDS",
                BackendKey {
                    frontend,
                    generation,
                    slot,
                },
                backend,
            );
            self.set("MEMBERS", MemberKey { frontend, backend }, generation);
        }
        let count = u32::try_from(backends.len()).unwrap();
        if options.flags & Frontend::MAGLEV != 0 {
            let key = MaglevKey {
                frontend,
                generation,
            };
            let slot = |entry| u16::try_from(entry % backends.len()).unwrap();
            self.set("MAGLEV", key, Maglev(std::array::from_fn(slot)));
        }
        self.set(
            "FRONTENDS",
            frontend,
            Frontend {
                generation,
                count,
                ..options
            },
        );
    }

    /// Loads one of the programs that orchd attaches to devices, and returns it.
    pub fn program(&mut self, name: &str) -> &SchedClassifier {
        self.has_run = true;
        let program = self.ebpf.program_mut(name).unwrap();
        load(name, program);
        (&*program).try_into().unwrap()
    }

    /// Runs a program on a frame that it must drop for `reason`, and for no other one.
    pub fn assert_drop(&mut self, program: &str, frame: &[u8], reason: DropReason) {
        let before = self.drops();
        let (verdict, _) = self.run(program, frame);
        let after = self.drops();
        assert_eq!(verdict, SHOT, "expected a drop for {}", reason.name());
        for (index, reason_at) in DropReason::ALL.iter().enumerate() {
            let counted = after[index] - before[index];
            let expected = u64::from(*reason_at == reason);
            assert_eq!(counted, expected, "drops for {}", reason_at.name());
        }
    }

    /// Runs a program on a frame that it must discard without counting a drop.
    pub fn assert_ignored(&mut self, program: &str, frame: &[u8]) {
        let before = self.drops();
        let (verdict, _) = self.run(program, frame);
        assert_eq!((verdict, self.drops()), (SHOT, before));
    }

    /// The number of packets that were dropped for `reason`.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.drops()[reason as usize]
    }

    fn drops(&self) -> Vec<u64> {
        let drops: PerCpuArray<_, u64> = self.ebpf.map("DROPS").unwrap().try_into().unwrap();
        (0..DropReason::COUNT)
            .map(|at| drops.get(&at, 0).unwrap().iter().sum())
            .collect()
    }

    fn connections(&self, map: &str) -> HashMap<&MapData, FlowKey, Flow> {
        self.ebpf.map(map).unwrap().try_into().unwrap()
    }

    /// The entry of a flow, from whichever connection table has it.
    pub fn flow(&self, key: &FlowKey) -> Option<Flow> {
        let proven = self.proven(key);
        proven.or_else(|| self.connections("OPENING").get(key, 0).ok())
    }

    /// The entry of a flow, if it is proven: answered, and with TCP also confirmed by the client.
    pub fn proven(&self, key: &FlowKey) -> Option<Flow> {
        self.connections("FLOWS").get(key, 0).ok()
    }

    /// Removes all flows and fragments, and returns the number of their entries.
    pub fn forget_conversations(&mut self) -> usize {
        self.clear::<FlowKey, Flow>("FLOWS")
            + self.clear::<FlowKey, Flow>("OPENING")
            + self.clear::<FragmentKey, FragmentPorts>("FRAGMENTS")
    }

    /// Makes all flows of a table look as if their last packets were older by this number of
    /// seconds.
    pub fn age(&mut self, map: &str, seconds: u32) {
        let flows: Vec<_> = self.connections(map).iter().map(Result::unwrap).collect();
        for (key, mut flow) in flows {
            flow.last_seen -= seconds;
            self.set(map, key, flow);
        }
    }

    fn clear<K: Pod, V: Pod>(&mut self, map: &str) -> usize {
        self.let_forget();
        let mut map: HashMap<_, K, V> = self.ebpf.map_mut(map).unwrap().try_into().unwrap();
        let keys: Vec<K> = map.keys().map(|key| key.unwrap()).collect();
        for key in &keys {
            map.remove(key).unwrap();
        }
        keys.len()
    }

    /// The flows of both connection tables, sorted by key. If both tables have a key, only the
    /// entry of `FLOWS` is returned.
    pub fn flows(&self) -> Vec<(FlowKey, Flow)> {
        let maps = ["OPENING", "FLOWS"].map(|map| self.connections(map));
        let entries = maps.iter().flat_map(HashMap::iter);
        let entries: BTreeMap<_, _> = entries.map(Result::unwrap).collect();
        entries.into_iter().collect()
    }

    /// Allows or denies a published port to the clients in `client`/`prefix`. `value` is
    /// [`SourceKey::ALLOW`] or [`SourceKey::DENY`]. The rule has an effect only if the frontend has
    /// the flag [`Frontend::SOURCES`].
    pub fn range(&mut self, frontend: FrontendKey, client: Ipv4Addr, prefix: u8, value: u32) {
        let client = client.into();
        let bits = SourceKey::prefix_len(true, prefix);
        self.set_prefix("SOURCES", bits, SourceKey { frontend, client }, value);
    }

    /// The counters of a service.
    pub fn counters(&self, service: u32) -> ServiceCounters {
        let counters: PerCpuArray<_, ServiceCounters> =
            self.ebpf.map("SERVICES").unwrap().try_into().unwrap();
        let sum = |sum: ServiceCounters, cpu: &ServiceCounters| ServiceCounters {
            flows: sum.flows + cpu.flows,
            packets: sum.packets + cpu.packets,
            bytes: sum.bytes + cpu.bytes,
            refused: sum.refused + cpu.refused,
        };
        let per_cpu = counters.get(&service, 0).unwrap();
        per_cpu.iter().fold(ServiceCounters::default(), sum)
    }

    /// The bytes of all events that the programs have sent since the last call.
    pub fn events(&mut self) -> Vec<Vec<u8>> {
        let mut ring = RingBuf::try_from(self.ebpf.map_mut("EVENTS").unwrap()).unwrap();
        std::iter::from_fn(|| ring.next().map(|event| event.to_vec())).collect()
    }
}

fn endpoint_key(vni: Vni, address: impl Into<Address>) -> EndpointKey {
    EndpointKey {
        vni,
        address: address.into(),
    }
}

fn sandbox(networks: &[Vni]) -> Sandbox {
    let mut sandbox = Sandbox {
        count: u32::try_from(networks.len()).unwrap(),
        ..Sandbox::default()
    };
    sandbox.networks[..networks.len()].copy_from_slice(networks);
    sandbox
}
