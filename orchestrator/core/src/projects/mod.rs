//! Compose projects, and stacks that sleep.
//!
//! A user's command becomes a stored plan in [`crate::control::stack`], which also writes the
//! project's record. `stacks` decides when a plan's next step is due. [`sleep`] writes the phase of
//! each sleep group from the nodes' reports, and the orchestrators stop or start its tasks.

pub mod sleep;
pub(crate) mod sleep_graph;
pub(crate) mod stacks;
