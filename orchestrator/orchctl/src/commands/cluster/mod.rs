//! Commands for the swarm, its nodes, its backups and its clients.

pub(super) mod access;
pub(super) mod backup;
pub(super) mod backup_schedule;
pub(super) mod node;
pub(super) mod node_add;
pub(super) mod notify;
pub(super) mod swarm;
pub(super) mod swarm_ca;
