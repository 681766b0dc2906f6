//! Injects the same faults into a real Docker Swarm and into orchd, and fails where orchd does
//! worse.
//!
//! `cargo xtask test parity [FILTER]` runs these scenarios as root. A scenario is one lab with both
//! clusters. Its cases are services that go through the scenario's fault side by side.

mod case;
mod cluster;
mod containers;
mod daemons;
mod images;
mod nodes;
mod outages;
mod outcome;
mod scenario;
mod service;
mod updates;
