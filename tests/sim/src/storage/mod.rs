//! Tracked volumes: what tasks have written, where that is stored, and what daemons do with it.
//!
//! Each write has a number, and follows the last write of the copy that it goes to. So the writes
//! of a volume form a tree, and a copy's content is its last write.

mod daemon;
mod disk;
mod repository;

use std::collections::{BTreeMap, BTreeSet};

use orch_core::base::ids::{CopyId, NodeId};
use orch_core::base::time::Timestamp;

pub(super) use daemon::Daemon;
pub(super) use disk::Disk;
use repository::Repository;

use super::host::Host;

/// What has really happened to one volume.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The write before each one. The first write has the number 1.
    parents: Vec<u64>,
    /// The copies that tasks have written to, by node.
    pub used: BTreeMap<NodeId, BTreeSet<CopyId>>,
    /// Whether a user has deleted a copy behind orchd's back.
    pub is_pruned: bool,
    /// Whether a user has chosen other data for it.
    pub is_replaced: bool,
    /// The copies that a user has removed, with their content at that time.
    pub removed: BTreeSet<(CopyId, u64)>,
}

/// What has really happened to all volumes.
#[derive(Debug, Default)]
pub(super) struct History {
    pub volumes: BTreeMap<String, Writes>,
    pub repository: Repository,
}

impl Writes {
    /// The last acknowledged write.
    pub(super) fn latest(&self) -> u64 {
        self.parents.len() as u64
    }

    /// Whether a copy whose last write is `head` contains a write.
    pub(super) fn contains(&self, mut head: u64, write: u64) -> bool {
        while head > write {
            head = self.parents[head as usize - 1];
        }
        head == write
    }
}

impl History {
    /// The record of a volume.
    pub(super) fn of(&mut self, name: &str) -> &mut Writes {
        self.volumes.entry(name.to_owned()).or_default()
    }

    /// Lets a task write to a host's volume. Returns whether it saw the last acknowledged write.
    pub(super) fn write(&mut self, host: &mut Host, name: &str, now: Timestamp) -> bool {
        let (writes, directory) = (self.of(name), host.disk.0.entry(name.into()).or_default());
        let is_current = directory.data.head == writes.latest();
        writes.parents.push(directory.data.head);
        (directory.data.head, directory.data.written_at) = (writes.latest(), Some(now));
        let used = writes.used.entry(host.id.clone()).or_default();
        used.extend(directory.id_in_place().cloned());
        is_current
    }

    /// Whether any copy or snapshot contains a write.
    pub(super) fn has_survived(&self, hosts: &[Host], name: &str, write: u64) -> bool {
        let directories = hosts.iter().filter_map(|host| host.disk.0.get(name));
        let copies = directories.flat_map(|volume| volume.beside.values().chain([&volume.data]));
        let snapshots = self
            .repository
            .saved
            .iter()
            .filter(|saved| saved.volume == name);
        let mut heads = (copies.map(|copy| copy.head)).chain(snapshots.map(|saved| saved.head));
        let writes = self.volumes.get(name);
        write == 0 || writes.is_some_and(|all| heads.any(|head| all.contains(head, write)))
    }
}
