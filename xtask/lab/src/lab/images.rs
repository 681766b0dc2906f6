//! Makes the two container images that all engines in the lab have, from Debian's packages.
//!
//! They are made here, because the lab has no registry from which engines could pull images.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use xtask_base::cmd::Cmd;
use xtask_base::setup;
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::host::{Daemon, Host};

/// A container image that the lab makes. It has the name of a well-known image, and the settings
/// that `docker import` needs.
#[derive(Debug)]
pub struct Image {
    /// Name and tag of the image.
    pub name: &'static str,
    /// Name of the image's tar file.
    pub file: &'static str,
    pub(super) command: &'static str,
    pub(super) fill: fn(&Path) -> Result<()>,
}

/// The two images of the lab: busybox, and Redis. The second one also has Redis's command line
/// client and a `ping` that prints ICMP errors.
pub const IMAGES: [Image; 2] = [
    Image {
        name: "busybox:1.35",
        file: "busybox-1.35-v1.tar",
        command: r#"CMD ["sh"]"#,
        fill: busybox,
    },
    Image {
        name: "redis:7",
        file: "redis-7-v2.tar",
        command: r#"CMD ["redis-server", "--protected-mode", "no"]"#,
        fill: redis,
    },
];

/// Makes the tar files of the images, unless they exist.
pub fn prepare() -> Result<()> {
    IMAGES.iter().try_for_each(Image::prepare)
}

/// Imports both images into the Docker Engine of a host, unless the engine has them.
pub fn import(host: Host) -> Result<()> {
    IMAGES.iter().try_for_each(|image| image.import_into(host))
}

impl Image {
    /// Makes the image's tar file, unless it exists.
    pub fn prepare(&self) -> Result<()> {
        let tar = self.tar();
        if tar.exists() {
            return Ok(());
        }
        let tree = tar.with_extension("tree");
        if tree.exists() {
            fs::remove_dir_all(&tree)?;
        }
        skeleton(&tree)?;
        (self.fill)(&tree).with_context(|| format!("cannot make the image {}", self.name))?;
        let partial = tar.with_extension("partial");
        Cmd::new("tar")
            .words("--sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf")
            .arg(&partial)
            .arg("-C")
            .arg(&tree)
            .arg(".")
            .ok()?;
        fs::rename(&partial, &tar)?;
        fs::remove_dir_all(&tree)?;
        Ok(())
    }

    /// Imports the image into the Docker Engine of a host, unless the engine has it.
    pub fn import_into(&self, host: Host) -> Result<()> {
        let (status, _) = host
            .api(Daemon::Engine)
            .get(&format!("/images/{}/json", self.name))?;
        if status == 200 {
            return Ok(());
        }
        let docker = super::docker(host, Daemon::Engine);
        self.import(docker, &self.gzip()?).limit(secs(120)).ok()?;
        Ok(())
    }

    /// The path of the tar file in gzip's format, but not compressed. containerd's store would
    /// compress a plain one, which more than doubles the CPU time of an import.
    pub fn gzip(&self) -> Result<PathBuf> {
        let path = self.tar().with_extension("tgz");
        let mut tar = File::open(self.tar())
            .with_context(|| format!("the image {} was not prepared", self.name))?;
        tar.lock()?;
        let made = tar.metadata()?.modified()?;
        let converted = path.metadata().and_then(|file| file.modified());
        if converted.is_ok_and(|time| time >= made) {
            return Ok(path);
        }
        let partial = path.with_extension("tgz.partial");
        let mut encoder = GzEncoder::new(File::create(&partial)?, Compression::none());
        io::copy(&mut tar, &mut encoder)?;
        encoder.finish()?;
        fs::rename(partial, &path)?;
        Ok(path)
    }

    /// The path of the image's tar file. [`prepare`] makes the file.
    pub fn tar(&self) -> PathBuf {
        workspace::target().join("lab/images").join(self.file)
    }

    /// Adds arguments to the command `docker`, so that it imports the image from a file.
    pub fn import(&self, docker: Cmd, file: &Path) -> Cmd {
        const PATH: &str = "ENV PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin";
        let docker = docker.args(["import", "--change", self.command, "--change", PATH]);
        docker.arg(file).arg(self.name)
    }
}

fn skeleton(tree: &Path) -> Result<()> {
    for folder in [
        "bin",
        "data",
        "etc",
        "proc",
        "root",
        "sys",
        "tmp",
        "usr/local/bin",
        "www",
    ] {
        fs::create_dir_all(tree.join(folder))?;
    }
    fs::write(tree.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")?;
    fs::write(tree.join("etc/group"), "root:x:0:\n")?;
    fs::write(tree.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    Ok(())
}

pub(super) fn busybox(tree: &Path) -> Result<()> {
    let program = xtask_base::busybox::program();
    fs::copy(&program, tree.join("bin/busybox"))?;
    for applet in Cmd::new(program).arg("--list").ok()?.lines() {
        if applet != "busybox" {
            symlink("busybox", tree.join("bin").join(applet))?;
        }
    }
    Ok(())
}

fn redis(tree: &Path) -> Result<()> {
    busybox(tree)?;
    // In Debian, redis-server and redis-check-rdb are the same program, which behaves according to
    // its name. The `ping` of iputils is copied, because busybox's does not print ICMP errors.
    let programs = [
        ("redis-check-rdb", "redis-server"),
        ("redis-cli", "redis-cli"),
        ("ping", "ping"),
    ];
    add_programs(tree, &programs)
}

/// Copies programs of this machine with their libraries into the image's `tree`. Each pair is a
/// program's name on this machine and its name in the image.
pub(super) fn add_programs(tree: &Path, programs: &[(&str, &str)]) -> Result<()> {
    let mut libraries = BTreeSet::new();
    for (program, name) in programs {
        let file = setup::find(program).with_context(|| format!("{program} is missing"))?;
        fs::copy(&file, tree.join("usr/local/bin").join(name))?;
        libraries.extend(shared_libraries(&file)?);
    }
    for library in libraries {
        let inside = tree.join(library.strip_prefix("/")?);
        fs::create_dir_all(inside.parent().context("a library has a folder")?)?;
        fs::copy(&library, &inside)?;
    }
    Ok(())
}

/// The shared libraries that a program needs, and the dynamic loader itself.
fn shared_libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let listing = Cmd::new("ldd").arg(program).ok()?;
    let files = listing
        .split_whitespace()
        .filter(|word| word.starts_with('/'));
    Ok(files.map(PathBuf::from).collect())
}
