//! The parts of network policy that depend on what happens on this host.

pub(crate) mod connections;
pub(crate) mod gateway;
pub(crate) mod history;
mod journal;
pub(crate) mod observed;
mod recency;
pub(crate) mod resolved;
pub(crate) mod revoke;
