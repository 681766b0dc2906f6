//! What a cluster has once: its settings, its backups and its API tokens.

pub mod backup_schedule;
pub mod cluster;
pub mod token;
