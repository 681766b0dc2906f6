//! Collects the files that are installed on a host, and puts them in their places.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Programs, deb, licences};
use crate::cmd::Cmd;
use crate::workspace;

/// The programs that are installed, and the folder of each.
pub const PROGRAMS: [(&str, &str); 4] = [
    ("orchd", "usr/bin"),
    ("orchctl", "usr/bin"),
    ("orchd-standin", "usr/lib/orchd"),
    ("orchd-wireguard", "usr/lib/orchd"),
];

/// Copies all files of the package or tarball to their places below the folder `root`.
pub fn install(programs: &Programs, root: &Path) -> Result<()> {
    let packaging = workspace::root().join("packaging");
    copy_folder(&packaging.join("files"), root)?;
    copy_folder(
        &packaging.join("systemd"),
        &root.join("usr/lib/systemd/system"),
    )?;
    for (name, folder) in PROGRAMS {
        let program = root.join(folder).join(name);
        copy_file(&programs.folder.join(name), &program)?;
        // This removes only debug information. The names of functions stay, because backtraces need
        // them.
        programs.arch.strip(&program)?;
    }
    let documents = root.join("usr/share/doc/orchd");
    for (from, name) in [
        ("packaging/debian/copyright", "copyright"),
        ("LICENSE", "LICENSE"),
        ("CHANGELOG.md", "NEWS"),
    ] {
        copy_file(&workspace::root().join(from), &documents.join(name))?;
    }
    let changelog = fs::read_to_string(packaging.join("debian/changelog"))?;
    let changelog = changelog.replace("@MAINTAINER@", &deb::maintainer());
    fs::write(documents.join("changelog"), changelog)?;
    let libraries = documents.join("libraries");
    fs::write(&libraries, licences::text(programs.arch)?)?;
    let manual = root.join("usr/share/man");
    let pages = Cmd::new(&programs.orchctl).arg("man");
    pages.arg(manual.join("man1")).ok()?;
    compress(&libraries)?;
    compress(&documents.join("NEWS"))?;
    compress(&documents.join("changelog"))?;
    compress(&manual)
}

/// Copies everything in the folder `from` to the folder `to`.
fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    let copy = Cmd::new("cp").args(["--recursive", "--no-dereference"]);
    copy.arg(from.join(".")).arg(to).ok()?;
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> Result<()> {
    let folder = to.parent().context("a file is in a folder")?;
    fs::create_dir_all(folder)?;
    fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(())
}

/// Replaces the file `path`, or each file below the folder `path`, with a `.gz` file, as Debian
/// requires for documents. These files do not contain the time, so they are the same after every
/// build.
fn compress(path: &Path) -> Result<()> {
    let gzip = Cmd::new("gzip").args(["--best", "--no-name", "--recursive"]);
    gzip.arg(path).ok()?;
    Ok(())
}
