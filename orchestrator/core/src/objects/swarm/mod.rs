//! What a cluster has once: its settings, its backups, its API tokens and its receivers.

pub mod backup_schedule;
pub mod cluster;
pub mod problem;
pub mod receiver;
pub mod token;
pub mod writer;
