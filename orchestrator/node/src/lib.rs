//! What a host of a cluster does by itself.
//!
//! | Module | Subject |
//! |---|---|
//! | [`agent`] | runs the tasks that managers assign to this host |
//! | [`engine`] | the host's container engine |
//! | [`artifacts`] | pushed images and project files |
//! | [`volumes`] | tracked volumes: their checks, moves, backups and restores |
//! | [`restic`] | runs restic, for backups of volumes and of the cluster |
//! | [`failed_logs`] | the last lines of failed tasks |
//! | [`usage`] | measures CPU and memory of the node and its tasks |
//! | [`host`] | what distinguishes this host from a copy of it |
//! | [`plugin`] | the network driver that the engine calls |
//! | [`netplane`] | the owner of the data plane |
//! | [`tables`] | the sizes of the data plane's tables, and how full they are |
//! | [`dns`] | DNS questions that the data plane does not answer |
//! | `challenge` | ACME challenges that the HTTP proxy passes on |
//! | [`doctor`] | whether tasks reach what they need |
//! | `loop_faults` | what the leader learns of background loops that fail |
//! | [`migrate`] | converts what an earlier release has left on this host |
//! | [`options`] | the daemon's command line |

pub mod agent;
pub mod artifacts;
mod bulk;
mod challenge;
pub mod dns;
pub mod doctor;
pub mod engine;
pub mod failed_logs;
#[cfg(test)]
mod fixture;
pub mod hook;
pub mod host;
pub mod listeners;
mod locks;
mod loop_faults;
pub mod migrate;
pub mod netplane;
pub mod options;
pub mod plugin;
mod priority;
mod probation;
pub mod sockets;
pub mod tables;
mod task_socket;
pub mod templates;
pub mod usage;
pub mod volumes;

pub use volumes::backups::restic;
