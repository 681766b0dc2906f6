//! The BPF programs: loaded against pinned maps, attached to devices and to sockets.

pub(crate) mod links;
pub(crate) mod realtime;
#[cfg(test)]
mod size_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use aya::programs::{CgroupSockAddr, Program, ProgramError, SchedClassifier, SockOps};
use aya::{Ebpf, EbpfLoader};
use aya_obj::Object;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use crate::error::Error;
use crate::maps::migrate;
use crate::maps::pins::Pins;
use crate::maps::sizes::{Allocation, Cpus, TableSizes, has_any_size};
use crate::netlink::Device;
use crate::programs::links::Links;
use crate::system::mounts;

/// The compiled programs.
static OBJECT: &[u8] = aya::include_bytes_aligned!(env!("ORCH_BPF_OBJECT"));

/// A program for packets that come in through a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceProgram {
    /// What tasks send; on the host's end of their veth pairs.
    Task,
    /// What other hosts send through the tunnel.
    Overlay,
    /// What comes from the outside.
    Uplink,
    /// The same on devices whose packets have no Ethernet header.
    RawUplink,
    /// What containers on the engine's own networks send.
    Bridge,
    /// Packets to the tunnel's port that arrive by a device without an address of the host.
    Guard,
    /// The same on devices whose packets have no Ethernet header.
    RawGuard,
    /// What the host itself sends to published ports.
    Host,
    /// What a WireGuard device has decrypted.
    WireGuard,
    /// Decrypted packets that have passed the splitter.
    SplitIn,
    /// Packets that have passed the splitter and are to be encrypted.
    SplitOut,
}

impl DeviceProgram {
    /// The program for packets from outside that come in through a device.
    pub fn of_uplink(device: &Device) -> Self {
        if device.ethernet {
            Self::Uplink
        } else {
            Self::RawUplink
        }
    }

    /// The program for packets that come in through a device on which the host has no address.
    pub fn of_other(device: &Device) -> Self {
        if device.ethernet {
            Self::Guard
        } else {
            Self::RawGuard
        }
    }

    /// Whether few hosts need it, so that it is loaded when the first device does.
    fn is_rare(name: &str) -> bool {
        let rare = [
            Self::RawUplink,
            Self::Guard,
            Self::RawGuard,
            Self::WireGuard,
            Self::SplitIn,
            Self::SplitOut,
        ];
        rare.into_iter().any(|program| program.name() == name)
    }

    /// Its name in the object.
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task_ingress",
            Self::Overlay => "overlay_ingress",
            Self::Uplink | Self::Bridge => "uplink_ingress",
            Self::RawUplink => "raw_uplink_ingress",
            Self::Guard => "guard_ingress",
            Self::RawGuard => "raw_guard_ingress",
            Self::Host => "host_ingress",
            Self::WireGuard => "wireguard_ingress",
            Self::SplitIn => "split_in_ingress",
            Self::SplitOut => "split_out_ingress",
        }
    }

    /// Name of its pin for a device. By index, because a device may be renamed.
    pub fn pin(self, device: u32) -> String {
        let name = match self {
            // Earlier daemons have a program of its own there, whose links are taken over.
            Self::Bridge => "bridge_ingress",
            // One takes the other's place when a device gets its first address.
            Self::Guard => Self::Uplink.name(),
            Self::RawGuard => Self::RawUplink.name(),
            Self::Task
            | Self::Overlay
            | Self::Uplink
            | Self::RawUplink
            | Self::Host
            | Self::WireGuard
            | Self::SplitIn
            | Self::SplitOut => self.name(),
        };
        format!("{name}-{device}")
    }
}

/// Programs for this host's sockets. Those for the addresses to which they connect and send have
/// the names of their hooks.
pub(crate) const SOCKET_PROGRAMS: [&str; 9] = [
    "tcp_timers",
    "connect4",
    "connect6",
    "sendmsg4",
    "sendmsg6",
    "recvmsg4",
    "recvmsg6",
    "getpeername4",
    "getpeername6",
];

/// The programs of this host, in the kernel.
pub(crate) struct Programs {
    ebpf: Ebpf,
    links: Links,
    /// The programs of others that were found before orchd's, by device.
    ahead: BTreeMap<String, Vec<String>>,
}

impl Programs {
    /// Loads the programs against the pinned maps, except those that few hosts need. Creates and
    /// pins missing maps.
    pub fn load(pins: &Pins, sizes: &TableSizes) -> Result<Self, Error> {
        // The loader reads the types of the kernel, which takes as long as the rest before it.
        let (mut loader, object) = thread::scope(|scope| {
            let loader = scope.spawn(EbpfLoader::new);
            let object = prepare(pins, sizes);
            let loader = loader.join().unwrap_or_else(|panic| resume_unwind(panic));
            object.map(|object| (loader, object))
        })?;
        for (name, map) in &object.maps {
            loader.map_max_entries(name, map.max_entries());
        }
        let mut ebpf = loader.default_map_pin_directory(pins.maps()).load(OBJECT)?;
        // It holds the kernel's types, which the allocator can return while the verifier works.
        drop(loader);
        load_all(&mut ebpf, |name| !DeviceProgram::is_rare(name))
            .into_values()
            .collect::<Result<(), _>>()?;
        Ok(Self::from_loaded(ebpf, pins))
    }

    /// Uses programs that are loaded against the maps in `pins`.
    pub fn from_loaded(ebpf: Ebpf, pins: &Pins) -> Self {
        Self {
            ebpf,
            links: Links::probe(pins),
            ahead: BTreeMap::new(),
        }
    }

    /// The loaded object, with all its maps.
    pub fn into_loaded(self) -> Ebpf {
        self.ebpf
    }

    /// The attached programs, including those of earlier daemons.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Attaches a program to a device, or replaces an earlier daemon's. Returns whether another
    /// program had detached it.
    pub fn attach_device(
        &mut self,
        program: DeviceProgram,
        device: &Device,
    ) -> Result<bool, Error> {
        let name = program.name();
        let found = find(&mut self.ebpf, name)?;
        if found.fd().is_err() {
            without_holding_others_up(|| load(name, found))?;
        }
        let classifier: &mut SchedClassifier = found.try_into().map_err(wrong_type(name))?;
        let pin = program.pin(device.index);
        let again = self.links.attach_device(classifier, name, &pin, device)?;
        if matches!(program, DeviceProgram::Uplink | DeviceProgram::RawUplink) {
            self.note_ahead(device);
        }
        Ok(again)
    }

    /// Logs the programs of others that get an uplink's packets first, each time they change.
    fn note_ahead(&mut self, device: &Device) {
        let ahead = links::programs_ahead(device);
        let device = device.name.as_str();
        if !ahead.is_empty() && self.ahead.get(device) != Some(&ahead) {
            let programs = ahead.join(", ");
            tracing::warn!(
                device,
                programs,
                "other BPF programs get packets before orchd's; published ports are unreachable \
                 if one of them returns \"ok\" instead of \"next\""
            );
        }
        self.ahead.insert(device.to_owned(), ahead);
    }

    /// Attaches the socket programs for every process of the system. They change nothing for
    /// sockets in other network namespaces. Returns those that another program had detached.
    pub fn attach_sockets(&mut self) -> Result<Vec<String>, Error> {
        let root = mounts::cgroup2_root()?;
        let cgroup = File::open(&root).map_err(Error::io(format!("open {}", root.display())))?;
        let mut again = Vec::new();
        for name in SOCKET_PROGRAMS {
            let program = find(&mut self.ebpf, name)?;
            if self.links.attach_cgroup(program, name, &cgroup)? {
                again.push(format!("program {name} on sockets"));
            }
        }
        Ok(again)
    }
}

/// The programs and maps as this host needs them. Pinned maps that they cannot use are set aside.
fn prepare(pins: &Pins, sizes: &TableSizes) -> Result<Object, Error> {
    let object = sized(sizes, Cpus::of_host()?)?;
    pins.set_unusable_maps_aside(&object)?;
    pins.share(&migrate::SHARED, &object)?;
    Ok(object)
}

fn sized(sizes: &TableSizes, cpus: Cpus) -> Result<Object, Error> {
    let mut object = parse()?;
    sizes.apply(&mut object, cpus);
    Ok(object)
}

/// The sizes that the tables get on this host. Blocks for some milliseconds.
///
/// # Errors
///
/// When the host's CPUs cannot be counted.
pub fn allocation(sizes: &TableSizes) -> Result<Allocation, Error> {
    let cpus = Cpus::of_host()?;
    Ok(Allocation::of(&sized(sizes, cpus)?, cpus))
}

/// A number that differs between versions of the programs.
pub(crate) fn digest() -> u64 {
    let mut hasher = DefaultHasher::new();
    OBJECT.hash(&mut hasher);
    hasher.finish()
}

/// Whether the verifier accepted a program.
pub(crate) type Verdict = Result<(), Error>;

/// Loads all programs, only for the verifier's verdicts. Their maps are pinned in `dir` meanwhile.
pub(crate) fn verify(dir: &Path) -> Result<BTreeMap<String, Verdict>, Error> {
    let (maps, mut loader) = (parse()?.maps, EbpfLoader::new());
    // No packet reaches these maps, and a small node has no memory for a second set.
    for (name, map) in &maps {
        if has_any_size(map) || name == "SERVICES" {
            loader.map_max_entries(name, 1);
        }
    }
    let mut ebpf = loader.default_map_pin_directory(dir).load(OBJECT)?;
    drop(loader);
    Ok(load_all(&mut ebpf, |_| true))
}

/// Helpers of the kernel that the programs call, by number.
pub(crate) struct CalledHelpers {
    /// Those of the programs for devices.
    pub classifiers: BTreeSet<u32>,
    /// Those of the programs for sockets.
    pub sockets: BTreeSet<u32>,
}

/// Finds the calls in the compiled programs.
pub(crate) fn called_helpers() -> Result<CalledHelpers, Error> {
    const CALL: u8 = 0x85;
    let object = parse()?;
    let of_sockets: BTreeSet<_> = object
        .programs
        .iter()
        .filter(|(name, _)| SOCKET_PROGRAMS.contains(&name.as_str()))
        .map(|(_, program)| program.function_key())
        .collect();
    let mut called = CalledHelpers {
        classifiers: BTreeSet::new(),
        sockets: BTreeSet::new(),
    };
    for (key, function) in &object.functions {
        let calls = function.instructions.iter();
        // A source register of 0 marks a helper, and not a function of the program.
        let calls = calls.filter(|call| call.code == CALL && call.src_reg() == 0);
        let numbers = calls.map(|call| call.imm.cast_unsigned());
        match of_sockets.contains(key) {
            true => called.sockets.extend(numbers),
            false => called.classifiers.extend(numbers),
        }
    }
    Ok(called)
}

fn parse() -> Result<Object, Error> {
    Object::parse(OBJECT).map_err(|error| Error::Load(error.into()))
}

fn find<'a>(ebpf: &'a mut Ebpf, name: &str) -> Result<&'a mut Program, Error> {
    ebpf.program_mut(name)
        .ok_or_else(|| Error::Object(format!("program {name}")))
}

/// Loads the wanted programs at once: verifying them takes as long as all else that a daemon does
/// when it starts, and the kernel does that on as many processors as it is asked from.
fn load_all(ebpf: &mut Ebpf, wanted: impl Fn(&str) -> bool) -> BTreeMap<String, Verdict> {
    thread::scope(|scope| {
        let programs = ebpf.programs_mut().filter(|(name, _)| wanted(name));
        let loading = programs.map(|(name, program)| {
            let loading = scope.spawn(move || load(name, program));
            (name.to_owned(), loading)
        });
        let loading: Vec<_> = loading.collect();
        let loaded = loading.into_iter().map(|(name, loading)| {
            let verdict = loading.join().unwrap_or_else(|panic| resume_unwind(panic));
            (name, verdict)
        });
        loaded.collect()
    })
}

/// The kernel may check a program for a second, and other tasks of the runtime must not wait.
fn without_holding_others_up<T>(load: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(load),
        _ => load(),
    }
}

fn load(name: &str, program: &mut Program) -> Verdict {
    let failed = |source| Error::Program {
        action: "load",
        program: name.to_owned(),
        source,
    };
    if let Ok(classifier) = <&mut SchedClassifier>::try_from(&mut *program) {
        return classifier.load().map_err(failed);
    }
    if let Ok(program) = <&mut SockOps>::try_from(&mut *program) {
        return program.load().map_err(failed);
    }
    let program: &mut CgroupSockAddr = program.try_into().map_err(failed)?;
    program.load().map_err(failed)
}

fn wrong_type(name: &'static str) -> impl Fn(ProgramError) -> Error {
    move |source| Error::Program {
        action: "attach",
        program: name.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_object_has_function_types_but_no_line_information() {
        for function in parse().unwrap().functions.values() {
            assert_eq!(function.func_info.func_info.len(), 1, "{}", function.name);
            assert!(function.line_info.line_info.is_empty(), "{}", function.name);
        }
    }

    const OF_DEVICES: [DeviceProgram; 11] = [
        DeviceProgram::Task,
        DeviceProgram::Overlay,
        DeviceProgram::Uplink,
        DeviceProgram::RawUplink,
        DeviceProgram::Bridge,
        DeviceProgram::Guard,
        DeviceProgram::RawGuard,
        DeviceProgram::Host,
        DeviceProgram::WireGuard,
        DeviceProgram::SplitIn,
        DeviceProgram::SplitOut,
    ];

    #[test]
    fn compiled_object_has_exactly_the_programs_that_are_attached() {
        let object = parse().unwrap();
        let embedded: BTreeSet<_> = object.programs.keys().map(String::as_str).collect();
        let attached = OF_DEVICES.map(DeviceProgram::name).into_iter();
        assert_eq!(embedded, attached.chain(SOCKET_PROGRAMS).collect());
    }

    #[test]
    fn pin_names_contain_no_dots() {
        let object = parse().unwrap();
        let pins = OF_DEVICES.map(|program| program.pin(7));
        let maps = object
            .maps
            .iter()
            .filter(|(_, map)| map.symbol_index().is_some());
        for name in pins.iter().chain(maps.map(|(name, _)| name)) {
            assert!(!name.contains('.'), "{name}");
        }
    }
}
