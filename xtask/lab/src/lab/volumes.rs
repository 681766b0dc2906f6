//! What the tests and the benchmark of volumes need: a writer, a server for S3, and paths.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::cmd::Cmd;
use xtask_base::wait::secs;
use xtask_base::{rsync, setup, workspace};

use super::host::{Daemon, Host};
use super::images::{Image, busybox};

/// busybox with the program `mmap-writer`, whose source describes it.
pub const MMAP_WRITER: Image = Image {
    name: "mmap-writer:1",
    file: "mmap-writer-v1.tar",
    command: r#"CMD ["sh"]"#,
    fill: mmap_writer,
};

fn mmap_writer(tree: &Path) -> Result<()> {
    busybox(tree)?;
    let source = workspace::root().join("xtask/lab/src/lab/mmap-writer.c");
    let compile = Cmd::new("cc")
        .words("-O2 -static -o")
        .arg(tree.join("bin/mmap-writer"));
    compile.arg(source).ok().map(drop)
}

/// The path of MinIO, which is fetched from conda-forge once.
pub fn minio() -> Result<PathBuf> {
    // Not in `target/lab`, because each scenario has its own.
    let prefix = workspace::target().join("minio");
    if !prefix.join("bin/minio").exists() {
        setup::from_conda_forge("minio-server", &prefix)?;
    }
    Ok(prefix.join("bin/minio"))
}

/// Gives a thin host Debian 12's original rsync.
pub fn use_old_rsync(host: Host) -> Result<()> {
    overlay_programs(host, &Path::new(rsync::ROOT).join("usr"))
}

/// Runs `work` while a thin host has the files of the directory `usr` in its `/usr`.
pub fn with_programs(host: Host, usr: &Path, work: impl FnOnce() -> Result<()>) -> Result<()> {
    overlay_programs(host, usr)?;
    work()?;
    host.cmd("umount")?.words("--lazy /usr").ok().map(drop)
}

/// A mount of a single file would not do: rsync's sandbox leaves out the mounts below `/usr`.
fn overlay_programs(host: Host, usr: &Path) -> Result<()> {
    let layers = format!("lowerdir={}:/usr", usr.display());
    let mount = host.cmd("mount")?.words("-t overlay programs /usr -o");
    mount.arg(layers).ok().map(drop)
}

/// The directory of a volume, as the host sees it.
pub fn directory(host: Host, name: &str) -> Result<String> {
    let volume = host.api(Daemon::Engine).want(&format!("/volumes/{name}"))?;
    let path = volume["Mountpoint"]
        .as_str()
        .context("a volume has a directory")?;
    Ok(path.to_owned())
}

/// Runs a shell script on a host, in the directory of a volume.
pub fn inside(host: Host, name: &str, script: &str) -> Result<String> {
    let shell = host
        .cmd("sh")?
        .arg("-c")
        .arg(format!("set -e; cd \"$0\"; {script}"));
    shell.arg(directory(host, name)?).limit(secs(600)).ok()
}
