//! Starts the first process of a host. When this process ends, all other processes of the host end
//! too.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Result, bail};
use xtask_base::search_path;
use xtask_base::wait::{self, secs};

use super::host::Host;
use super::layout::netns_path;

/// Runs a shell script as the first process of a host. The process gets its own mounts, processes
/// and host name, and enters the host's network namespace. Waits until the file `ready` exists, and
/// then writes the process's number to the host's pid file.
pub fn start(host: Host, script: &str, variables: &[(&str, String)], ready: &Path) -> Result<()> {
    let logs = host.state().join("log");
    fs::create_dir_all(&logs)?;
    fs::create_dir_all(host.run())?;
    let file = host.state().join("host.sh");
    fs::write(&file, script)?;
    let log = fs::File::create(logs.join("host.log"))?;
    let mut first = Command::new("setsid")
        .arg("nsenter")
        .arg(format!("--net={}", netns_path(&host.name())))
        .arg("unshare")
        .args(["--mount", "--propagation", "private", "--mount-proc"])
        .args(["--uts", "--pid", "--fork", "--kill-child"])
        .arg("sh")
        .arg(&file)
        .env("PATH", search_path::value())
        .env("UNPACKED", search_path::UNPACKED)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    // `unshare` stays as the parent of the host's first process. So this file, which lists the
    // children of `unshare`, contains the number of the first process.
    let children = format!("/proc/{0}/task/{0}/children", first.id());
    thread::spawn(move || first.wait());
    wait::until(&format!("{} to boot", host.name()), secs(30), || {
        if !ready.exists() {
            bail!("{}", fs::read_to_string(logs.join("host.log"))?.trim());
        }
        let child = fs::read_to_string(&children)?;
        fs::write(host.pid_file(), child.trim())?;
        Ok(())
    })
}
