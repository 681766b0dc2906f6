//! Where the data of tasks is, and how it is moved, backed up and restored.
//!
//! [`volume_lifecycle`] writes the records of tracked volumes and their operations, on users'
//! commands and nodes' reports. [`volume_binding`] writes the claims of slots, and tells the
//! scheduler where a task's data is. [`snapshots`] only reads repositories, and [`lease`] decides
//! on a node how long its tasks may send. Only a node deletes a copy: see
//! [`crate::tasks::agent::deletion`].

pub mod lease;
pub mod snapshots;
pub mod volume_binding;
pub mod volume_lifecycle;
