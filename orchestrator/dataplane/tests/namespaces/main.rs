//! The data plane between real network namespaces: real sockets, real `ping`, real programs.
//!
//! Needs root, and `ip`, `iptables`, `nft`, `nsenter`, `ping` and `setpriv`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod capture;
#[path = "../../../../tests/bpf/world/clear.rs"]
mod clear;
mod cluster;
mod detach;
mod encryption;
mod host;
mod ipv6;
mod lab;
mod lb;
mod names;
mod namespace;
mod networks;
mod overlay;
mod policy;
mod pool;
mod refusals;
mod resolver_rules;
mod sizes;
mod sockets;
mod trial;
mod tunnel;
mod upkeep;
mod uplinks;
