//! Opens the listeners, and leads their requests to the routes.

pub mod listening;
pub mod remote_listener;
