//! Makes the disks of emulated machines with Debian 13: one with the system, and one with files for
//! the tests.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::{self, Programs, Size};
use xtask_base::wait::secs;

use super::kernel::Kernel;
use crate::lab::{self, debian};

/// Size of the system's disk, with room for Docker Engine and its containers. The disk is a file on
/// this machine, which takes only the space of the data that was written.
const SIZE: &str = "8G";
/// File name of the disk with orchd's package and the lab's container images. [`luggage`] makes it.
pub const LUGGAGE: &str = "luggage.ext4";

/// Returns the path of the system's disk for emulated machines, and makes the disk first unless it
/// exists. It contains the Debian of the lab's full hosts and the modules of `kernel`. Machines do
/// not change the disk's file.
pub fn debian(kernel: &Kernel) -> Result<PathBuf> {
    debian::prepare()?;
    let tree = debian::folder();
    let name = tree.file_name().context("a tree has a name")?;
    let name = format!("{}-{}.ext4", name.to_string_lossy(), kernel.version);
    let disk = tree.with_file_name(name);
    if disk.exists() {
        return Ok(disk);
    }
    println!("vm: making a disk with Debian and Linux {}", kernel.version);
    let copy = disk.with_extension("tree");
    remove(&copy)?;
    let copied = Cmd::new("cp").arg("-a").arg(&tree).arg(&copy);
    copied.limit(secs(600)).ok()?;
    let modules = copy.join("usr/lib/modules");
    fs::create_dir_all(&modules)?;
    let copied = Cmd::new("cp").arg("-a").arg(kernel.modules()).arg(modules);
    copied.limit(secs(600)).ok()?;
    let partial = disk.with_extension("partial");
    format(&copy, &partial, SIZE)?;
    remove(&copy)?;
    fs::rename(partial, &disk)?;
    Ok(disk)
}

/// Makes the disk [`LUGGAGE`] in `folder`, with orchd's package and the lab's images, for the tests
/// on emulated machines. The package has optimised programs, as for users, because debug builds
/// would take minutes to run on emulated machines.
pub fn luggage(folder: &Path) -> Result<()> {
    lab::prepare_images()?;
    let files = folder.join("luggage");
    remove(&files)?;
    fs::create_dir_all(&files)?;
    let programs = Programs::for_users(Arch::of_this_machine())?;
    package::deb(&programs, Size::Any, &files.join("orchd.deb"))?;
    for image in &lab::IMAGES {
        fs::copy(image.gzip()?, files.join(image.file))?;
    }
    let disk = folder.join(LUGGAGE);
    format(&files, &disk, "1G")?;
    remove(&files)
}

fn format(files: &Path, disk: &Path, size: &str) -> Result<()> {
    if disk.exists() {
        fs::remove_file(disk)?;
    }
    File::create(disk)?;
    let format = Cmd::new("mkfs.ext4").words("-q -F -d").arg(files);
    format.arg(disk).arg(size).limit(secs(600)).ok().map(drop)
}

fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}
