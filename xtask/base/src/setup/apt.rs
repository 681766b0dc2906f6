//! Installs Debian packages on Debian and Ubuntu, without starting the services in these packages.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::tools::find;
use crate::cmd::Cmd;
use crate::wait::secs;
use crate::{search_path, suite};

/// Path of a program that decides whether a package may start its services during installation.
/// invoke-rc.d and deb-systemd-invoke run it to find out.
const POLICY: &str = "/usr/sbin/policy-rc.d";
const POLICY_ASIDE: &str = "/usr/sbin/policy-rc.d.orchd-setup";
const MARK: &str = "# written by cargo xtask setup, which removes it";

/// Whether apt-get can install packages on this machine.
pub fn is_available() -> bool {
    Path::new("/etc/debian_version").exists() && find("apt-get").is_some()
}

/// Whether this machine's distribution has a rustc with a `core` library for the BPF target. This
/// is so for Debian 12.
pub fn has_debian_bpf_toolchain() -> bool {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let says = |wanted: &str| release.lines().any(|line| line == wanted);
    says("ID=debian") && says("VERSION_ID=\"12\"")
}

/// Installs the packages `installed` without starting their services, and unpacks `unpacked` to
/// [`search_path::UNPACKED`]. Of the latter's dependencies, only the libraries are installed.
pub fn bring(installed: &[&str], unpacked: &[&str]) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!(
            "not root: run as root, or first: apt-get install {}",
            [installed, unpacked].concat().join(" ")
        );
    }
    let _policy = NoServices::begin()?;
    apt_get("update").ok()?;
    apt_get("install")
        .words("-y --no-install-recommends --no-upgrade --no-remove")
        .args(installed)
        .ok()?;
    unpacked.iter().try_for_each(|package| unpack(package))
}

fn unpack(package: &str) -> Result<()> {
    let root = Path::new(search_path::UNPACKED);
    let download = root.with_extension("partial");
    if download.exists() {
        fs::remove_dir_all(&download)?;
    }
    fs::create_dir_all(&download)?;
    let show = Cmd::new("apt-cache").args(["show", "--no-all-versions", package]);
    let description = show.ok()?;
    let libraries = libraries(&description);
    if !libraries.is_empty() {
        let satisfy = apt_get("satisfy").words("-y --no-install-recommends --no-remove");
        satisfy.args(libraries).ok()?;
    }
    let fetch = apt_get("download").args(["-oAPT::Sandbox::User=root", package]);
    fetch.dir(&download).ok()?;
    let tree = download.join("tree");
    suite::unpack_files(&download, &tree)?;
    // Links appear whole, so an interruption leaves no truncated program.
    let link = Cmd::new("cp").words("--archive --link --force --no-target-directory");
    link.arg(tree).arg(root).ok()?;
    Ok(fs::remove_dir_all(download)?)
}

/// The libraries on which a package depends, with their versions.
fn libraries(description: &str) -> Vec<&str> {
    let lists = description
        .lines()
        .filter_map(|line| line.strip_prefix("Depends: "));
    let dependencies = lists.flat_map(|list| list.split(", "));
    dependencies
        .filter(|name| name.starts_with("lib"))
        .collect()
}

fn apt_get(verb: &str) -> Cmd {
    Cmd::new("apt-get")
        .args(["-q", "-o", "DPkg::Lock::Timeout=300", verb])
        .env("DEBIAN_FRONTEND", "noninteractive")
        // Ubuntu's needrestart would restart the services that use an updated library.
        .env("NEEDRESTART_SUSPEND", "1")
        .limit(secs(1800))
}

/// While this value exists, packages start no services during their installation. Dropping it
/// restores the machine's own `policy-rc.d`, if there was one.
struct NoServices;

impl NoServices {
    fn begin() -> Result<Self> {
        restore().context("cannot restore the policy of an earlier setup that was killed")?;
        if Path::new(POLICY).exists() {
            fs::rename(POLICY, POLICY_ASIDE)?;
        }
        let guard = Self;
        fs::write(POLICY, format!("#!/bin/sh\n{MARK}\nexit 101\n"))?;
        fs::set_permissions(POLICY, fs::Permissions::from_mode(0o755))?;
        Ok(guard)
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if let Err(error) = restore() {
            println!("setup: cannot restore {POLICY}: {error}");
        }
    }
}

fn restore() -> std::io::Result<()> {
    if fs::read_to_string(POLICY).is_ok_and(|text| text.contains(MARK)) {
        fs::remove_file(POLICY)?;
    }
    if Path::new(POLICY_ASIDE).exists() {
        fs::rename(POLICY_ASIDE, POLICY)?;
    }
    Ok(())
}
