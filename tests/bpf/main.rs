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

mod budget;
mod conntrack;
mod cost;
mod datagram;
mod egress;
mod frames;
mod hops;
mod host;
mod hostile;
mod icmp_error;
mod ipv6;
mod lb;
mod lease;
mod mss;
mod mtu;
mod property;
mod respond;
mod sctp;
mod task;
mod trace;
mod tunnel;
mod world;
