//! Makes the disks of emulated machines with Debian 13: one with the system, and one with files for
//! the tests.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::cmd::Cmd;
use xtask_base::package::{self, Programs, Size};
use xtask_base::suite::Suite;
use xtask_base::wait::secs;

use super::kernel::Kernel;
use crate::lab::{self, debian};

/// Size of the system's disk, with room for Docker Engine and its containers. The disk is a file on
/// this machine, which takes only the space of the data that was written.
const SIZE: &str = "8G";

/// Returns the path of the system's disk for emulated machines, and makes the disk first unless it
/// exists. It contains the Debian of the lab's full hosts, AppArmor and the modules of `kernel`.
/// Machines do not change the disk's file.
pub fn debian(kernel: &Kernel) -> Result<PathBuf> {
    debian::prepare()?;
    let tree = debian::folder();
    let name = tree.file_name().context("a tree has a name")?;
    let name = format!(
        "{}-{}-apparmor.ext4",
        name.to_string_lossy(),
        kernel.version
    );
    let disk = tree.with_file_name(name);
    if disk.exists() {
        return Ok(disk);
    }
    println!("vm: making a disk with Debian and Linux {}", kernel.version);
    let copy = disk.with_extension("tree");
    remove(&copy)?;
    let copied = Cmd::new("cp").arg("-a").arg(&tree).arg(&copy);
    copied.limit(secs(600)).ok()?;
    // With its parser, the engine confines containers. Full hosts must not have it, because they
    // would load profiles into this machine's kernel.
    let lists = copy.join("apt");
    Suite::fetch("trixie", lists.clone())?.unpack(&["apparmor"], &copy)?;
    remove(&lists)?;
    of_system(&copy, kernel, &disk)?;
    Ok(disk)
}

/// Turns a file tree into a system's disk with the modules of `kernel`, and removes the tree.
pub(super) fn of_system(tree: &Path, kernel: &Kernel, disk: &Path) -> Result<()> {
    let modules = tree.join("usr/lib/modules");
    fs::create_dir_all(&modules)?;
    let copied = Cmd::new("cp").arg("-a").arg(kernel.modules()).arg(modules);
    copied.limit(secs(600)).ok()?;
    let partial = disk.with_extension("partial");
    format(tree, &partial, SIZE)?;
    remove(tree)?;
    Ok(fs::rename(partial, disk)?)
}

/// Makes a disk with the package of these programs and the lab's images, and with Traefik's if it
/// was prepared.
pub fn luggage(programs: &Programs, disk: &Path) -> Result<()> {
    lab::prepare_images()?;
    let files = disk.with_extension("files");
    remove(&files)?;
    fs::create_dir_all(&files)?;
    package::deb(programs, Size::Any, &files.join("orchd.deb"))?;
    let proxy = &lab::proxies::TRAEFIK;
    let proxy = proxy.tar().exists().then_some(proxy);
    for image in lab::IMAGES.iter().chain(proxy) {
        fs::copy(image.gzip()?, files.join(image.file))?;
    }
    format(&files, disk, "1G")?;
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

pub(super) fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}
