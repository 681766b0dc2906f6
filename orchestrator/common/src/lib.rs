//! What orchd and orchctl must spell alike.

pub mod cause;
mod check;
pub mod labels;

pub use cause::{Cause, Problem, START_ATTEMPTS};
pub use check::Check;
