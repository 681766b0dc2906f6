//! Requests that this node's Docker Engine handles, and what orchd changes in them.

pub mod container_ports;
pub mod descriptions;
pub mod engine_networks;
pub mod engine_ports;
pub mod execs;
pub mod hijack;
pub mod port_filter;
pub mod proxy;
pub mod registry;
pub mod second_writer;
pub mod upstream;
