//! Services, and the records of their jobs and their rebalancing.

pub(super) mod balance;
pub mod credentials;
pub mod job;
pub mod schedule;
pub mod service;
pub(super) mod stats;
