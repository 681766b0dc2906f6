//! Backs volumes up, restores them and clones them.

pub(super) mod archive;
pub(super) mod backup;
pub(super) mod captures;
pub(super) mod check;
pub(super) mod clone;
pub(super) mod freeze;
pub(super) mod hook;
mod instant;
pub(super) mod jobs;
pub(super) mod mirror;
pub mod restic;
pub(super) mod retention;
