//! The volumes of a simulated host. A copy's content is the number of writes that it contains, so
//! it is complete exactly if it has as many as tasks have ever made.

use std::collections::{BTreeMap, BTreeSet};

use orch_core::agent::volume::{Admission, Found, Marker, admission};
use orch_core::ids::{CopyId, NodeId};
use orch_core::objects::Volume;
use orch_core::objects::operation::CopyEvent;
use orch_core::objects::volume::Fate;

/// An engine's volume, with the copies beside it.
#[derive(Debug, Default)]
pub(super) struct Directory {
    pub marker: Option<Marker>,
    pub writes: u64,
    pub beside: BTreeMap<CopyId, u64>,
}

/// The volumes of a host by name.
#[derive(Debug, Default)]
pub(super) struct Disk(pub BTreeMap<String, Directory>);

/// What has really happened to the volumes.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The acknowledged writes by volume.
    pub writes: BTreeMap<String, u64>,
    /// The copies that tasks have written to.
    pub used: BTreeSet<CopyId>,
    /// The volumes of which a user has deleted a copy behind orchd's back.
    pub pruned: BTreeSet<String>,
}

impl Directory {
    fn set_aside(&mut self, next: &CopyId, writes: u64) {
        if let Some(id) = self.marker.as_ref().and_then(Marker::copy) {
            self.beside.insert(id.clone(), self.writes);
        }
        (self.marker, self.writes) = (Some(Marker::Active(next.clone())), writes);
    }

    /// The most writes in any of its copies.
    pub(super) fn newest(&self) -> u64 {
        self.beside.values().copied().fold(self.writes, u64::max)
    }
}

impl Disk {
    /// Acts on the agent's decision about a volume. `Ok(false)` if the engine has yet to create it.
    pub(super) fn provide(&mut self, host: &NodeId, volume: &Volume) -> Result<bool, &'static str> {
        let current = volume
            .current
            .as_ref()
            .filter(|copy| copy.place.node == *host);
        let current = current.ok_or("it is on another node")?;
        let directory = self.0.get_mut(&volume.name);
        let found = directory
            .as_ref()
            .map_or_else(Found::default, |directory| Found {
                exists: true,
                marker: directory.marker.clone(),
                is_beside: directory.beside.contains_key(&current.id),
            });
        match (admission(current, volume.aborts, &found), directory) {
            (Admission::Refuse(reason), _) => return Err(reason),
            (Admission::Create, _) => return Ok(false),
            (Admission::Ready, _) | (_, None) => {}
            (Admission::Mark, Some(of)) => of.marker = Some(Marker::Active(current.id.clone())),
            (Admission::Clear, Some(directory)) => directory.set_aside(&current.id, 0),
            (Admission::Install, Some(directory)) => {
                let writes = directory.beside.remove(&current.id).unwrap_or_default();
                directory.set_aside(&current.id, writes);
            }
        }
        Ok(true)
    }

    /// Does what a node's keeper does for a volume, and returns its reports.
    pub(super) fn keep(&mut self, host: &NodeId, volume: &Volume) -> Vec<(CopyId, CopyEvent)> {
        let mut events = Vec::new();
        if let Some(current) = volume.current.iter().find(|copy| copy.place.node == *host) {
            let own = match self.provide(host, volume) {
                Ok(true) if !volume.is_present() => Some(CopyEvent::Usable),
                Err(why) if volume.operation.is_none() && current.fault.is_none() => {
                    Some(CopyEvent::Faulty(why.to_owned()))
                }
                Ok(_) | Err(_) => None,
            };
            events.extend(own.map(|own| (current.id.clone(), own)));
        }
        for old in volume
            .old_copies
            .iter()
            .filter(|copy| copy.place.node == *host)
        {
            let is_deleted = old.fate == Fate::Deleted;
            events.extend(is_deleted.then(|| (old.id.clone(), CopyEvent::Deleted)));
            let Some(directory) = self.0.get_mut(&volume.name) else {
                continue;
            };
            directory
                .beside
                .retain(|id, _| !is_deleted || *id != old.id);
            if directory.marker.as_ref().and_then(Marker::copy) == Some(&old.id) {
                (directory.marker, directory.writes) = match is_deleted {
                    true => (Some(Marker::Vacant), 0),
                    false => (Some(Marker::Superseded(old.id.clone())), directory.writes),
                };
            }
        }
        events
    }
}
