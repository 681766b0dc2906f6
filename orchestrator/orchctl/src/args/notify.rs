//! `notify ...`

use clap::Subcommand;

use super::networking::http::NameListFlags;

const FORMATS: [&str; 5] = ["json", "slack", "ntfy", "alertmanager", "heartbeat"];

/// The verbs of `notify`.
#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Add a receiver, which gets a message when a problem begins and when it ends
    Add {
        /// What the receiver expects. A heartbeat gets a request every minute instead of messages
        #[arg(long, value_name = "FORMAT", default_value = "json", value_parser = FORMATS)]
        format: String,
        /// The receiver's name, which is in the title of its messages
        #[arg(value_name = "NAME")]
        name: String,
        /// Its URL, or "-" to read that from standard input. It is never shown again
        #[arg(value_name = "URL")]
        url: String,
    },
    /// List receivers
    #[command(visible_alias = "list")]
    Ls(NameListFlags),
    /// Send a test message
    Test {
        /// The receivers
        #[arg(required = true, value_name = "RECEIVER")]
        names: Vec<String>,
    },
    /// Remove receivers
    #[command(visible_alias = "remove")]
    Rm {
        /// The receivers
        #[arg(required = true, value_name = "RECEIVER")]
        names: Vec<String>,
    },
}
