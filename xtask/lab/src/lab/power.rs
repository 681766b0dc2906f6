//! Turns the lab's full hosts, which boot Debian with systemd, off and on. While a host is off, it
//! has no network interfaces, BPF programs, maps or processes. Its disk stays.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use xtask_base::wait::{self, secs};

use super::host::Host;
use super::layout::{Description, Kind, netns};
use super::{full, on_all, sweep};

/// Time limit in seconds for a host to shut down. systemd waits up to 90 s for a service that does
/// not end.
const SHUTDOWN_SECONDS: u64 = 150;

/// Reboots a host with `systemctl reboot`, and waits until its Docker Engine answers again.
pub fn reboot(host: Host) -> Result<()> {
    wants_full(host)?;
    // This command is killed when the host shuts down, so its exit status means nothing.
    host.cmd("systemctl")?.arg("reboot").output()?;
    gone(host, SHUTDOWN_SECONDS)?;
    turn_on(host)
}

/// Cuts the power of these hosts at the same time, which kills all their processes.
pub fn cut(hosts: &[Host]) -> Result<()> {
    for &host in hosts {
        wants_full(host)?;
    }
    for &host in hosts {
        let first = i32::try_from(host.first_process()?)?;
        kill(Pid::from_raw(first), Signal::SIGKILL)
            .with_context(|| format!("cannot end {}", host.name()))?;
    }
    for &host in hosts {
        gone(host, 30)?;
    }
    Ok(())
}

/// Turns hosts on again, and waits until their Docker Engines answer.
pub fn restore(hosts: &[Host]) -> Result<()> {
    on_all(hosts, turn_on)
}

fn wants_full(host: Host) -> Result<()> {
    ensure!(
        host.kind() == Kind::Full,
        "only full hosts can be turned off: `cargo xtask lab up --kind full`"
    );
    Ok(())
}

/// Waits until no process of a host is left. Then removes the host's network and sockets.
fn gone(host: Host, seconds: u64) -> Result<()> {
    let name = host.name();
    wait::until(&format!("{name} to be off"), secs(seconds), || {
        let left = sweep::processes_in(&[netns(&name)])?;
        resume_nsenter(&left);
        if left.is_empty() {
            Ok(())
        } else {
            bail!("{} processes still run", left.len())
        }
    })?;
    description()?.environment.unplug(host)?;
    fs::remove_dir_all(host.run()).with_context(|| format!("cannot clear {name}'s /run"))
}

/// Resumes every `nsenter` among these processes, so that it can reap its command.
///
/// A shutdown stops the host's processes for a moment, and `nsenter` stops itself when its command
/// stops. It is outside the host's PID namespace, so systemd does not resume it. That namespace
/// cannot end until the command is reaped.
fn resume_nsenter(processes: &[i32]) {
    for &pid in processes {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        if name.trim_end() == "nsenter" {
            // The process may have ended since it was listed.
            kill(Pid::from_raw(pid), Signal::SIGCONT).unwrap_or_default();
        }
    }
}

fn turn_on(host: Host) -> Result<()> {
    let lab = description()?;
    lab.environment.wire(host, lab.mtu)?;
    full::boot(host)
}

fn description() -> Result<Description> {
    Description::load()?.context("the lab has lost its description")
}
