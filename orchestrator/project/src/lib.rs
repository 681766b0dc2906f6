//! The record of a Compose project, and the planner that starts and stops it.
//!
//! Only the leader plans; `orchctl` shares the types and the selections. The crate is pure: callers
//! pass in what they know of the cluster, and carry out the steps. Services have their names in the
//! cluster, such as `shop_db`, unless a field says otherwise. See docs/design/stacks.md.

pub mod branch;
pub mod data;
pub mod graph;
pub mod hint;
pub mod history;
pub mod images;
mod interruption;
pub mod labels;
pub mod mounts;
pub mod plan;
pub mod planner;
pub mod protection;
pub mod readiness;
pub mod record;
pub mod released;
pub mod request;
pub mod selection;
pub mod teardown;
#[cfg(test)]
mod tests;
pub mod translate;
pub mod variables;
pub mod watch;

use std::collections::{BTreeMap, BTreeSet};

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;
/// The names of some objects of one kind.
pub type Names = BTreeSet<String>;
