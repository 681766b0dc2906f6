//! Tests of orchd on emulated machines: Debian 13 as users have it, with its own kernel and
//! systemd.
//!
//! `cargo xtask test vm` builds what the tests need and runs them as root, one after the other. The
//! lab's hosts have the same Debian, but use the kernel of this machine. So this folder only has
//! tests that the lab cannot run.

mod apparmor;
mod arm64;
#[expect(dead_code, reason = "emulated machines have no `Stage`")]
#[path = "../e2e/encryption/capture.rs"]
mod capture;
mod encryption;
mod first_cluster;
mod full_node;
mod moving;
#[path = "../e2e/guide/page.rs"]
mod page;
mod small_server;
mod uplinks;
mod usage;

use std::time::Instant;

use anyhow::{Context, Result};
use orch_lab::vm::machine::Machines;

/// `swarm join` prints this if the host has not joined after 20 s. Emulated hosts need longer, but
/// join in the end.
const JOINS_LATER: &str = "will continue in the background";

/// Runs a part of a scenario, and prints its name and duration.
fn step<T>(what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    let done = work();
    let (mark, took) = (if done.is_ok() { '✓' } else { '✗' }, begun.elapsed());
    println!("  {mark} {what} ({} s)", took.as_secs());
    done.with_context(|| what.to_owned())
}

/// Runs a command that has to succeed, and returns its standard output.
fn run(machines: &Machines, place: &str, line: &str) -> Result<String> {
    step(&format!("{place}$ {line}"), || {
        machines.shell(place, line).ok()
    })
}

/// Repeats a command until it succeeds, and returns its standard output. Fails after 15 minutes.
fn until(machines: &Machines, place: &str, line: &str) -> Result<String> {
    step(&format!("{place}$ {line}"), || {
        machines.until("it", place, line)
    })
}

/// Installs orchd on all machines as the guide describes, with a tick of 1 s because they are slow.
/// Then waits until `orchctl doctor` finds no problem on any of them.
fn install(machines: &Machines) -> Result<()> {
    const INSTALL: &str = "apt-get install --yes /luggage/orchd.deb && \
         echo 'ORCHD_OPTS=\"--tick 1s\"' >/etc/default/orchd && systemctl restart orchd";
    step("orchd is installed", || {
        machines.on_all(|place| machines.shell(place, INSTALL).ok().map(drop))
    })?;
    step("orchctl doctor finds no problem", || {
        machines.on_all(|place| machines.until("it", place, "orchctl doctor").map(drop))
    })
}
