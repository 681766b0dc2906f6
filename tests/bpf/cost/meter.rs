//! Runs copies of the programs that count their helper calls, against a world's maps.
//!
//! A copy has a few more instructions after each call, when the registers 1 to 5 are free. They
//! increment a counter, and replace the result of a clock by a time that only the test changes.
#![expect(unsafe_code, reason = "aya cannot load instructions that were changed")]

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};

use aya::maps::{Array, IterableMap as _, Map, MapData};
use aya_obj::generated::{
    BPF_PSEUDO_CALL, BPF_PSEUDO_FUNC, BPF_PSEUDO_MAP_FD, BPF_PSEUDO_MAP_VALUE, bpf_cmd,
    bpf_func_info, bpf_insn, bpf_map_type, bpf_prog_type,
};
use aya_obj::{Function, Object};
use nix::errno::Errno;
use nix::libc;

use crate::world::{Fate, World, object};

/// Opcodes, from `Documentation/bpf/standardization/instruction-set.rst` of Linux.
const LOAD_WIDE: u8 = 0x18;
const LOAD_WORD: u8 = 0x79;
const MOVE: u8 = 0xb7;
const ATOMIC_ADD: u8 = 0xdb;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
/// Helpers, from `include/uapi/linux/bpf.h`.
const MAP_LOOKUP: i32 = 1;
const JIFFIES: i32 = 118;
const COARSE_TIME: i32 = 160;

/// The words that the copies use: the two clocks, and then the counters.
type Words = [u64; 256];
const TICK: usize = 0;
const NANOSECONDS: usize = 1;
const COUNTERS: usize = 2;

/// What a call does.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Any helper but a lookup, by its number.
    Helper(i32),
    /// A lookup in a hash table or a trie.
    Table(String),
    /// A lookup in an array, which is far cheaper.
    Array(String),
}

/// How often a packet has made each call.
pub type Calls = BTreeMap<Call, u64>;

/// The counting copies of some programs.
pub struct Meter {
    programs: BTreeMap<&'static str, OwnedFd>,
    words: Array<MapData, Words>,
    /// What each counter counts.
    counted: Vec<Call>,
    tick: u64,
}

impl Meter {
    pub fn new(world: &mut World, programs: &[&'static str]) -> Self {
        let btf = world.program(programs[0]).info().unwrap().btf_id().unwrap();
        let btf = open(bpf_cmd::BPF_BTF_GET_FD_BY_ID, &mut [btf.into()]);
        let (object, lookups) = link(world);
        let mut meter = Self {
            programs: BTreeMap::new(),
            words: Array::create(1, 0).unwrap(),
            counted: Vec::new(),
            tick: 1000,
        };
        for name in programs {
            let function = &object.functions[&object.programs[*name].function_key()];
            let (code, functions) = meter.instrument(function, &lookups);
            meter.programs.insert(name, load(&code, &functions, &btf));
        }
        meter
    }

    /// Lets the programs forget what they have cached. Their seconds never pass.
    pub fn next_tick(&mut self) {
        self.tick += 10;
    }

    /// Runs a program on a frame that arrives by the device `ifindex`.
    pub fn run(&mut self, program: &str, ifindex: u32, frame: &[u8]) -> (Fate, Calls) {
        const IFINDEX: usize = 10;
        let mut words: Words = [0; _];
        (words[TICK], words[NANOSECONDS]) = (self.tick, 1_000_000_000_000);
        self.words.set(0, &words, 0).unwrap();
        let (mut context, mut out) = ([0_u32; 48], vec![0_u8; 4096]);
        context[IFINDEX] = ifindex;
        let mut attribute = [
            number(&self.programs[program]),
            (out.len() as u64) << 32 | frame.len() as u64,
            frame.as_ptr() as u64,
            out.as_mut_ptr() as u64,
            0,
            size_of_val(&context) as u64,
            context.as_ptr() as u64,
        ];
        bpf(bpf_cmd::BPF_PROG_TEST_RUN, &mut attribute);
        out.truncate((attribute[1] >> 32) as usize);
        let words = self.words.get(&0, 0).unwrap();
        let counts = words[COUNTERS..].iter().copied();
        let calls = self.counted.iter().cloned().zip(counts);
        let verdict = (attribute[0] >> 32) as i32;
        ((verdict, out), calls.filter(|(_, n)| *n > 0).collect())
    }

    /// The instructions of a copy, and where its functions begin.
    fn instrument(
        &mut self,
        program: &Function,
        lookups: &BTreeMap<RawFd, Call>,
    ) -> (Vec<bpf_insn>, Vec<bpf_func_info>) {
        let (mut code, mut moved_to, mut lookup) = (Vec::new(), Vec::new(), None);
        for old in &program.instructions {
            moved_to.push(code.len());
            code.push(*old);
            // The compiler loads the map shortly before each lookup.
            if is(old, LOAD_WIDE, BPF_PSEUDO_MAP_FD) && old.dst_reg() == 1 {
                lookup = Some(&lookups[&old.imm]);
            }
            if is(old, CALL, 0) {
                code.extend(match old.imm {
                    MAP_LOOKUP => self.count(lookup.unwrap().clone()),
                    helper => self.count(Call::Helper(helper)),
                });
            }
        }
        for (at, old) in program.instructions.iter().enumerate() {
            let distance = |old: isize| {
                let target = moved_to[at.strict_add_signed(old + 1)];
                target.cast_signed() - moved_to[at].cast_signed() - 1
            };
            let new = &mut code[moved_to[at]];
            if is(old, CALL, BPF_PSEUDO_CALL) || is(old, LOAD_WIDE, BPF_PSEUDO_FUNC) {
                new.imm = distance(old.imm as isize).try_into().unwrap();
            } else if matches!(old.code & 7, 5 | 6) && !matches!(old.code, CALL | EXIT) {
                new.off = distance(old.off.into()).try_into().unwrap();
            }
        }
        let mut functions = program.func_info.func_info.clone();
        for function in &mut functions {
            function.insn_off = moved_to[function.insn_off as usize].try_into().unwrap();
        }
        (code, functions)
    }

    /// The instructions that follow a call.
    fn count(&mut self, call: Call) -> Vec<bpf_insn> {
        let offset = |word: usize| i16::try_from(word * size_of::<u64>()).unwrap();
        let clock = match call {
            Call::Helper(JIFFIES) => Some(TICK),
            Call::Helper(COARSE_TIME) => Some(NANOSECONDS),
            Call::Helper(_) | Call::Table(_) | Call::Array(_) => None,
        };
        let known = self.counted.iter().position(|counted| *counted == call);
        let counter = known.unwrap_or_else(|| {
            self.counted.push(call);
            self.counted.len() - 1
        });
        let words = self.words.map().fd().as_fd().as_raw_fd();
        let mut code = vec![
            instruction(LOAD_WIDE, [1, BPF_PSEUDO_MAP_VALUE as u8], 0, words),
            instruction(0, [0, 0], 0, 0),
            instruction(MOVE, [2, 0], 0, 1),
            instruction(ATOMIC_ADD, [1, 2], offset(COUNTERS + counter), 0),
        ];
        code.extend(clock.map(|word| instruction(LOAD_WORD, [0, 1], offset(word), 0)));
        code
    }
}

/// The programs as the loader links them against a world's maps, and the lookup in each map by its
/// descriptor.
fn link(world: &World) -> (Object, BTreeMap<RawFd, Call>) {
    const ARRAYS: [u32; 2] = [
        bpf_map_type::BPF_MAP_TYPE_ARRAY as u32,
        bpf_map_type::BPF_MAP_TYPE_PERCPU_ARRAY as u32,
    ];
    let mut object = Object::parse(&fs::read(object()).unwrap()).unwrap();
    let definitions = std::mem::take(&mut object.maps);
    let maps = Vec::from_iter(world.maps().map(|(name, map)| {
        let (Map::Array(data)
        | Map::PerCpuArray(data)
        | Map::HashMap(data)
        | Map::LruHashMap(data)
        | Map::LpmTrie(data)
        | Map::Queue(data)
        | Map::RingBuf(data)) = map
        else {
            panic!("{name} is of an unexpected kind");
        };
        (name, data.fd().as_fd().as_raw_fd(), &definitions[name])
    }));
    let sections = object.functions.keys().map(|(section, _)| *section);
    let sections = sections.collect();
    let relocated = object.relocate_maps(maps.iter().copied(), &sections);
    relocated.unwrap();
    object.relocate_calls(&sections).unwrap();
    let lookups = maps.into_iter().map(|(name, descriptor, map)| {
        let lookup = match ARRAYS.contains(&map.map_type()) {
            true => Call::Array(name.to_owned()),
            false => Call::Table(name.to_owned()),
        };
        (descriptor, lookup)
    });
    (object, lookups.collect())
}

fn is(instruction: &bpf_insn, code: u8, source: u32) -> bool {
    instruction.code == code && u32::from(instruction.src_reg()) == source
}

fn instruction(code: u8, [destination, source]: [u8; 2], off: i16, imm: i32) -> bpf_insn {
    bpf_insn {
        code,
        _bitfield_1: bpf_insn::new_bitfield_1(destination, source),
        off,
        imm,
    }
}

/// With the types of its `functions`, the verifier checks each exported one only once.
fn load(code: &[bpf_insn], functions: &[bpf_func_info], btf: &OwnedFd) -> OwnedFd {
    let mut attribute = [0; 12];
    attribute[..3].copy_from_slice(&[
        (code.len() as u64) << 32 | bpf_prog_type::BPF_PROG_TYPE_SCHED_CLS as u64,
        code.as_ptr() as u64,
        c"GPL".as_ptr() as u64,
    ]);
    attribute[9..].copy_from_slice(&[
        (size_of::<bpf_func_info>() as u64) << 32 | number(btf),
        functions.as_ptr() as u64,
        functions.len() as u64,
    ]);
    open(bpf_cmd::BPF_PROG_LOAD, &mut attribute)
}

fn number(descriptor: &OwnedFd) -> u64 {
    descriptor.as_raw_fd().try_into().unwrap()
}

fn open(command: bpf_cmd, attribute: &mut [u64]) -> OwnedFd {
    let descriptor = bpf(command, attribute);
    // SAFETY: the kernel has just opened this descriptor, and nothing else owns it.
    unsafe { OwnedFd::from_raw_fd(descriptor) }
}

/// On little-endian CPUs, the words are the beginning of `union bpf_attr` for the command.
fn bpf(command: bpf_cmd, attribute: &mut [u64]) -> i32 {
    let (size, attribute) = (size_of_val(attribute), attribute.as_mut_ptr());
    // SAFETY: the attribute has that size, and the callers' buffers have those that it names.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command as u32, attribute, size) };
    Errno::result(result).unwrap().try_into().unwrap()
}
