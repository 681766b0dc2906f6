//! The pure core of orchd: all decisions.
//!
//! Architecture invariant: nothing here touches a socket, a file, a clock, a thread or the
//! process-wide random source. Time and randomness come in as values, effects go out as values,
//! so that every decision can be replayed from a seed.

pub mod base;
pub mod cluster;
pub mod control;
pub mod monitoring;
pub mod networking;
pub mod objects;
pub mod projects;
pub mod store;
pub mod tasks;
#[cfg(test)]
mod testing;
pub mod volumes;

pub use store::usage;
pub mod validate;
