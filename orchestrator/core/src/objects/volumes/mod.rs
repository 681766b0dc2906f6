//! Tracked volumes, their copies, and the operations on them.

pub mod backups;
pub(super) mod claim;
pub mod cloning;
pub mod lease;
pub mod operation;
pub mod ownership;
pub mod repository;
pub mod volume;
