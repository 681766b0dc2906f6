//! From a service's spec to its containers.
//!
//! Users write a `Service`'s spec through [`crate::control`]. [`orchestrate`] creates tasks, sets
//! their desired state and writes the progress of updates. [`schedule`] gives each task its node.
//! There, [`agent`] decides the next step of the container, and its reports become the observed
//! state. [`task_state`] says who may make which transition.

pub mod agent;
pub mod artifacts;
pub(crate) mod inheritance;
pub(crate) mod monitor;
pub mod orchestrate;
pub(crate) mod references;
pub mod schedule;
pub(crate) mod sidecars;
pub mod task_state;
