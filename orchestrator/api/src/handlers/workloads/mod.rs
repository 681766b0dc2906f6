//! Services, their tasks, and the images and files that they use.

pub mod artifacts;
pub mod failed_logs;
pub mod files;
pub mod images;
pub mod logs;
pub mod plan;
pub mod rebalance;
pub mod schedules;
pub mod services;
pub mod tasks;
