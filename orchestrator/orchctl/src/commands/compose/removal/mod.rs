//! The commands that remove a project, or a part of it.

pub(crate) mod down;
pub mod prune;
pub(super) mod teardown;
