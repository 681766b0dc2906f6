//! The commands for Compose projects and stacks.

pub(super) mod compose;
pub(super) mod compose_data;
pub(super) mod compose_deployed;
pub(super) mod compose_local;
pub(super) mod stack;
