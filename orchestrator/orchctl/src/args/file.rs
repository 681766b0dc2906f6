//! `orchctl secret ...` and `orchctl config ...`, which are alike.

use clap::{Args, Subcommand};

use super::ListFlags;
use crate::flags::LabelEntry;

/// Verbs on secrets and on configs.
#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// Create from a file or standard input
    Create(FileCreate),
    /// Update labels or content
    Update(FileUpdate),
    /// List all, or those that match a filter
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Display detailed information
    Inspect(FileInspect),
    /// Remove by ID or name
    #[command(visible_alias = "remove")]
    Rm {
        /// ID or name
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// `secret create`, `config create`
#[derive(Debug, Args)]
pub struct FileCreate {
    /// Secret driver, instead of a file
    #[arg(short, long, value_name = "DRIVER", conflicts_with = "file")]
    pub driver: Option<String>,
    /// Labels
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub label: Vec<LabelEntry>,
    /// Template driver; "golang" expands placeholders such as {{.Service.Name}} for each task
    #[arg(long, value_name = "DRIVER")]
    pub template_driver: Option<String>,
    /// Context name
    #[arg(value_name = "NAME")]
    pub name: String,
    /// File to read; `-` or no file reads standard input
    #[arg(value_name = "FILE")]
    pub file: Option<String>,
}

/// `secret update`, `config update`
#[derive(Debug, Args)]
pub struct FileUpdate {
    /// Replace the content with this file and update the services that use it; `-` reads standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub data: Option<String>,
    /// Change labels only if this file has the same content
    #[arg(long, value_name = "FILE", hide = true, conflicts_with = "data")]
    pub if_data: Option<String>,
    /// Add or update a label
    #[arg(long, value_name = "KEY=VALUE")]
    pub label_add: Vec<LabelEntry>,
    /// Remove a label if it exists
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,
    /// ID or name
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// `secret inspect`, `config inspect`
#[derive(Debug, Args)]
pub struct FileInspect {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long)]
    pub pretty: bool,
    /// ID or name
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
}
