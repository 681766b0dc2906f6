//! Handlers of the cluster's routes, one file for each resource.

pub mod addresses;
pub mod artifacts;
pub mod audit;
pub mod backup;
pub mod bans;
pub mod encryption;
pub mod event_log;
pub mod events;
pub mod files;
pub mod images;
pub mod logs;
pub mod net;
pub mod networks;
pub mod nodes;
pub mod plan;
pub mod rebalance;
pub mod remote_api;
pub mod schedules;
pub mod services;
pub mod stack_volumes;
pub mod swarm;
pub mod system;
pub mod tasks;
pub mod tokens;
pub mod usage;
pub mod volumes;
