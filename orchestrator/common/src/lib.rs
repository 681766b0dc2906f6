//! What orchd and orchctl must spell alike.

pub mod cause;

pub use cause::{Cause, Problem};
