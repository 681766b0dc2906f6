//! What a fault did to a service. It is read from the engines and from the containers' logs, so it
//! does not depend on what an orchestrator believes.

use std::fmt;

use anyhow::{Context, Result, ensure};

use crate::service::{Container, Service};

#[derive(Debug, Default)]
pub struct Outcome {
    /// The version of each container that runs in the end, sorted.
    running: Vec<u8>,
    /// Containers that were started since the fault.
    started: usize,
    /// Whether one of those found its data directory empty.
    lost_data: bool,
    /// Whether two containers wrote to one data directory at the same time.
    overlapped: bool,
}

impl Outcome {
    /// Reads the outcome of a service that had the containers `before` when the fault began.
    pub fn observe(service: &Service, before: &[Container]) -> Result<Self> {
        let mut outcome = Self::default();
        for container in service.containers()? {
            let log = log_of(&container)?;
            outcome.overlapped |= log.contains("overlap");
            if before.iter().all(|old| old.id != container.id) {
                outcome.started += 1;
                outcome.lost_data |= log.contains("empty");
            }
            if container.is_running {
                let version = log.lines().find_map(|line| line.strip_prefix("version "));
                let version = version.context("a container has not logged its version")?;
                outcome.running.push(version.parse()?);
            }
        }
        outcome.running.sort_unstable();
        Ok(outcome)
    }

    /// Whether this outcome is worse than `other` in any respect. More restarts count only if they
    /// gained nothing.
    pub fn is_worse_than(&self, other: &Self, version: u8) -> bool {
        let (own, others) = (self.merits(version), other.merits(version));
        own.iter().zip(&others).any(|(own, other)| own < other)
            || (own == others && self.started > other.started)
    }

    /// Figures of which more is better.
    fn merits(&self, version: u8) -> [usize; 4] {
        [
            self.running.len(),
            self.running.iter().filter(|v| **v == version).count(),
            usize::from(!self.lost_data),
            usize::from(!self.overlapped),
        ]
    }
}

/// An orchestrator may be removing a stopped container, such as that of a node that has returned.
/// A moment later, it would not have been listed.
fn log_of(container: &Container) -> Result<String> {
    let output = container.docker("logs").output()?;
    let is_removed = ["marked for removal", "No such container"]
        .iter()
        .any(|words| !container.is_running && output.stderr.contains(words));
    ensure!(output.success() || is_removed, output.shown());
    Ok(output.stdout)
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} started, ", self.started)?;
        if self.running.is_empty() {
            f.write_str("down")?;
        } else {
            f.write_str("runs")?;
            self.running.iter().try_for_each(|v| write!(f, " v{v}"))?;
        }
        if self.lost_data {
            f.write_str(", data lost")?;
        }
        if self.overlapped {
            f.write_str(", two writers")?;
        }
        Ok(())
    }
}
