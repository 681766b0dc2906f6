//! Listeners and connections, their limits, and what is the same for every request.

pub mod accept;
pub mod client;
pub mod connections;
pub mod freshness;
pub mod listener;
pub mod listening;
pub mod long_query;
pub mod remote_listener;
pub mod stream;
pub mod threads;
pub mod turns;
