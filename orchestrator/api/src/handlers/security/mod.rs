//! Tokens, the API over TLS and the audit log.

pub mod audit;
pub mod remote_api;
pub mod tokens;
