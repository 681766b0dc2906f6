//! Services and stacks, their tasks, files and logs.

pub(crate) mod agents;
pub(crate) mod complete;
pub(crate) mod files;
pub(crate) mod logs;
pub(crate) mod modes;
pub(crate) mod schedules;
pub(crate) mod shared_layer;
pub(crate) mod stack_layouts;
pub(crate) mod stacks;
pub(crate) mod stopping;
pub(crate) mod updates;
