//! What all scenarios share.

pub(crate) mod counters;
pub(crate) mod faults;
pub(crate) mod group;
pub(crate) mod harness;
pub(crate) mod watch;
