//! HTTP between nodes.

pub mod bulk;
pub mod call;
pub mod remote;
