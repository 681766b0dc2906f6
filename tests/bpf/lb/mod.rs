//! Virtual IPs, published ports and the choice of a backend.

pub mod choice;
pub mod counters;
pub mod mesh;
pub mod retired;
pub mod vip;
