//! Events, problems, metrics and notifications.

pub mod events;
pub mod metrics;
pub mod problems;
pub mod receivers;
pub mod usage;
