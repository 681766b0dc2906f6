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
