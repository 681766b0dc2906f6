//! Runs the BPF programs in the kernel on single packets. Most tests compare every byte of the
//! result.
//!
//! Needs root. Tests the object file `target/bpf/orch-bpf.o`, which `cargo xtask build-ebpf` makes,
//! unless the variable `ORCH_BPF_OBJECT` names another one.
//!
//! The kernel's test run of a program does not carry out redirects, and calls no socket hooks. Its
//! packet has no tunnel key, the VXLAN device's note of the network and the sending host. Other
//! tests cover what depends on these: `orchestrator/dataplane/tests`, between network namespaces,
//! and the scenarios in the lab.
#![expect(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "a world that cannot be set up is a failed test, and a test may say why"
)]

mod arp;
mod choice;
mod counters;
mod datagram;
mod dns;
mod egress;
mod encryption;
mod flows;
mod fragments;
mod frames;
mod host;
mod hostile;
mod icmp_error;
mod ingress;
mod ipv6;
mod lost;
mod mesh;
mod mss;
mod mtu;
mod probe;
mod property;
mod recent;
mod refusals;
mod retired;
mod sctp;
mod shares;
mod stack;
mod task;
mod trace;
mod tunnel_port;
mod unwrap;
mod vip;
mod world;

use world::World;

/// The largest number of instructions that the kernel's verifier may process for one program. The
/// kernel itself allows a million. This limit is far lower, because each start of orchd waits for
/// the verifier, and because older kernels process more instructions for the same program.
const VERIFIED_MAX: u32 = 150_000;

#[test]
fn kernel_verifier_processes_a_limited_number_of_instructions_per_program() {
    let effort = World::new().verified();
    let most = effort.iter().max_by_key(|(_, instructions)| *instructions);
    assert!(most.unwrap().1 <= VERIFIED_MAX, "{effort:?}");
}
