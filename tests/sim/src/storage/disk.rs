//! The volumes of a simulated host, with the markers and notes that a real node has.

use std::collections::BTreeMap;

use orch_core::base::ids::{CopyId, NodeId};
use orch_core::base::time::Timestamp;
use orch_core::objects::Volume;
use orch_core::objects::disk::{DiskCopy, DiskState, DiskVolume, DiskVolumes, StagingSource};
use orch_core::objects::lineage::Lineage;
use orch_core::tasks::agent::volume::{Admission, Found, Marker, admission, is_superseded};

/// The data of a copy, and its note.
#[derive(Debug, Clone, Default)]
pub(crate) struct Copy {
    /// Its last write, or 0. It contains all writes that came before that one on its history.
    pub head: u64,
    pub written_at: Option<Timestamp>,
    pub lineage: Option<Lineage>,
    /// Its source, and whether it is complete.
    pub staging: Option<(StagingSource, bool)>,
    pub release: Option<(CopyId, Timestamp)>,
}

/// An engine's volume, with the copies beside it.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    pub marker: Option<Marker>,
    pub data: Copy,
    pub beside: BTreeMap<CopyId, Copy>,
}

/// The volumes of a host by name.
#[derive(Debug, Default)]
pub(crate) struct Disk(pub BTreeMap<String, Directory>);

impl Directory {
    pub(crate) fn id_in_place(&self) -> Option<&CopyId> {
        self.marker.as_ref().and_then(Marker::copy)
    }

    fn replace_data(&mut self, id: &CopyId, data: Copy) {
        let former = std::mem::replace(&mut self.data, data);
        if let Some(former_id) = self.id_in_place().cloned() {
            self.beside.insert(former_id, former);
        }
        self.marker = Some(Marker::Active(id.clone()));
    }

    /// Removes a copy, wherever it is.
    pub(super) fn remove(&mut self, id: &CopyId) -> Option<Copy> {
        if self.id_in_place() != Some(id) {
            return self.beside.remove(id);
        }
        self.marker = Some(Marker::Vacant);
        Some(std::mem::take(&mut self.data))
    }

    /// All copies with their IDs.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (&CopyId, &Copy)> {
        let in_place = self.id_in_place().map(|id| (id, &self.data));
        in_place.into_iter().chain(&self.beside)
    }

    /// What a real node would read from its directory.
    pub(crate) fn inventory(&self) -> DiskVolume {
        let copies = self.copies().map(|(id, copy)| {
            let is_in_place = self.id_in_place() == Some(id);
            let state = match (&self.marker, copy.staging.clone()) {
                (Some(Marker::Active(_)), _) if is_in_place => DiskState::Active,
                (Some(Marker::Released { aborts, .. }), _) if is_in_place => DiskState::Released {
                    operation: copy.release.clone().map(|(operation, _)| operation),
                    aborts: *aborts,
                },
                (_, Some((source, is_complete))) => DiskState::Staged {
                    source,
                    is_complete,
                },
                (_, None) => DiskState::Retired,
            };
            let released_at = copy.release.as_ref().map(|(_, at)| *at);
            let is_active = state == DiskState::Active;
            DiskCopy {
                id: id.clone(),
                is_in_place,
                is_empty: copy.head == 0,
                lineage: copy.lineage.clone(),
                as_of: released_at.or(copy.written_at).filter(|_| !is_active),
                state,
            }
        });
        DiskVolume {
            copies: copies.collect(),
            has_unmarked_data: self.id_in_place().is_none() && self.data.head != 0,
        }
    }

    pub(super) fn retire_if_superseded(&mut self, record: &Volume) {
        let disk = self.inventory();
        if let Some(copy) = disk.in_place().filter(|copy| is_superseded(record, copy)) {
            self.marker = Some(Marker::Superseded(copy.id.clone()));
        }
    }
}

impl Disk {
    /// The volumes that have a marker.
    pub(crate) fn inventory(&self) -> DiskVolumes {
        let marked = self.0.iter().filter(|(_, volume)| volume.marker.is_some());
        let inventories = marked.map(|(name, volume)| (name.clone(), volume.inventory()));
        inventories.collect()
    }

    /// Acts on the agent's decision about a volume. `Ok(false)` if no task can use it yet.
    pub(crate) fn provide(&mut self, host: &NodeId, volume: &Volume) -> Result<bool, &'static str> {
        let current = volume.current.as_ref();
        let current = current.filter(|copy| copy.place.node == *host);
        let current = current.ok_or("it is on another node")?;
        let directory = self.0.get_mut(&volume.name);
        let found = directory.as_ref().map(|directory| Found {
            exists: true,
            marker: directory.marker.clone(),
            is_beside: directory.beside.contains_key(&current.id),
        });
        let step = admission(volume, current, &found.unwrap_or_default());
        let directory = match (step, directory) {
            (Admission::Refuse(reason), _) => return Err(reason),
            (Admission::Create | Admission::Wait, _) => return Ok(false),
            (_, None) => return Ok(true),
            (_, Some(directory)) => directory,
        };
        if step == Admission::Clear || step == Admission::Install {
            let data = directory.beside.remove(&current.id).unwrap_or_default();
            directory.replace_data(&current.id, data);
        }
        directory.marker = Some(Marker::Active(current.id.clone()));
        let data = &mut directory.data;
        let lineages = current.lineage.iter().chain(&data.lineage);
        data.lineage = lineages.max_by_key(|known| known.generation).cloned();
        (data.staging, data.release) = (None, None);
        Ok(true)
    }
}
