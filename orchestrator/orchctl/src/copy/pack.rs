//! Writes a local file or folder as a tar archive.

use std::{
    collections::HashMap,
    fs::{self, File, Metadata},
    io::{self, Read as _, Write},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use tar::{Builder, EntryType, Header};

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
    let mut packer = Packer {
        archive: Builder::new(out),
        linked: HashMap::new(),
    };
    let mut waiting = vec![(source.to_owned(), name.to_owned())];
    while let Some((path, name)) = waiting.pop() {
        let children = packer.add(&path, &name);
        let children = children.with_context(|| format!("cannot copy {}", path.display()))?;
        waiting.extend(
            children
                .iter()
                .filter(|_| !excluded.contains(&name))
                .map(|child| (path.join(child), name.join(child))),
        );
    }
    Ok(packer.archive.into_inner()?.flush()?)
}

struct Packer<W: Write> {
    archive: Builder<W>,
    /// The first name in the archive of each file with several names, by device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Adds one entry. Returns the names in it, if it is a folder.
    fn add(&mut self, path: &Path, name: &Path) -> Result<Vec<PathBuf>> {
        let metadata = fs::symlink_metadata(path)?;
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        header.set_mode(metadata.mode() & 0o7777);
        if metadata.is_dir() {
            if !name.as_os_str().is_empty() {
                self.archive.append_data(&mut header, name, io::empty())?;
            }
            return fs::read_dir(path)?
                .map(|child| Ok(child?.file_name().into()))
                .collect();
        }
        if metadata.is_symlink() {
            self.archive
                .append_link(&mut header, name, fs::read_link(path)?)?;
        } else if metadata.is_file() {
            self.add_file(path, name, &metadata, header)?;
        } else {
            super::left_out(path);
        }
        Ok(Vec::new())
    }

    fn add_file(
        &mut self,
        path: &Path,
        name: &Path,
        metadata: &Metadata,
        mut header: Header,
    ) -> Result<()> {
        if metadata.nlink() > 1 {
            let first = self.linked.entry((metadata.dev(), metadata.ino()));
            let first = first.or_insert_with(|| name.to_owned());
            if first != name {
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                return Ok(self.archive.append_link(&mut header, name, first)?);
            }
        }
        // The header has the length already, so a file that grows meanwhile is cut there.
        let mut content = File::open(path)?.take(metadata.len());
        if let Some(capabilities) = capabilities(content.get_ref()) {
            let record = ("SCHILY.xattr.security.capability", &capabilities[..]);
            self.archive.append_pax_extensions([record])?;
        }
        self.archive.append_data(&mut header, name, &mut content)?;
        ensure!(content.limit() == 0, "it became shorter while it was read");
        Ok(())
    }
}

/// A file's capabilities, the only extended attribute that `docker cp` copies.
fn capabilities(file: &File) -> Option<Vec<u8>> {
    /// The place of the revision in `vfs_cap_data`, and the sizes of revisions 2 and 3.
    const REVISION: usize = 3;
    const SIZE_2: usize = 20;
    const SIZE_3: usize = 24;
    let mut value = [0; SIZE_3];
    let size = rustix::fs::fgetxattr(file, "security.capability", &mut value[..]).ok()?;
    // Revision 3 adds the root of a user namespace, which means nothing in the container.
    value[REVISION] = value[REVISION].min(2);
    Some(value[..size.min(SIZE_2)].to_vec())
}
