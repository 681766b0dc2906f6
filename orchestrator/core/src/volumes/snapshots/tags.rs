//! The tags of snapshots.
//!
//! restic also stores a snapshot that lacks files, and deleting or retagging one needs the
//! exclusive lock. So a backup ends with a *receipt*: a tiny snapshot, written when those of all
//! its volumes have succeeded. A snapshot whose backup has no receipt is not complete.
//!
//! Repositories cannot be rewritten, so the snapshots of all releases are parsed here:
//!
//! | Made by | Its tags | It is read as |
//! |---|---|---|
//! | 0.4.0 | name only the volume | complete, and of an unknown timeline |
//! | up to 0.5.0 | have no sequence number | number 0, which is before all others of its writer |
//! | 0.6.0, with a name | have a false `timeline` | of the timeline in `real-timeline` |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::ids::{ClusterId, CopyId, PlanId};
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::backups::{
    BackupSet, DeploymentStamp, FoundSnapshot, ProjectStamp, Purpose, Stamp,
};
use crate::objects::lineage::{Origin, Timeline};
use crate::objects::replaced::Archive;

use crate::objects::writer::Position;

/// The tag of receipts.
pub const RECEIPT: &str = "receipt";
/// The tag of a snapshot that has all files, but lacks data in memory or its checkpoint's instant.
pub const FLAWED: &str = "flawed";
const HOST_PREFIX: &str = "orchd-";
const VOLUME: &str = "volume";
/// It takes the place of [`VOLUME`] for data that a restore has replaced, so that plain restic does
/// not take that for the volume's latest snapshot.
const REPLACED: &str = "replaced";
/// Until when retention spares such a snapshot, in nanoseconds since the epoch.
const SPARED_UNTIL: &str = "spared-until";
const BACKUP: &str = "backup";
const TIMELINE: &str = "timeline";
/// In nanoseconds since the epoch.
const TIMELINE_BEGAN: &str = "timeline-began";
/// It overrides [`TIMELINE`], and is only read.
const REAL_TIMELINE: &str = "real-timeline";
const PROJECT: &str = "project";
const DEPLOYMENT: &str = "deployment";
const DEPLOYMENT_BEGAN: &str = "deployment-began";
const COMMIT: &str = "commit";
const SET: &str = "set";
const SET_VOLUMES: &str = "set-volumes";
const NAME: &str = "name";
const STARTED_EMPTY: &str = "started-empty";
/// The snapshot that the timeline was restored from.
const PARENT: &str = "parent";
/// A receipt has `size.VOLUME=BYTES` for each volume.
const SIZE: &str = "size";
const PURPOSE: &str = "purpose";
const SEQUENCE: &str = "sequence";
/// These two are left out for a cluster's first writer, whose ID is the cluster's.
const CLUSTER: &str = "cluster";
const PREDECESSOR: &str = "predecessor";
/// The predecessors that a snapshot names. To an earlier one, its writer looks like a sibling.
const MAX_PREDECESSORS: usize = 8;

/// Any snapshot, as restic lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The whole ID.
    pub id: String,
    /// By the clock of the node that has made it.
    pub time: Timestamp,
    /// The host name that it records.
    pub host: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// The bytes of its files, which restic records since 0.17.
    pub size: Option<u64>,
}

impl Listed {
    /// The value of the tag `KEY=VALUE`.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.values(key).next()
    }

    fn values<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> {
        let tags = self.tags.iter();
        tags.filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='))
    }

    /// The volumes that a receipt confirms.
    fn confirmed_volumes(&self) -> impl Iterator<Item = &str> {
        self.tags.iter().filter_map(|tag| {
            let (volume, _) = tag.strip_prefix(SIZE)?.strip_prefix('.')?.split_once('=')?;
            Some(volume)
        })
    }

    fn position(&self) -> Option<Position> {
        let sequence = self.value(SEQUENCE).and_then(|text| text.parse().ok());
        Some(Position {
            writer: ClusterId::parse(self.host.strip_prefix(HOST_PREFIX)?).ok()?,
            sequence: sequence.unwrap_or(0),
        })
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    /// The backup whose receipt this is.
    pub(super) fn confirms(&self) -> Option<&str> {
        self.value(BACKUP).filter(|_| self.has_tag(RECEIPT))
    }

    fn timeline(&self) -> Option<SnapshotTimeline> {
        Some(SnapshotTimeline {
            id: CopyId::parse(self.value(REAL_TIMELINE).or(self.value(TIMELINE))?).ok()?,
            began_at: Timestamp::from_nanos(self.value(TIMELINE_BEGAN)?.parse().ok()?),
            started_empty: self.has_tag(STARTED_EMPTY),
            parent: self.value(PARENT).map(str::to_owned),
        })
    }

    fn project(&self) -> Option<ProjectStamp> {
        let deployment = || {
            Some(DeploymentStamp {
                began_at: Timestamp::from_nanos(self.value(DEPLOYMENT_BEGAN)?.parse().ok()?),
                number: self.value(DEPLOYMENT)?.parse().ok()?,
                commit: self.value(COMMIT).map(str::to_owned),
            })
        };
        let set = || {
            Some(BackupSet {
                id: PlanId::parse(self.value(SET)?).ok()?,
                name: self.value(NAME).map(str::to_owned),
                volumes: self.value(SET_VOLUMES)?.parse().ok()?,
            })
        };
        Some(ProjectStamp {
            stack: self.value(PROJECT)?.to_owned(),
            deployment: deployment(),
            set: set(),
        })
    }
}

fn project_tags(project: &ProjectStamp) -> Vec<String> {
    let mut tags = vec![format!("{PROJECT}={}", project.stack)];
    if let Some(deployment) = &project.deployment {
        tags.push(format!("{DEPLOYMENT}={}", deployment.number));
        tags.push(format!(
            "{DEPLOYMENT_BEGAN}={}",
            deployment.began_at.as_nanos()
        ));
        tags.extend(
            deployment
                .commit
                .iter()
                .map(|hash| format!("{COMMIT}={hash}")),
        );
    }
    if let Some(set) = &project.set {
        tags.push(format!("{SET}={}", set.id));
        tags.push(format!("{SET_VOLUMES}={}", set.volumes));
        tags.extend(set.name.iter().map(|name| format!("{NAME}={name}")));
    }
    tags
}

/// The host name in a writer's snapshots, which thus depend on no node.
pub fn host(writer: &ClusterId) -> String {
    format!("{HOST_PREFIX}{writer}")
}

/// The tag of a volume's snapshots.
pub fn volume_tag(name: &str) -> String {
    format!("{VOLUME}={name}")
}

/// One attempt to save the volumes of a backup.
#[derive(Debug, Clone)]
pub struct Upload {
    /// Random, and not the operation's: that begins again when orchd restarts.
    pub id: CopyId,
    /// From the leader.
    pub stamp: Option<Stamp>,
}

impl Upload {
    /// The tags of a volume's snapshot.
    pub fn tags(&self, volume: &str, timeline: Option<&Timeline>) -> Vec<String> {
        let mut tags = vec![volume_tag(volume), format!("{BACKUP}={}", self.id)];
        let project = self.stamp.as_ref().and_then(|of| of.project.as_deref());
        tags.extend(project.into_iter().flat_map(project_tags));
        if let Some(timeline) = timeline {
            tags.push(format!("{TIMELINE}={}", timeline.id));
            tags.push(format!("{TIMELINE_BEGAN}={}", timeline.began_at.as_nanos()));
            tags.extend((timeline.origin == Origin::Empty).then(|| STARTED_EMPTY.to_owned()));
            tags.extend(timeline.parent().map(|id| format!("{PARENT}={id}")));
        }
        if let Some(stamp) = &self.stamp {
            tags.push(format!("{PURPOSE}={}", stamp.purpose.as_str()));
            tags.push(format!("{SEQUENCE}={}", stamp.sequence));
            if !stamp.writer.forks.is_empty() {
                tags.push(format!("{CLUSTER}={}", stamp.writer.cluster));
            }
            let predecessors = stamp.writer.line().rev().skip(1).take(MAX_PREDECESSORS);
            tags.extend(predecessors.map(|id| format!("{PREDECESSOR}={id}")));
        }
        tags
    }

    /// The same for a copy that a restore has replaced.
    pub fn tags_of_replaced(&self, archive: &Archive, timeline: Option<&Timeline>) -> Vec<String> {
        let mut tags = self.tags(&archive.volume, timeline);
        tags.retain(|tag| *tag != volume_tag(&archive.volume));
        tags.push(format!("{REPLACED}={}", archive.volume));
        tags.push(format!(
            "{SPARED_UNTIL}={}",
            archive.spared_until.as_nanos()
        ));
        tags
    }

    /// The tags of the receipt, from the bytes of each volume.
    pub fn receipt_tags(&self, sizes: &BTreeMap<String, u64>) -> Vec<String> {
        let mut tags = vec![RECEIPT.to_owned(), format!("{BACKUP}={}", self.id)];
        tags.extend((sizes.iter()).map(|(volume, bytes)| format!("{SIZE}.{volume}={bytes}")));
        tags
    }
}

/// What a snapshot records of its [`Timeline`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotTimeline {
    /// Its ID.
    pub id: CopyId,
    /// By the leader's clock.
    pub began_at: Timestamp,
    /// Whether the volume was empty then.
    pub started_empty: bool,
    /// The beginning of the ID of the snapshot that it was restored from, if that is known.
    pub parent: Option<String>,
}

/// A snapshot of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeSnapshot {
    /// The whole ID.
    pub id: String,
    /// The volume's name.
    pub volume: String,
    /// The instant of its data, which all volumes of a backup share.
    pub time: Timestamp,
    /// `None` if orchd has not made it.
    pub cluster: Option<ClusterId>,
    /// `None` if it records none.
    pub timeline: Option<SnapshotTimeline>,
    /// The ID of its [`Upload`]. Without one, it needs no receipt.
    pub backup: Option<String>,
    /// The bytes of its files.
    pub size: Option<u64>,
    /// Whether its backup has saved all files of all its volumes.
    pub is_complete: bool,
    /// See [`FLAWED`].
    pub is_flawed: bool,
    /// Who has made it, and when. `None` if that was not orchd.
    pub position: Option<Position>,
    /// The writers from which its own descends.
    pub predecessors: Vec<ClusterId>,
    /// `None` if it records none.
    pub purpose: Option<Purpose>,
    /// The other volumes that its backup has saved, even if their snapshots are gone.
    pub companions: BTreeSet<String>,
    /// `None` if it records no project.
    pub project: Option<ProjectStamp>,
    /// Set if it has data that a restore has replaced.
    pub spared_until: Option<Timestamp>,
}

impl VolumeSnapshot {
    /// The snapshots of volumes in a list that also has the receipts, by their times.
    pub fn all(listed: &[Listed]) -> Vec<Self> {
        let receipts = listed.iter();
        let receipts = receipts.filter_map(|receipt| Some((receipt.confirms()?, receipt)));
        let receipts = BTreeMap::from_iter(receipts);
        let parse = |snapshot: &Listed| {
            let volume = snapshot.value(VOLUME).or(snapshot.value(REPLACED))?;
            let backup = snapshot.value(BACKUP);
            let spared_until = snapshot
                .value(SPARED_UNTIL)
                .and_then(|text| text.parse().ok());
            let receipt = backup.and_then(|id| receipts.get(id));
            let size = receipt.and_then(|receipt| receipt.value(&format!("{SIZE}.{volume}")));
            let cluster = snapshot
                .value(CLUSTER)
                .or(snapshot.host.strip_prefix(HOST_PREFIX));
            let saved = receipt
                .into_iter()
                .flat_map(|receipt| receipt.confirmed_volumes());
            let companions = saved.filter(|other| *other != volume);
            let predecessors = snapshot.values(PREDECESSOR);
            Some(Self {
                id: snapshot.id.clone(),
                volume: volume.to_owned(),
                time: snapshot.time,
                cluster: cluster.and_then(|id| ClusterId::parse(id).ok()),
                timeline: snapshot.timeline(),
                backup: backup.map(str::to_owned),
                size: size.and_then(|text| text.parse().ok()).or(snapshot.size),
                is_complete: backup.is_none() || receipt.is_some(),
                is_flawed: snapshot.has_tag(FLAWED),
                position: snapshot.position(),
                predecessors: predecessors
                    .filter_map(|id| ClusterId::parse(id).ok())
                    .collect(),
                purpose: snapshot.value(PURPOSE).and_then(Purpose::parse),
                companions: companions.map(str::to_owned).collect(),
                project: snapshot.project(),
                spared_until: spared_until.map(Timestamp::from_nanos),
            })
        };
        let mut all = Vec::from_iter(listed.iter().filter_map(parse));
        all.sort_by(|a, b| (a.time, &a.id).cmp(&(b.time, &b.id)));
        all
    }

    /// Whether it belongs to a named backup of a project, which only a user deletes.
    pub fn is_named(&self) -> bool {
        self.set().is_some_and(|set| set.name.is_some())
    }

    /// Whether it has data that a restore has replaced, and is no backup of what tasks use.
    pub fn is_replaced(&self) -> bool {
        self.spared_until.is_some()
    }

    /// Whether its checkpoint has one of these IDs.
    pub(super) fn is_part_of(&self, ids: &BTreeSet<&str>) -> bool {
        self.set().is_some_and(|set| ids.contains(set.id.as_str()))
    }

    /// What it records about its checkpoint.
    pub fn set(&self) -> Option<&BackupSet> {
        self.project.as_ref()?.set.as_ref()
    }

    /// Whether it is the first backup of a volume that no restore had filled. Tasks had hardly
    /// written anything then, unless the volume is older than its schedule.
    pub fn is_of_beginning(&self) -> bool {
        self.purpose == Some(Purpose::First)
            && self
                .timeline
                .as_ref()
                .is_none_or(|own| own.parent.is_none())
    }

    /// The deployment of its project that ran when it was made.
    pub fn deployment(&self) -> Option<&DeploymentStamp> {
        self.project.as_ref()?.deployment.as_ref()
    }

    /// The ID of its writer.
    pub fn writer(&self) -> Option<&ClusterId> {
        Some(&self.position.as_ref()?.writer)
    }

    /// See [`Position::sequence`].
    pub fn sequence(&self) -> u64 {
        match &self.position {
            Some(position) if !planted::is(Fault::OrderSnapshotsByClock) => position.sequence,
            Some(_) | None => 0,
        }
    }

    /// Sorts the snapshots of one writer in the order in which they were made.
    pub fn order(&self) -> (u64, Timestamp) {
        (self.sequence(), self.time)
    }

    /// What the leader needs to know of it.
    pub fn summary(&self) -> FoundSnapshot {
        FoundSnapshot {
            id: self.id.clone(),
            time: self.time,
            cluster: self.cluster.clone(),
            position: self.position.clone(),
        }
    }

    /// `snapshot 1a2b3c4d of 2026-01-02 03:04:05 UTC`.
    pub fn describe(&self) -> String {
        let time = utc(self.time).strftime("%F %T UTC");
        format!("snapshot {:.8} of {time}", self.id)
    }

    /// The snapshots of a cluster that record no timeline count as one.
    pub(super) fn has_timeline_of(&self, other: &Self) -> bool {
        match (&self.timeline, &other.timeline) {
            (Some(own), Some(other)) => own.id == other.id,
            (None, None) => self.cluster == other.cluster,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

pub(super) fn utc(time: Timestamp) -> jiff::civil::DateTime {
    let time = jiff::Timestamp::from_nanosecond(time.as_nanos().into()).unwrap_or_default();
    jiff::tz::Offset::UTC.to_datetime(time)
}
