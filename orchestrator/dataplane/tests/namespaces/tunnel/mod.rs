//! The plain tunnel between nodes.

pub mod lost;
pub mod narrow_path;
pub mod probe;
pub mod tunnel_port;
pub mod wire;
pub mod wrapping;
