//! Connections, their clients and their limits.

pub mod client;
pub mod connections;
pub mod listener;
pub mod long_query;
pub mod stream;
pub mod threads;
pub mod turns;
