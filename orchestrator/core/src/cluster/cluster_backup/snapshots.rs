//! Tags, chooses and expires the snapshots of a repository, which several clusters may share.
//!
//! A *series* is what one writer saves under one schedule. Repositories cannot be rewritten, and
//! snapshots of 0.5.0 name their series but no writer and no sequence number. Neither can be
//! derived, so both are optional.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::ids::ClusterId;
use crate::base::time::Timestamp;
use crate::objects::backup_schedule::Purpose;
use crate::objects::writer::Writer;
use crate::store::continues;
use crate::volumes::snapshots::{Listed, Rules, host, kept_in_order, recent_by_command};

/// The tag of all snapshots with a cluster's state.
pub const TAG: &str = "swarm";
/// In nanoseconds since the epoch.
const SERIES: &str = "series";
const MANAGER: &str = "manager";
const INCOMPLETE: &str = "incomplete";
const WRITER: &str = "writer";
const PREDECESSOR: &str = "predecessor";
const SEQUENCE: &str = "sequence";
const PURPOSE: &str = "purpose";
/// The number of backups for new volumes that are kept, beside those that the rules keep.
const KEPT_EXTRAS: usize = 3;

/// A snapshot of a cluster's state, as the repository lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// restic's ID.
    pub id: String,
    /// The host name that it records, which has the cluster's ID.
    pub cluster: String,
    /// See [`BackupSchedule::series`](crate::objects::BackupSchedule::series).
    pub series: Timestamp,
    /// When it was taken.
    pub taken_at: Timestamp,
    /// The name of the manager that took it.
    pub manager: String,
    /// Whether it has all images and files.
    pub is_complete: bool,
    /// The ID of its [`Writer`], if it records that.
    pub writer: Option<ClusterId>,
    /// The writer from whose state that one was restored.
    pub predecessor: Option<ClusterId>,
    /// The store version of its state, if it records that.
    pub sequence: Option<u64>,
    /// Why it was taken.
    pub purpose: Purpose,
}

impl Snapshot {
    /// The snapshots of clusters among those of a repository.
    pub fn all(listed: &[Listed]) -> Vec<Self> {
        let parse = |listed: &Listed| {
            let has_tag = |wanted| listed.tags.iter().any(|tag| tag == wanted);
            let id = |key| ClusterId::parse(listed.value(key)?).ok();
            let mut purposes = [Purpose::Command, Purpose::NewVolume].into_iter();
            let purpose = purposes.find(|purpose| listed.value(PURPOSE) == Some(purpose.as_str()));
            has_tag(TAG).then_some(Self {
                id: listed.id.clone(),
                cluster: listed.host.clone(),
                series: Timestamp::from_nanos(listed.value(SERIES)?.parse().ok()?),
                taken_at: listed.time,
                manager: listed.value(MANAGER)?.to_owned(),
                is_complete: !has_tag(INCOMPLETE),
                writer: id(WRITER),
                predecessor: id(PREDECESSOR),
                sequence: listed.value(SEQUENCE).and_then(|text| text.parse().ok()),
                purpose: purpose.unwrap_or_default(),
            })
        };
        listed.iter().filter_map(parse).collect()
    }

    /// The tags with which it is saved.
    pub fn tags(&self) -> Vec<String> {
        let mut tags = vec![
            TAG.to_owned(),
            format!("{SERIES}={}", self.series.as_nanos()),
            format!("{MANAGER}={}", self.manager.replace(',', "")),
            format!("{PURPOSE}={}", self.purpose.as_str()),
        ];
        tags.extend(self.writer.iter().map(|id| format!("{WRITER}={id}")));
        tags.extend(
            self.predecessor
                .iter()
                .map(|id| format!("{PREDECESSOR}={id}")),
        );
        tags.extend(self.sequence.map(|number| format!("{SEQUENCE}={number}")));
        tags.extend((!self.is_complete).then(|| INCOMPLETE.to_owned()));
        tags
    }

    /// Orders the snapshots of a series, and puts a writer's before those of its successors.
    pub fn rank(&self) -> (Option<u64>, Timestamp) {
        (self.sequence, self.taken_at)
    }

    fn shares_series(&self, other: &Self) -> bool {
        let writers = self.writer.as_ref().zip(other.writer.as_ref());
        (&self.cluster, self.series) == (&other.cluster, other.series)
            && writers.is_none_or(|(one, other)| one == other)
    }

    /// Whether it is certainly a later state of the same running cluster.
    fn follows(&self, earlier: &Self) -> bool {
        match (earlier.sequence, self.sequence) {
            (Some(old), Some(new)) => {
                self.writer == earlier.writer && old < new && continues(old, new)
            }
            // A snapshot without a number may also have been made after one with a number.
            (None, Some(_)) => self.shares_series(earlier) && earlier.taken_at <= self.taken_at,
            (_, None) => false,
        }
    }
}

/// The IDs of the snapshots in the series of the `latest` one that are no longer needed.
pub fn expired(all: &[Snapshot], latest: &Snapshot, rules: &Rules) -> Vec<String> {
    let mut series = Vec::from_iter(all.iter().filter(|other| other.shares_series(latest)));
    series.sort_by_key(|snapshot| snapshot.rank());
    let (extras, regular): (Vec<&Snapshot>, Vec<&Snapshot>) = series
        .into_iter()
        .partition(|snapshot| snapshot.purpose == Purpose::NewVolume);
    let times = Vec::from_iter(regular.iter().map(|snapshot| snapshot.taken_at));
    let commands = regular
        .iter()
        .map(|snapshot| (snapshot.taken_at, snapshot.purpose == Purpose::Command));
    let recent = recent_by_command(&Vec::from_iter(commands), latest.taken_at);
    let kept = &kept_in_order(rules, &times) | &recent;
    let unkept = (0..regular.len()).filter(|index| !kept.contains(index));
    let mut doomed = Vec::from_iter(unkept.map(|index| regular[index]));
    doomed.extend(extras.into_iter().rev().skip(KEPT_EXTRAS));
    if !latest.is_complete {
        // The others may have the last copy of what it lacks.
        doomed.retain(|snapshot| snapshot.purpose == Purpose::NewVolume && !snapshot.is_complete);
    }
    doomed.retain(|snapshot| !snapshot.id.starts_with(&latest.id));
    doomed.iter().map(|snapshot| snapshot.id.clone()).collect()
}

/// What a snapshot is to a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// Its retention applies to it.
    Own,
    /// It is from an earlier schedule, or from a predecessor that has ended.
    Inherited,
    /// It is from another copy of the cluster, which may be running.
    OtherCopy,
    /// It is from a cluster with another ID.
    OtherCluster,
}

/// The relation of each snapshot to the cluster with this writer and this series.
pub fn relations(all: &[Snapshot], writer: &Writer, series: Timestamp) -> Vec<Relation> {
    let cluster = host(&writer.cluster);
    let generation = |snapshot: &Snapshot| {
        writer.generation_of(snapshot.writer.as_ref().unwrap_or(&writer.cluster))
    };
    let related = all.iter().filter(|snapshot| snapshot.cluster == cluster);
    let continued = BTreeSet::from_iter(related.filter_map(|snapshot| {
        let generation = generation(snapshot)?;
        let fork = writer.forks.get(generation)?;
        let is_later = snapshot
            .sequence
            .is_none_or(|sequence| sequence > fork.version);
        (snapshot.series != series && is_later && snapshot.taken_at > fork.at).then_some(generation)
    }));
    let relation = |snapshot: &Snapshot| {
        // Without a writer, only a later series shows that the cluster was restored.
        let is_descendant = snapshot.writer.is_none() && snapshot.series > series;
        let has_ended = generation(snapshot).is_some_and(|number| !continued.contains(&number));
        if snapshot.cluster != cluster {
            Relation::OtherCluster
        } else if snapshot.series == series && snapshot.writer.iter().all(|id| id == writer.id()) {
            Relation::Own
        } else if has_ended && !is_descendant {
            Relation::Inherited
        } else {
            Relation::OtherCopy
        }
    };
    all.iter().map(relation).collect()
}

/// Fails unless a user may remove the snapshots with these IDs.
pub fn check_removal(
    all: &[Snapshot],
    relations: &[Relation],
    ids: &[String],
) -> Result<(), String> {
    let pairs = || all.iter().zip(relations.iter().copied());
    if !pairs().any(|(snapshot, relation)| relation == Relation::Own && snapshot.is_complete) {
        return Err(
            "this swarm has no complete snapshot of its own yet: run \"orchctl swarm \
                    backup-schedule run\" first"
                .to_owned(),
        );
    }
    let by_id = BTreeMap::from_iter(pairs().map(|(snapshot, relation)| (&snapshot.id, relation)));
    ids.iter().try_for_each(|id| match by_id.get(id) {
        Some(Relation::Inherited | Relation::OtherCopy) => Ok(()),
        Some(Relation::Own) => Err(format!("snapshot {id:.8} is this swarm's own: use --keep")),
        Some(Relation::OtherCluster) => Err(format!("snapshot {id:.8} is another swarm's")),
        None => Err(format!("the repository has no snapshot {id:.8} of a swarm")),
    })
}

/// Why no snapshot is restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoChoice<'a> {
    /// There is none, or none with the wanted ID.
    Missing,
    /// The user has to choose one of these.
    Ambiguous(Vec<&'a Snapshot>),
}

/// The snapshot whose ID begins with `wanted`, or else the newest one, if that is certainly of the
/// only cluster.
pub fn choose<'a>(all: &'a [Snapshot], wanted: Option<&str>) -> Result<&'a Snapshot, NoChoice<'a>> {
    let candidates = match wanted {
        Some(id) => Vec::from_iter(all.iter().filter(|snapshot| snapshot.id.starts_with(id))),
        None => rivals(all),
    };
    match candidates[..] {
        [] => Err(NoChoice::Missing),
        [only] => Ok(only),
        _ => Err(NoChoice::Ambiguous(candidates)),
    }
}

/// The newest snapshot of each writer. A repository cannot show whether a restored cluster has
/// replaced its original or was a rehearsal: the original may be lost before its next backup.
fn rivals(all: &[Snapshot]) -> Vec<&Snapshot> {
    let mut ordered = Vec::from_iter(all);
    ordered.sort_by_key(|snapshot| snapshot.rank());
    let mut newest = BTreeMap::new();
    for snapshot in ordered {
        newest.insert(
            (&snapshot.cluster, snapshot.series, &snapshot.writer),
            snapshot,
        );
    }
    let is_last = |snapshot: &&Snapshot| !newest.values().any(|other| other.follows(snapshot));
    newest.values().copied().filter(is_last).collect()
}

/// The snapshot that may have the blobs that `chosen` lacks.
pub fn last_complete<'a>(all: &'a [Snapshot], chosen: &Snapshot) -> Option<&'a Snapshot> {
    let earlier = all.iter().filter(|other| {
        other.is_complete && other.cluster == chosen.cluster && other.rank() < chosen.rank()
    });
    earlier.max_by_key(|snapshot| (snapshot.shares_series(chosen), snapshot.rank()))
}
