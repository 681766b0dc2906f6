//! End-to-end scenarios in the lab, with real engines, real orchd and real networks of the kernel.
//!
//! `cargo xtask test e2e` builds what the scenarios need, and runs them as root. Several run at the
//! same time, each as if it were alone on the machine.

mod adopting;
mod bad_input;
mod cluster;
mod command_lines;
mod compose;
mod encryption;
mod floating;
mod guide;
mod heavy;
mod insight;
mod lab;
mod matrix;
mod metrics;
mod monitoring;
mod networking;
mod notifications;
mod page;
mod policy;
mod real_hosts;
mod registry;
mod sdk;
mod security;
mod services;
mod shared_swarm;
mod shells;
mod story;
mod support;
mod usage;
mod visitors;
mod volumes;
mod waking;
