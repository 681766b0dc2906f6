//! Checks and prints how much the BPF programs use of the kernel's limits: stack, maps and verified
//! instructions.
//!
//! On any kernel, the stack is counted as `check_max_stack_depth` in `kernel/bpf/verifier.c` of
//! Linux 6.1 does: each function in a chain of calls counts with the bytes that it uses, at least
//! 1, rounded up to a multiple of 32.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use aya_obj::Object;
use aya_obj::generated::bpf_insn;

use crate::world::{World, object};

/// The bytes of stack that the kernel allows for a whole chain of calls (`MAX_BPF_STACK`).
const STACK: i32 = 512;
/// The bytes of stack that every program leaves free for later features.
const STACK_FREE: i32 = 64;
/// The maps that the kernel allows for a program (`MAX_USED_MAPS`).
const MAPS_MAX: usize = 64;
/// The largest number of instructions that the kernel's verifier may process for one program. The
/// kernel itself allows a million. This limit is far lower, because each start of orchd waits for
/// the verifier, and because older kernels process more instructions for the same program.
const VERIFIED_MAX: u32 = 150_000;
/// The value in the source register field of a call instruction that calls another function of the
/// program, not a helper of the kernel (`BPF_PSEUDO_CALL`).
const CALL_OF_FUNCTION: u8 = 1;
/// The register that points to the end of the current function's stack frame.
const FRAME: u8 = 10;

/// How many bytes of stack a function itself uses, and which functions it calls. `calls` has the
/// index of the first instruction of each called function.
#[derive(Debug, Default)]
struct Function {
    bytes: i32,
    calls: BTreeSet<usize>,
}

/// All functions of a linked program, by the index of their first instruction.
fn functions(program: &[bpf_insn]) -> BTreeMap<usize, Function> {
    let callee = |(at, insn): (usize, &bpf_insn)| {
        let is_call = insn.code == 0x85 && insn.src_reg() == CALL_OF_FUNCTION;
        is_call.then(|| at.strict_add_signed(insn.imm as isize + 1))
    };
    let starts: BTreeSet<usize> = program.iter().enumerate().filter_map(callee).collect();
    let mut functions = BTreeMap::from([(0, Function::default())]);
    functions.extend(starts.iter().map(|start| (*start, Function::default())));
    let mut copies = BTreeSet::new();
    for (at, insn) in program.iter().enumerate() {
        let (_, function) = functions.range_mut(..=at).next_back().unwrap();
        function.calls.extend(callee((at, insn)));
        let memory = match insn.code & 7 {
            1 => insn.src_reg() == FRAME,
            2 | 3 => insn.dst_reg() == FRAME,
            _ => false,
        };
        let from_end = match insn.code {
            // Programs also copy the register `FRAME`, and then add a negative offset to the copy:
            // `a = r10; a += offset`.
            0xbf if insn.src_reg() == FRAME => {
                copies.insert(insn.dst_reg());
                continue;
            }
            0x07 if copies.contains(&insn.dst_reg()) => insn.imm,
            _ if memory => insn.off.into(),
            _ => 0,
        };
        if insn.code == 0xbf || insn.code == 0x07 {
            copies.remove(&insn.dst_reg());
        }
        function.bytes = function.bytes.max(-from_end);
    }
    functions
}

/// The largest number of bytes that a chain of calls needs on the stack, from the function at
/// `start` on.
fn depth(functions: &BTreeMap<usize, Function>, start: usize) -> i32 {
    let function = &functions[&start];
    let below = function
        .calls
        .iter()
        .map(|callee| depth(functions, *callee));
    (function.bytes.max(1) + 31) / 32 * 32 + below.max().unwrap_or_default()
}

/// The bytes of stack that each program needs.
fn depths() -> BTreeMap<String, i32> {
    let data = std::fs::read(object()).unwrap();
    let mut object = Object::parse(&data).unwrap();
    let sections = object.functions.keys().map(|(section, _)| *section);
    object.relocate_calls(&sections.collect()).unwrap();
    object
        .programs
        .iter()
        .map(|(name, program)| (name, &object.functions[&program.function_key()]))
        .map(|(name, linked)| (name.clone(), depth(&functions(&linked.instructions), 0)))
        .collect()
}

#[test]
fn every_program_leaves_64_bytes_of_stack_free_on_linux_6_1() {
    let depths = depths();
    assert!(depths["task_ingress"] > STACK / 4, "{depths:?}");
    assert!(
        depths.values().all(|depth| depth + STACK_FREE <= STACK),
        "{depths:?}"
    );
}

#[test]
fn kernel_verifier_processes_a_limited_number_of_instructions_per_program() {
    let depths = depths();
    let row = |name: &str, stack: i32, maps: usize, verified: u32| {
        format!("{name:20} {stack:5} {maps:5} {verified:22}\n")
    };
    let mut table = format!("\n{:20} stack  maps  verified instructions\n", "program");
    let mut most = 0;
    let mut world = World::empty();
    for (name, info) in world.load_all() {
        let verified = info.verified_instruction_count().unwrap();
        table += &row(
            &name,
            depths[&name],
            info.map_ids().unwrap().unwrap().len(),
            verified,
        );
        most = most.max(verified);
    }
    table += &row("limit", STACK - STACK_FREE, MAPS_MAX, VERIFIED_MAX);
    // Unlike `print!`, this is shown when the test passes.
    std::io::stdout().write_all(table.as_bytes()).unwrap();
    assert!(most <= VERIFIED_MAX, "{table}");
}
