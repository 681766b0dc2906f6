//! Commands for services.

mod log_order;
pub(super) mod plan;
pub(super) mod rebalance;
pub(super) mod schedule;
pub(super) mod service;
pub(super) mod service_logs;
pub(super) mod task_logs;
pub(super) mod why;
