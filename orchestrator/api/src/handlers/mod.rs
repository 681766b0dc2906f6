//! Handlers of the routes, one file for each resource.

pub mod cluster;
pub mod containers;
pub mod merged_logs;
pub mod monitoring;
pub mod networking;
pub mod projects;
pub mod security;
pub mod volumes;
pub mod workloads;
