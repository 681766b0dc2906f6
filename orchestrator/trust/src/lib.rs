//! Keys, certificates, files that only their owner can read, and the room for them.

pub mod disk;
pub mod durable;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod https;
pub mod pki;
pub mod seal;
