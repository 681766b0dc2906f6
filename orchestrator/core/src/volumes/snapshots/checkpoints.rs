//! Groups the snapshots of a project into checkpoints.
//!
//! Those of `compose backup` and of the schedule record their checkpoint. The others are first
//! backups, from `volume backup`, or from a schedule before 0.7.0, and are grouped by their times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use super::tags::VolumeSnapshot;
use crate::base::time::Timestamp;
use crate::objects::backups::DeploymentStamp;
use crate::objects::writer::Writer;

/// The characters of a checkpoint's ID that users see.
const SHORT_ID_LEN: usize = 12;
/// Backups that were due together begin within this time, unless they wait for each other.
const MAX_SPREAD: Duration = Duration::from_mins(10);

/// A project's data at one time, and the deployment that ran then.
#[derive(Debug, Clone)]
pub struct Checkpoint<'a> {
    /// The one that its snapshots record, or else that of its first snapshot.
    pub id: &'a str,
    /// With a name, only a user deletes it.
    pub name: Option<&'a str>,
    /// How many volumes it has when it is complete.
    pub expected: usize,
    /// Not empty, and the oldest first. A node that was restarted may have saved a volume twice.
    pub snapshots: Vec<&'a VolumeSnapshot>,
}

impl<'a> Checkpoint<'a> {
    /// The checkpoints of a project, the oldest first. `volumes` are those that it saves today.
    /// They decide for snapshots that record no project or no checkpoint.
    pub fn all(
        catalogs: impl IntoIterator<Item = &'a Catalog>,
        stack: &str,
        volumes: &BTreeSet<String>,
    ) -> Vec<Self> {
        let mut own = Vec::from_iter(catalogs.into_iter().flat_map(Catalog::snapshots));
        own.retain(|snapshot| match &snapshot.project {
            Some(project) => project.stack == stack,
            None => volumes.contains(&snapshot.volume),
        });
        own.sort_by_key(|snapshot| (snapshot.writer(), snapshot.time, &snapshot.backup));
        // Only its snapshots tell which volumes a removed project had.
        let expected = match volumes.len() {
            0 => BTreeSet::from_iter(own.iter().map(|it| &it.volume)).len(),
            count => count,
        };
        let (mut recorded, mut grouped) = (BTreeMap::new(), Vec::<Self>::new());
        for upload in own.chunk_by(|a, b| a.backup.is_some() && a.backup == b.backup) {
            let first = upload[0];
            if let Some(set) = first.set() {
                let checkpoint = recorded.entry(&set.id).or_insert_with(|| Self {
                    id: set.id.as_str(),
                    name: set.name.as_deref(),
                    expected: set.volumes,
                    snapshots: Vec::new(),
                });
                checkpoint.snapshots.extend(upload);
            } else if let Some(last) = grouped.last_mut().filter(|last| last.can_take(upload)) {
                last.snapshots.extend(upload);
            } else {
                grouped.push(Self {
                    id: &first.id,
                    name: None,
                    expected,
                    snapshots: upload.to_vec(),
                });
            }
        }
        grouped.extend(recorded.into_values());
        grouped.sort_by_key(Self::time);
        grouped
    }

    fn can_take(&self, upload: &[&VolumeSnapshot]) -> bool {
        let (first, next) = (self.first(), upload[0]);
        let is_new =
            |new: &&VolumeSnapshot| self.snapshots.iter().all(|it| it.volume != new.volume);
        (first.writer(), first.purpose) == (next.writer(), next.purpose)
            && first.deployment() == next.deployment()
            && next.time.since(first.time) < MAX_SPREAD
            && upload.iter().all(is_new)
    }

    /// The one with this ID, or else the newest complete one with this name. That of another
    /// cluster counts only if `writer`'s has none, and that of a restored copy never.
    pub fn find<'b>(
        all: &'b [Self],
        writer: Option<&Writer>,
        text: &str,
    ) -> Result<&'b Self, String> {
        if let Some(found) = all.iter().find(|it| [it.short_id(), it.id].contains(&text)) {
            return Ok(found);
        }
        let mut named = Vec::from_iter(all.iter().filter(|it| it.name == Some(text)));
        let kind = if named.is_empty() { "" } else { "complete " };
        let generation = |it: &Self| writer?.generation_of(it.first().writer()?);
        if named.iter().any(|it| generation(it).is_some()) {
            named.retain(|it| generation(it).is_some());
            // Sequence numbers order a writer's backups, whatever the nodes' clocks say.
            named.sort_by_key(|it| (generation(it), it.first().sequence()));
        } else if let Some(writer) = writer {
            named.retain(|it| it.first().cluster.as_ref() != Some(&writer.cluster));
        }
        let newest = named.into_iter().rfind(|it| it.is_complete());
        newest.ok_or_else(|| format!("this cluster has no {kind}backup {text} of it"))
    }

    /// Its ID as users see it.
    pub fn short_id(&self) -> &'a str {
        self.id.get(..SHORT_ID_LEN).unwrap_or(self.id)
    }

    /// Its oldest snapshot, whose writer and deployment all share.
    pub fn first(&self) -> &'a VolumeSnapshot {
        self.snapshots[0]
    }

    /// The time of its last snapshot.
    pub fn time(&self) -> Timestamp {
        self.snapshots[self.snapshots.len() - 1].time
    }

    /// The deployment that ran then.
    pub fn deployment(&self) -> Option<&'a DeploymentStamp> {
        self.first().deployment()
    }

    /// The last complete snapshot of each volume.
    pub fn volumes(&self) -> BTreeMap<&'a String, &'a VolumeSnapshot> {
        let complete = self.snapshots.iter().filter(|own| own.is_complete);
        complete.map(|own| (&own.volume, *own)).collect()
    }

    /// Whether it has all the data that it was meant to save.
    pub fn is_complete(&self) -> bool {
        let volumes = self.volumes();
        volumes.len() >= self.expected && volumes.values().all(|own| !own.is_flawed)
    }
}
