//! The swarm, its nodes, its backups and its clients.

pub(super) mod access;
pub(super) mod backup_schedule;
pub(super) mod doctor;
pub(super) mod info;
pub(super) mod node;
pub(super) mod node_pretty;
pub(super) mod notify;
pub(super) mod swarm;
