//! Installs Debian packages on Debian and Ubuntu, without starting the services in these packages.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::tools::find;
use crate::cmd::Cmd;
use crate::wait::secs;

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

/// Installs Debian packages without starting their services.
pub fn install(packages: &[&str]) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!(
            "not root: run as root, or first: apt-get install {}",
            packages.join(" ")
        );
    }
    let _policy = NoServices::begin()?;
    println!("setup: apt-get install {}", packages.join(" "));
    apt_get("update").ok()?;
    apt_get("install")
        .args(["-y", "--no-install-recommends"])
        .args(packages)
        .ok()?;
    Ok(())
}

fn apt_get(verb: &str) -> Cmd {
    Cmd::new("apt-get")
        .args(["-q", "-o", "DPkg::Lock::Timeout=300", verb])
        .env("DEBIAN_FRONTEND", "noninteractive")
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
