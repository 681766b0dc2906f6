//! Clusters on one machine, for the demo, the end-to-end tests and the benchmarks: hosts in
//! namespaces ([`lab`]) or emulated machines ([`vm`]), and the steps that a user takes ([`story`]).

#![allow(clippy::print_stdout, reason = "a task runner talks to its user")]

pub mod floating;
pub mod isolation;
pub mod lab;
pub mod releases;
pub mod sleep;
pub mod story;
pub mod vm;
