//! The cluster's state, images and files as snapshots of a restic repository.
//! `orch_core::cluster::cluster_backup` decides when one is taken, and which one is restored.

mod blobs;
pub mod catalog;
pub mod restore;
pub mod save;
mod staging;
