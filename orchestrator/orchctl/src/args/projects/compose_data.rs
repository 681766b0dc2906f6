//! `compose backup` and `compose restore`.

use clap::{Args, Subcommand};

/// `compose backup`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ComposeBackup {
    /// Keep the backup under this name until it is removed
    #[arg(long, value_name = "NAME", value_parser = backup_name)]
    pub name: Option<String>,
    /// Without one, it makes a backup.
    #[command(subcommand)]
    pub command: Option<BackupsCommand>,
}

fn backup_name(text: &str) -> Result<String, String> {
    orch_project::data::check_backup_name(text).map(|()| text.to_owned())
}

/// The commands for the backups that a project has.
#[derive(Debug, Subcommand)]
pub enum BackupsCommand {
    /// List the project's backups, and the data that restores have replaced
    #[command(alias = "list")]
    Ls {
        /// Read the repository of this secret [default: those of the project]
        #[arg(long, value_name = "SECRET")]
        from: Option<String>,
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Delete a backup, or all backups with a name
    #[command(alias = "remove")]
    Rm {
        /// Look in the repository of this secret [default: those of the project]
        #[arg(long, value_name = "SECRET")]
        from: Option<String>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        /// Its name or ID
        #[arg(value_name = "NAME")]
        backup: String,
    },
}

/// `compose restore`
#[derive(Debug, Args)]
pub struct ComposeRestore {
    /// Take the last backup of each volume at or before this local time, such as 14:00 or
    /// "2026-03-01 14:00"
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    pub at: Option<String>,
    /// Return to the data and the deployment that the last restore has replaced; repeat it to go
    /// further back
    #[arg(long, conflicts_with_all = ["backup", "at", "with_deployment"])]
    pub undo: bool,
    /// Also return to the deployment that ran when the backup was made
    #[arg(long)]
    pub with_deployment: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The backup's name or ID [default: the last backup of each volume]
    #[arg(value_name = "NAME")]
    pub backup: Option<String>,
}
