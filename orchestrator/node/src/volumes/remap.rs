//! The engine's option `userns-remap`, which shifts the owners of all files of containers.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The host's IDs for the containers' root. They are 0 without the option.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RootIds {
    pub user: u32,
    pub group: u32,
}

impl RootIds {
    /// Those of the engine that has a volume in the directory `DATA_ROOT/volumes/NAME`. With the
    /// option, the data root is called `USER.GROUP` and has that group. The volume's own directory
    /// belongs to the host's root either way.
    pub(super) fn of_volume(directory: &Path) -> io::Result<Self> {
        let Some(data_root) = directory.ancestors().nth(2) else {
            return Ok(Self::default());
        };
        let group = fs::metadata(data_root)?.gid();
        let named = Self::from_name(data_root);
        Ok(named.filter(|ids| ids.group == group).unwrap_or_default())
    }

    fn from_name(data_root: &Path) -> Option<Self> {
        let (user, group) = data_root.file_name()?.to_str()?.split_once('.')?;
        Some(Self {
            user: user.parse().ok()?,
            group: group.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_the_name_of_a_data_root_with_that_group() {
        let engine = tempfile::tempdir().unwrap();
        let group = fs::metadata(engine.path()).unwrap().gid();
        let ids = |data_root: String| {
            let directory = engine.path().join(data_root).join("volumes/db");
            fs::create_dir_all(&directory).unwrap();
            RootIds::of_volume(&directory).unwrap()
        };
        let user = 231_072;
        assert_eq!(ids(format!("{user}.{group}")), RootIds { user, group });
        assert_eq!(ids(format!("20.{}", group + 1)), RootIds::default());
        assert_eq!(ids("docker".to_owned()), RootIds::default());
    }
}
