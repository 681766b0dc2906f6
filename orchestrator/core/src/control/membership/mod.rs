//! Operations on the cluster object, its nodes and its managers.

pub(super) mod admission;
pub(super) mod backup_schedule;
pub(super) mod cluster;
pub(super) mod manager;
pub(super) mod node;
pub(super) mod receiver;
pub(super) mod rehearsal;
pub(super) mod upgrade;
