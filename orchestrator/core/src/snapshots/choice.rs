//! Chooses the snapshot of a restore.

use super::tags::VolumeSnapshot;
use crate::ids::ClusterId;
use crate::objects::lineage::{Origin, Timeline};

/// What the cluster knows of the volume whose snapshot is chosen.
#[derive(Debug, Clone, Copy)]
pub struct Viewpoint<'a> {
    /// The volume's name.
    pub volume: &'a str,
    /// `None` if a leader of 0.4.0 has begun the restore.
    pub cluster: Option<&'a ClusterId>,
    /// That of its current copy, if there is one.
    pub timeline: Option<&'a Timeline>,
}

/// The snapshot that a restore takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen<'a> {
    /// The snapshot.
    pub snapshot: &'a VolumeSnapshot,
    /// Names another one that the user may have meant.
    pub note: Option<String>,
}

impl Viewpoint<'_> {
    /// The snapshot whose ID begins with `id`, or else the default one. `all` is oldest first.
    pub fn choose<'a>(
        &self,
        all: &'a [VolumeSnapshot],
        id: Option<&str>,
    ) -> Result<Chosen<'a>, String> {
        let name = self.volume;
        let own = Vec::from_iter(all.iter().filter(|snapshot| snapshot.volume == name));
        let default = self.default(&own).map(|snapshot| Chosen {
            snapshot,
            note: self.note(snapshot, &own),
        });
        let Some(id) = id.map(str::to_ascii_lowercase) else {
            return default.ok_or_else(|| match own.last() {
                None => format!("the repository has no snapshot of volume {name}"),
                Some(last) => format!(
                    "the repository has no complete snapshot of volume {name}: to restore {}, \
                     which may lack files, use --snapshot {:.8}",
                    last.describe(),
                    last.id
                ),
            });
        };
        let matching = own.into_iter();
        match Vec::from_iter(matching.filter(|snapshot| snapshot.id.starts_with(&id)))[..] {
            [] => Err(format!(
                "the repository has no snapshot {id} of volume {name}: see \"orchctl volume \
                 snapshots {name}\""
            )),
            [snapshot] => {
                let note = (!snapshot.is_complete)
                    .then(|| "its backup did not finish, so it may lack files".to_owned());
                let default = default.filter(|default| default.snapshot == snapshot);
                Ok(default.unwrap_or(Chosen { snapshot, note }))
            }
            _ => Err(format!(
                "several snapshots of volume {name} begin with {id}: give more digits"
            )),
        }
    }

    fn default<'a>(&self, own: &[&'a VolumeSnapshot]) -> Option<&'a VolumeSnapshot> {
        let complete = own.iter().rev().copied();
        let complete = complete.filter(|snapshot| snapshot.is_complete);
        let newest = |holds: fn(&Self, &VolumeSnapshot) -> bool| {
            complete.clone().find(|snapshot| holds(self, snapshot))
        };
        newest(|view, snapshot| view.is_of_timeline(snapshot) || view.is_ahead(snapshot))
            .or_else(|| newest(Self::is_origin))
            .or_else(|| newest(Self::is_of_cluster))
            .or_else(|| complete.clone().next())
    }

    fn is_of_cluster(&self, snapshot: &VolumeSnapshot) -> bool {
        self.cluster.is_some() && snapshot.cluster.as_ref() == self.cluster
    }

    /// A node of 0.4.0 records no timeline, so the time decides for its snapshots.
    fn is_of_timeline(&self, snapshot: &VolumeSnapshot) -> bool {
        self.timeline.is_some_and(|own| match &snapshot.timeline {
            Some(timeline) => timeline.id == own.id,
            None => self.is_of_cluster(snapshot) && snapshot.time >= own.began_at,
        })
    }

    /// Whether it is of a timeline that this cluster began after its record was saved.
    fn is_ahead(&self, snapshot: &VolumeSnapshot) -> bool {
        let both = self.timeline.zip(snapshot.timeline.as_ref());
        self.is_of_cluster(snapshot) && both.is_some_and(|(own, its)| its.began_at > own.began_at)
    }

    /// Whether the volume was restored from it.
    fn is_origin(&self, snapshot: &VolumeSnapshot) -> bool {
        match self.timeline.map(|timeline| &timeline.origin) {
            Some(Origin::Restored { snapshot: Some(id) }) => snapshot.id.starts_with(id),
            Some(Origin::Restored { snapshot: None } | Origin::Empty | Origin::Existing) | None => {
                false
            }
        }
    }

    fn started_empty(&self, snapshot: &VolumeSnapshot) -> bool {
        match &snapshot.timeline {
            Some(timeline) => timeline.started_empty,
            None => {
                let is_empty = self.timeline.is_some_and(|own| own.origin == Origin::Empty);
                is_empty && self.is_of_timeline(snapshot)
            }
        }
    }

    fn share_timeline(&self, first: &VolumeSnapshot, second: &VolumeSnapshot) -> bool {
        match (self.is_of_timeline(first), self.is_of_timeline(second)) {
            (false, false) => first.has_timeline_of(second),
            (first, second) => first && second,
        }
    }

    fn note(&self, chosen: &VolumeSnapshot, own: &[&VolumeSnapshot]) -> Option<String> {
        let (newer, older): (Vec<&VolumeSnapshot>, Vec<_>) =
            own.iter().rev().partition(|other| other.time > chosen.time);
        let replaced = older.iter().find(|other| {
            self.started_empty(chosen) && other.is_complete && !self.share_timeline(chosen, other)
        });
        let foreign = (newer.iter()).find(|other| {
            other.is_complete && other.cluster != chosen.cluster && !self.is_of_cluster(other)
        });
        let unfinished = newer.iter().find(|other| !other.is_complete);
        let alternatives = [
            ("this copy started empty, and an earlier one has", replaced),
            ("another cluster has the newer", foreign),
            ("an unfinished backup has left the newer", unfinished),
        ];
        let notes = alternatives.into_iter().filter_map(|(reason, other)| {
            let (described, id) = (other?.describe(), &other?.id);
            Some(format!(
                "{reason} {described}: to restore that, use --snapshot {id:.8}"
            ))
        });
        Some(Vec::from_iter(notes).join("; ")).filter(|note| !note.is_empty())
    }
}
