//! Commands that reach into a task's container.

pub(super) mod attach;
pub(super) mod cp;
pub(super) mod exec;
pub(super) mod stats;
pub(super) mod task;
