//! Who may call the API, and what a caller must not see.

pub mod host_header;
pub mod read_only;
pub mod redact;
pub mod token;
