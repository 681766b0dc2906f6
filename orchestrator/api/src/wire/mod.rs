//! The parts of requests and responses that all handlers share: parameters, filters, versions
//! and streamed lists.

pub mod encoded;
pub mod extract;
pub mod filters;
pub mod list;
pub mod truncated;
pub mod version;
