//! Virtual IPs, published ports and the choice of a backend.

mod algorithms;
pub mod choice;
pub mod counters;
mod counts;
mod ejection;
pub mod mesh;
pub mod retired;
mod retry;
mod service;
pub mod vip;
