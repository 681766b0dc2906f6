//! Checks users' requests, regardless of the state, with Docker's error messages where Docker has
//! them. What this version cannot honour is refused here, never dropped.

mod cluster;
mod container;
mod file;
mod fixed_address;
mod link;
mod namespaces;
mod network;
mod service;
mod size;
#[cfg(test)]
mod tests;

pub use cluster::{address_pools, cluster_spec, data_path_port, node_spec};
pub use file::file_spec;
pub use network::network_spec;
pub(crate) use service::is_dns_name;
pub use service::{schedule, service_spec, service_update};

use crate::base::refusal::ControlError;

/// The result of a check of user input.
type Verdict = Result<(), ControlError>;

fn invalid<T>(message: impl Into<String>) -> Result<T, ControlError> {
    Err(ControlError::invalid(message))
}

fn unimplemented<T>(message: impl Into<String>) -> Result<T, ControlError> {
    Err(ControlError::Unimplemented(message.into()))
}
