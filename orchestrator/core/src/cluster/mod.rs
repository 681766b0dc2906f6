//! The cluster itself: its Raft group, its leader, its nodes and its own backups.
//!
//! Users and nodes write the objects `Cluster` and `Node` through [`crate::control`]. The leader's
//! loop is [`lead`]. It runs [`reconcile`], which calls the other subjects, and it records what
//! [`dispatch`] finds out about nodes. [`level`] and [`trust`] write the cluster's level and its
//! CAs. Assignments are derived from the store, and never written to it.

pub mod cluster_backup;
pub mod consensus;
pub mod dispatch;
pub mod fitness;
pub mod lead;
pub mod level;
pub mod outage;
pub mod plan;
pub mod reconcile;
pub mod trust;
