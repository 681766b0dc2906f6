//! The cluster and its nodes.

pub mod backup;
pub mod backup_schedule;
pub mod nodes;
pub mod promotion;
pub mod swarm;
pub mod system;
