//! The data plane between real network namespaces: real sockets, real `ping`, real programs.
//!
//! Needs root, and `ip`, `iptables`, `nft`, `nsenter`, `ping` and `setpriv`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod capture;
mod cluster;
mod encryption;
mod healing;
mod host;
mod ipv6;
mod lab;
mod lifecycle;
mod loopback;
mod lost;
mod mesh;
mod names;
mod namespace;
mod narrow_path;
mod networks;
mod overlay;
mod probe;
mod published;
mod refusals;
mod repair;
mod resolver_rules;
mod shared_ports;
mod sizes;
mod sockets;
mod sweep;
mod to_v4;
mod trial;
mod tunnel_port;
mod upgrade;
mod uplinks;
mod wire;
mod wrapping;
