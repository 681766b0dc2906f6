//! Starts, upgrades, repairs and removal of the data plane.

pub mod healing;
pub mod lifecycle;
pub mod repair;
pub mod sweep;
pub mod upgrade;
