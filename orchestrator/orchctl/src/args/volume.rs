//! `volume ...`

use clap::Subcommand;

use super::WaitFlags;

/// The verbs of `volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Keep using the volume copies that a task has switched to; no data is deleted
    Accept {
        /// A replica such as db.1, or all replicas of a service
        #[arg(required = true, value_name = "SERVICE[.SLOT]")]
        targets: Vec<String>,
    },
    /// Restart a task on the node with its earlier volume copies; no data is deleted
    Revert {
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
        /// A replica such as db.1
        #[arg(value_name = "SERVICE.SLOT")]
        target: String,
        /// The node with the earlier copies
        #[arg(value_name = "NODE")]
        node: String,
    },
}
