//! Keeps a one-off command's version out of the deployed one, also where the command has written
//! to it. A formatter would otherwise make a local edit a task's file, which no update replaces.

use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{self as sys, AtFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::compare::find;
use super::extract::open_parent;
use super::record::{Record, Stamp};
use crate::digest_of;
use crate::manifest::{Content, path_of};

/// The files that one-off commands have brought, and no deployed task has.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Provisional {
    pub keys: BTreeSet<String>,
    /// Whether the volume returns to the version of other tasks when the command has ended.
    pub returns: bool,
}

/// The name under which a task's file is kept when another takes its place.
pub(super) fn conflict_name(path: &Path, file: &Metadata) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".conflict-{}", file.ino()));
    name.into()
}

/// Gives each provisional file that was written to a second name, and lets the update replace it.
pub(super) fn set_aside(volume: &Path, record: &mut Record) -> io::Result<()> {
    let root = File::open(volume)?.into();
    for key in &record.provisional.keys {
        let path = path_of(key);
        let found = find(&root, &path)?;
        let Some(found) = found.filter(|it| it.is_file() && !record.has(&path, it)) else {
            continue;
        };
        let Some(entry) = record.entries.get_mut(key) else {
            continue;
        };
        let (parent, name) = open_parent(&root, &path)?;
        let aside = conflict_name(Path::new(name), &found);
        match sys::linkat(&parent, name, &parent, aside, AtFlags::empty()) {
            // An interrupted update has made it.
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // No version has a link without a target, so each replaces the file.
        entry.content = Content::Link(digest_of(&mut io::empty())?);
        record.files.insert(key.clone(), Stamp::of(&found));
    }
    Ok(())
}
