//! The parts of network policy that depend on what happens on this host.

pub(crate) mod connections;
pub(crate) mod observed;
pub(crate) mod resolved;
pub(crate) mod revoke;
