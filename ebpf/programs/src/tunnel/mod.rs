//! The VXLAN and WireGuard tunnels between nodes.

pub mod congestion;
pub mod encrypted;
pub mod hosts;
pub mod lost;
pub mod narrow_path;
pub mod order;
pub mod probe;
pub mod tunnel_port;
pub mod unwrap;
pub mod wrap;
