//! The kernel's counters of a container's network namespace.

use std::fs;

use anyhow::{Context, Result};
use orch_lab::lab::place::Place;

/// The counters at one moment.
pub struct Counters(String);

impl Counters {
    pub fn read(place: &Place) -> Result<Self> {
        let folder = place.network()?.with_file_name("../net");
        let read = |file| fs::read_to_string(folder.join(file));
        Ok(Self(read("snmp")? + &read("netstat")?))
    }

    /// One counter of a group, such as `InEchos` of `Icmp`.
    pub fn get(&self, group: &str, name: &str) -> Result<i64> {
        let start = format!("{group}: ");
        let mut lines = self.0.lines().filter(|line| line.starts_with(&start));
        let found = lines.next().zip(lines.next()).and_then(|(titles, values)| {
            let mut counters = titles.split(' ').zip(values.split(' '));
            counters.find(|(title, _)| *title == name)?.1.parse().ok()
        });
        found.with_context(|| format!("the kernel has no counter {name} of {group}"))
    }
}
