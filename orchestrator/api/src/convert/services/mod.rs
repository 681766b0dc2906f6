//! Services and tasks, and the parts of their specs.

#[cfg(test)]
pub mod any_spec;
pub mod container;
pub mod endpoint;
pub mod generic;
pub mod ignored;
pub(super) mod log_driver;
pub mod mode;
pub mod mount;
pub(super) mod privileges;
pub mod registry;
pub mod service;
pub mod task;
pub mod task_spec;
