//! Virtual IPs and published ports.

mod balance;
pub mod floating;
mod hold;
mod loopback;
pub mod mesh;
pub mod published;
mod retry;
pub mod routes;
mod shared_ports;
pub mod to_v4;
