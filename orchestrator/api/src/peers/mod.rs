//! HTTP between nodes.

pub mod audit_copies;
pub mod bulk;
pub mod call;
pub mod logs;
pub mod remote;
