//! What all tasks of `cargo xtask` build on: running commands, installing tools, and building the
//! programs and their package.

#![allow(clippy::print_stdout, reason = "a task runner talks to its user")]

pub mod arch;
pub mod busybox;
pub mod cmd;
pub mod compose;
pub mod ebpf;
pub mod engines;
pub mod interrupt;
pub mod ntfy;
pub mod package;
pub mod phase;
pub mod restic;
pub mod rsync;
pub mod search_path;
pub mod setup;
pub mod suite;
pub mod wait;
pub mod workspace;
