//! Tracked volumes, their copies, and the operations on them.

pub mod backups;
pub(super) mod claim;
pub mod cloning;
pub mod freeze;
pub mod lease;
pub mod operation;
pub mod ownership;
pub mod replaced;
mod report;
pub mod repository;
pub mod volume;
