//! Caches for later labs the BPF verifier's answer that it accepts orchd's programs.
//!
//! If the verifier accepts all programs, orchd notes that in a file and does not ask again until
//! the next boot. In the lab, the answer is always the same, because all hosts have the kernel of
//! this machine. So the file of a lab's first host is kept, and the thin hosts of the next lab
//! begin with it. Without this, asking the verifier would take a tenth of the processor time of all
//! scenarios.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use anyhow::{Context, Result};

use super::host::Host;

/// Cached copy of the file in which orchd notes that the kernel's verifier accepts its BPF
/// programs. orchd tests the programs again if the file is for another kernel or other programs.
const KEPT: &str = "/var/cache/orchd-lab/accepted-programs";

fn on_host(host: Host) -> PathBuf {
    host.run().join("orchd/accepted-programs")
}

/// Gives a host the cached file in which orchd notes that the kernel's verifier accepts its BPF
/// programs, so that orchd can skip this slow test when it starts there. Does nothing if the host
/// has such a file already, or if none is cached yet.
pub fn give(host: Host) -> Result<()> {
    let file = on_host(host);
    if file.exists() {
        return Ok(());
    }
    fs::create_dir_all(file.parent().context("it is in a folder")?)?;
    match fs::copy(KEPT, &file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot copy {KEPT}"))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Gives a host an empty file in place of the cached one, so that its orchd asks the verifier.
pub fn withhold(host: Host) -> Result<()> {
    fs::create_dir_all(host.run().join("orchd"))?;
    Ok(fs::write(on_host(host), "")?)
}

/// Caches for later labs the file in which a host's orchd has noted that the kernel's verifier
/// accepts its BPF programs. Does nothing if the host has no such file, or if the same one is
/// cached already. Writes a new file and renames it, because several labs may do this at the same
/// time.
pub fn keep(host: Host) -> Result<()> {
    let Ok(answer) = fs::read(on_host(host)) else {
        return Ok(());
    };
    if fs::read(KEPT).is_ok_and(|kept| kept == answer) {
        return Ok(());
    }
    // The time makes the name of the temporary file unique. A process number would not: each
    // scenario has its own PID namespace, so processes of two labs can have the same number.
    let new = format!("{KEPT}.{}", UNIX_EPOCH.elapsed()?.as_nanos());
    fs::write(&new, answer)?;
    Ok(fs::rename(new, KEPT)?)
}
