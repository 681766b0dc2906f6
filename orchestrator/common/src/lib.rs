//! What orchd and orchctl must spell alike.

pub mod address;
pub mod bindings;
pub mod cause;
mod check;
pub mod failure;
pub mod hook;
pub mod host_path;
pub mod image;
pub mod labels;
pub mod stores;
pub mod text;

pub use cause::{Cause, Problem, START_ATTEMPTS};
pub use check::Check;

/// As the UID or GID of a secret or config: that of the user who runs the container. Linux has no
/// such ID, and an older node leaves the file to root.
pub const CONTAINER_USER: u32 = u32::MAX;
