//! What orchd and orchctl must spell alike.

pub mod cause;
pub mod labels;

pub use cause::{Cause, Problem};
