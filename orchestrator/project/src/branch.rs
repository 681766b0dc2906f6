//! A branch is a project that starts with a copy of another stack's data.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Names;
use crate::data::SnapshotAddress;

/// The names of the directories into which package managers and compilers write. A branch has its
/// own, like its code.
pub const LIBRARIES: [&str; 10] = [
    "node_modules",
    "bower_components",
    ".next",
    "vendor",
    "bundle",
    ".venv",
    "venv",
    "site-packages",
    "deps",
    "_build",
];

/// In `--data-from`, it stands for the last backup of each volume.
const LAST_BACKUP: &str = "backup";

/// What a project's record says about its copied data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Branch {
    /// Where its new volumes get their data.
    pub source: DataSource,
    /// The other stacks that its data has come from, such as the source of its source.
    #[serde(default, skip_serializing_if = "Names::is_empty")]
    pub earlier_sources: Names,
    /// Whether its services may connect to anything outside of the project.
    pub egress: Egress,
    /// The volumes that were copied, or are being copied, each with the ID of that operation.
    pub copies: BTreeMap<String, String>,
    /// The checkpoint that its source names. Volumes that are added later come from it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<SourceCheckpoint>,
}

/// What `STACK@NAME` stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SourceCheckpoint {
    /// One for each of its volumes.
    pub snapshots: Vec<SnapshotAddress>,
    /// Whether it has all the data that it was meant to save.
    pub is_complete: bool,
}

/// The value of `--data-from`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DataSource {
    /// The name of a stack.
    pub stack: String,
    /// Whether its backups are read instead of its volumes.
    pub is_backup: bool,
    /// The name or ID of the checkpoint to read, if that is not the last backup of each volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
}

/// The value of `--egress`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Egress {
    /// A branch reaches only its project, and a rehearsal only its cluster.
    #[default]
    Closed,
    /// The project's files decide.
    Open,
}

/// What a deployment asks of a branch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BranchRequest {
    /// `None` turns a branch into an ordinary project.
    pub source: Option<DataSource>,
    /// Required if the source names a checkpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<SourceCheckpoint>,
    /// See [`Branch::egress`].
    pub egress: Egress,
    /// The services whose volumes start empty.
    pub excluded: Names,
    /// The volumes of the directories that are data. The others have the branch's own files.
    pub directories: Names,
    /// Whether its success must prove a restore of the backups, so that no volume may exist yet.
    pub is_drill: bool,
}

impl FromStr for Egress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "open" => Ok(Self::Open),
            "closed" => Ok(Self::Closed),
            _ => Err("expected \"open\" or \"closed\""),
        }
    }
}

impl FromStr for DataSource {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (stack, backup) = match text.split_once('@') {
            Some((stack, backup)) => (stack, Some(backup)),
            None => (text, None),
        };
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
        let is_valid = |name: &str| !name.is_empty() && name.chars().all(is_allowed);
        if !is_valid(stack) || !backup.is_none_or(is_valid) {
            return Err("expected STACK, STACK@backup or STACK@NAME");
        }
        Ok(Self {
            stack: stack.to_owned(),
            is_backup: backup.is_some(),
            checkpoint: backup
                .filter(|name| *name != LAST_BACKUP)
                .map(str::to_owned),
        })
    }
}

impl fmt::Display for DataSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.stack)?;
        if self.is_backup {
            write!(f, "@{}", self.checkpoint.as_deref().unwrap_or(LAST_BACKUP))?;
        }
        Ok(())
    }
}
