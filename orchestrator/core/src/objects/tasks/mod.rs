//! Tasks, and what they run.

pub mod answer;
pub(super) mod attachment;
pub(super) mod container;
pub(super) mod data;
mod fixed_address;
mod grace;
pub(super) mod image;
pub mod link;
pub(super) mod occupancy;
pub(super) mod replacement;
pub(super) mod sidecar;
pub(super) mod status;
pub mod task;
pub(super) mod template_values;
