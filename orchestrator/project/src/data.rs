//! What the backups and restores of a whole project ask for. See docs/design/project-backups.md.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const MAX_NAME_LEN: usize = 64;

/// Fails unless a backup can have this name, which becomes part of a restic tag.
pub fn check_backup_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= MAX_NAME_LEN
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    if !is_valid {
        return Err(format!(
            "invalid backup name {name:?}: use at most {MAX_NAME_LEN} letters, digits, \"_\", \
             \".\" and \"-\", and begin with a letter or a digit"
        ));
    }
    Ok(())
}

/// A restore exactly as a user has confirmed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct RestoreOrder {
    /// The version of the stack that the user has seen.
    pub version: u64,
    /// Where the data comes from.
    pub source: RestoreSource,
}

/// What replaces a project's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum RestoreSource {
    /// Backups.
    Backup {
        /// By volume.
        snapshots: BTreeMap<String, SnapshotAddress>,
        /// The number of the deployment to return to; `None` keeps the present one.
        deployment: Option<u64>,
    },
    /// The copies and the deployment that the last restore has replaced.
    Undo,
    /// Those of the restore point with this ID.
    Kept(String),
}

/// Where a snapshot is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SnapshotAddress {
    /// The name of its repository's secret.
    pub repository: String,
    /// The volume that was backed up.
    pub volume: String,
    /// restic's ID.
    #[serde(rename = "ID")]
    pub id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_can_be_neither_a_flag_nor_two_tags() {
        assert_eq!(check_backup_name("before-v1.2_b"), Ok(()));
        for name in ["", "-y", "a,b", "a=b", "a b", "é", &"a".repeat(65)] {
            assert!(check_backup_name(name).is_err(), "{name}");
        }
    }
}
