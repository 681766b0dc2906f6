//! Services, and the records of their jobs and their rebalancing.

pub(super) mod balance;
pub mod credentials;
mod fencing;
pub mod history;
pub mod job;
pub mod project_data;
pub mod schedule;
pub mod service;
pub mod sleep;
pub mod stack;
pub(super) mod stats;
pub(super) mod trial;
pub(super) mod writers;
