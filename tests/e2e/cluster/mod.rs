//! Nodes and managers: joining, failures, backups and upgrades.

pub(crate) mod addresses;
pub(crate) mod backup;
pub(crate) mod broken_nodes;
pub(crate) mod clients;
pub(crate) mod disk;
pub(crate) mod distance;
pub(crate) mod draining;
pub(crate) mod engine_restart;
pub(crate) mod engines;
pub(crate) mod hosts;
pub(crate) mod joining;
pub(crate) mod managers;
pub(crate) mod stored_data;
pub(crate) mod survival;
pub(crate) mod unfit;
