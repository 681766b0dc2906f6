//! Writes a local file or folder as a tar archive.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use orch_content::pack::{Kept, Packer};

/// Writes an archive in which `source` is called `name`. With an empty name, the archive has only
/// the content of the folder. Symbolic links stay links.
pub fn pack(source: &Path, name: &Path, out: impl Write) -> Result<()> {
    pack_without(source, name, &[], out)
}

/// Like [`pack`], but leaves out the contents of the `excluded` directories, by their names in the
/// archive.
pub fn pack_without(
    source: &Path,
    name: &Path,
    excluded: &[PathBuf],
    out: impl Write,
) -> Result<()> {
    let mut packer = Packer::new(out, Kept::Everything);
    let mut waiting = vec![(source.to_owned(), name.to_owned())];
    while let Some((path, name)) = waiting.pop() {
        let children = add(&mut packer, &path, &name);
        let children = children.with_context(|| format!("cannot copy {}", path.display()))?;
        waiting.extend(
            children
                .iter()
                .filter(|_| !excluded.contains(&name))
                .map(|child| (path.join(child), name.join(child))),
        );
    }
    Ok(packer.finish()?.flush()?)
}

/// Adds one entry. Returns the names in it, if it is a folder.
fn add(packer: &mut Packer<impl Write>, path: &Path, name: &Path) -> io::Result<Vec<PathBuf>> {
    let metadata = fs::symlink_metadata(path)?;
    let is_folder = metadata.is_dir();
    if !(is_folder || metadata.is_file() || metadata.is_symlink()) {
        super::left_out(path);
    } else if !(is_folder && name.as_os_str().is_empty()) {
        packer.add(path, name, metadata)?;
    }
    if !is_folder {
        return Ok(Vec::new());
    }
    let children = fs::read_dir(path)?;
    children
        .map(|child| Ok(child?.file_name().into()))
        .collect()
}
