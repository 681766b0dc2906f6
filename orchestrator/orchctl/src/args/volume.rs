//! `volume ...`

use clap::{Args, Subcommand};

use super::WaitFlags;

/// The verbs of `volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the volumes of all nodes
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Display the copies, backups and current operation of volumes
    Inspect {
        /// Format output using 'json' or a Go TEMPLATE
        #[arg(short, long, value_name = "FORMAT")]
        format: Option<String>,
        /// Names of volumes
        #[arg(required = true, value_name = "VOLUME")]
        names: Vec<String>,
    },
    /// Move a volume to another node, with its tasks and their other volumes
    Move {
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
        /// The target [default: the best node]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The volume
        #[arg(value_name = "VOLUME")]
        name: String,
    },
    /// Copy a volume to a new one on its node; its tasks pause briefly
    Clone {
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
        /// The volume to copy
        #[arg(value_name = "VOLUME")]
        name: String,
        /// The name of the copy, which no volume may have yet
        #[arg(value_name = "NEW_NAME")]
        new_name: String,
    },
    /// Back up a volume now
    Backup {
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
        /// The secret that describes the repository [default: the service's]
        #[arg(long, value_name = "SECRET")]
        to: Option<String>,
        /// The volume
        #[arg(value_name = "VOLUME")]
        name: String,
    },
    /// List the backups of volumes, as their repositories have them
    Snapshots(VolumeSnapshotsArgs),
    /// Replace a volume by a backup, or create it from one; the replaced copy is kept
    Restore(VolumeRestore),
    /// Bring lost volumes back, each from its newest surviving copy or backup
    Recover(VolumeRecover),
    /// Read a volume's newest backup from its repository, and check all of it
    Verify {
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
        /// The volume
        #[arg(value_name = "VOLUME")]
        name: String,
    },
    /// Delete the backups from before the cluster's last restore, which retention leaves alone
    PruneSnapshots(VolumePruneSnapshots),
    /// Abort the running and queued moves, backups, restores and verifications of volumes
    Cancel {
        /// Names of volumes
        #[arg(required = true, value_name = "VOLUME")]
        names: Vec<String>,
    },
    /// Let tasks use the copy of a volume on a certain node; no data is deleted
    Adopt {
        /// The node with the copy
        #[arg(long, value_name = "NODE")]
        node: String,
        /// The ID of an old copy on that node [default: its last one, or the one before a restore]
        #[arg(long, value_name = "ID")]
        copy: Option<String>,
        /// The volume
        #[arg(value_name = "VOLUME")]
        name: String,
    },
    /// Let tasks start on a new, empty volume; no data is deleted
    Forget {
        /// Names of volumes
        #[arg(required = true, value_name = "VOLUME")]
        names: Vec<String>,
    },
    /// Delete unused volumes on all nodes; their backups remain
    #[command(visible_alias = "remove")]
    Rm {
        /// Delete only the copies that tasks no longer use
        #[arg(long)]
        old_copies: bool,
        /// Do not ask before deleting old copies with data that the volume lacks
        #[arg(short, long)]
        yes: bool,
        /// Names of volumes
        #[arg(required = true, value_name = "VOLUME")]
        names: Vec<String>,
    },
    /// Keep using the volume copies that a task has switched to or started with; no data is deleted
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

/// The arguments of `volume snapshots`.
#[derive(Debug, Args)]
pub struct VolumeSnapshotsArgs {
    /// The secret that describes the repository [default: all that services and backups name]
    #[arg(long, value_name = "SECRET")]
    pub from: Option<String>,
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// The volume that was backed up [default: all]
    #[arg(value_name = "VOLUME")]
    pub name: Option<String>,
}

/// The arguments of `volume restore`.
#[derive(Debug, Args)]
pub struct VolumeRestore {
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
    /// The secret that describes the repository [default: the service's]
    #[arg(long, value_name = "SECRET")]
    pub from: Option<String>,
    /// The ID of a restic snapshot [default: see "orchctl volume snapshots"]
    #[arg(long, value_name = "ID")]
    pub snapshot: Option<String>,
    /// The node to restore on [default: the volume's, if it is up]
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,
    /// Restore under another name
    #[arg(long = "as", value_name = "VOLUME")]
    pub new_name: Option<String>,
    /// Also restore the volumes that were saved with it [default, except with --as]
    #[arg(long, conflicts_with = "new_name")]
    pub together: bool,
    /// Do not ask before replacing a volume
    #[arg(short, long)]
    pub yes: bool,
    /// The volume that was backed up
    #[arg(value_name = "VOLUME")]
    pub name: String,
}

/// The arguments of `volume recover`.
#[derive(Debug, Args)]
pub struct VolumeRecover {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Recover every lost volume of the cluster, also those that only a repository has
    #[arg(long, conflicts_with = "node")]
    pub all: bool,
    /// Also look in the repository of this secret
    #[arg(long, value_name = "SECRET")]
    pub from: Option<String>,
    /// Prefer this writer's backups, if the cluster was restored more than once
    #[arg(long, value_name = "ID")]
    pub writer: Option<String>,
    /// The lost node's name
    #[arg(value_name = "NODE", required_unless_present = "all")]
    pub node: Option<String>,
}

/// The arguments of `volume prune-snapshots`.
#[derive(Debug, Args)]
pub struct VolumePruneSnapshots {
    /// The secret that describes the repository [default: all that services and backups name]
    #[arg(long, value_name = "SECRET")]
    pub from: Option<String>,
    /// The writer whose backups to delete, which must be gone for good; omit it to see the IDs
    #[arg(long, value_name = "ID")]
    pub writer: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The volume that was backed up [default: all]
    #[arg(value_name = "VOLUME")]
    pub name: Option<String>,
}
