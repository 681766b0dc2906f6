//! Notices the writes that change no file's content: empty files, directories, owners and modes.
//!
//! Entry points commonly run `mkdir -p` or `chown -R`, and local edits must still reach their
//! tasks. So an update preserves these changes instead of stopping at them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::at;
use crate::manifest::{Access, key};
use crate::walk::{self, walk};

/// A directory and the entries below it by relative path, each directory before its contents.
pub(super) fn entries(root: &Path) -> impl Iterator<Item = (PathBuf, Metadata)> {
    walk(root).into_iter().flatten().filter_map(move |found| {
        let path = found.path().strip_prefix(root).ok()?;
        Some((path.to_owned(), walk::metadata(&found).ok()?))
    })
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Details {
    /// The owners and modes that the archive has.
    pub access: BTreeMap<String, Access>,
    /// The paths that the engine creates for a container if they are missing.
    pub mount_points: BTreeSet<String>,
}

impl Details {
    /// Those of a directory as it is now.
    pub(super) fn of(root: &Path) -> Self {
        let access = entries(root).map(|(path, found)| (key(&path), Access::of(&found)));
        Self {
            access: access.collect(),
            mount_points: BTreeSet::new(),
        }
    }

    /// Whether no task has created an entry, or changed its owner or mode. Sockets and pipes hold
    /// no data.
    pub(super) fn has(&self, path: &Path, found: &Metadata) -> bool {
        let key = key(path);
        match self.access.get(&key) {
            Some(shipped) => *shipped == Access::of(found),
            None => self.mount_points.contains(&key) || !(found.is_file() || found.is_dir()),
        }
    }

    /// Applies the tasks' changes of owners and modes in `volume` to the `staged` files.
    pub(super) fn carry_over(&self, volume: &Path, staged: &Path) -> io::Result<()> {
        let current = BTreeMap::from_iter(entries(volume));
        for (name, new) in entries(staged) {
            let found = current
                .get(&name)
                .filter(|found| found.file_type() == new.file_type());
            let versions = self.access.get(&key(&name)).zip(found.map(Access::of));
            let Some((old, found)) = versions.filter(|(old, found)| *old != found) else {
                continue;
            };
            let (path, access) = (&staged.join(name), merged(*old, found, Access::of(&new)));
            lchown(path, Some(access.uid), Some(access.gid)).map_err(at(path))?;
            if !new.is_symlink() {
                fs::set_permissions(path, Permissions::from_mode(access.mode)).map_err(at(path))?;
            }
        }
        Ok(())
    }
}

/// Whether a file has an ACL or another extended attribute that a task can set. Archives have none.
pub(super) fn has_attributes(path: &Path) -> bool {
    const OF_TASKS: [&[u8]; 3] = [b"user.", b"system.posix_acl", b"security.capability"];
    let mut names = [0; 1024];
    match rustix::fs::llistxattr(path, &mut names[..]) {
        Ok(size) => {
            let mut names = names[..size].split(|byte| *byte == 0);
            names.any(|name| OF_TASKS.iter().any(|start| name.starts_with(start)))
        }
        Err(error) => error == rustix::io::Errno::RANGE,
    }
}

/// `new`, with the changes that have turned `old` into `found`.
fn merged(old: Access, found: Access, new: Access) -> Access {
    let pick = |old, found, new| if found == old { new } else { found };
    let changed_bits = old.mode ^ found.mode;
    Access {
        mode: (new.mode & !changed_bits) | (found.mode & changed_bits),
        uid: pick(old.uid, found.uid, new.uid),
        gid: pick(old.gid, found.gid, new.gid),
    }
}
