//! Load balancing: from a virtual IP or a published port to a backend.

pub mod backend;
pub mod frontend;
pub mod hold;
pub mod quota;
pub mod refusal;
pub mod retry;
pub mod search;
pub mod service;
pub mod targets;
