//! Opens the listeners, and leads their requests to the routes.

pub mod accept;
pub mod freshness;
pub mod listening;
pub mod remote_listener;
