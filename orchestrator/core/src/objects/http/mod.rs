//! The settings of the HTTP proxy, and its certificates.

pub mod certificate;
pub mod middleware;
pub mod settings;
