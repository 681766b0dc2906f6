//! Tags, chooses and expires the snapshots of a repository, which several clusters may share.

use std::collections::BTreeMap;

use crate::snapshots::{Listed, Rules, kept_by};
use crate::time::Timestamp;

/// The tag of all snapshots with a cluster's state.
pub const TAG: &str = "swarm";
/// In nanoseconds since the epoch.
const SERIES: &str = "series";
const MANAGER: &str = "manager";
const INCOMPLETE: &str = "incomplete";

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
}

impl Snapshot {
    /// The snapshots of clusters among those of a repository.
    pub fn all(listed: &[Listed]) -> Vec<Self> {
        let parse = |listed: &Listed| {
            let has_tag = |wanted| listed.tags.iter().any(|tag| tag == wanted);
            has_tag(TAG).then_some(Self {
                id: listed.id.clone(),
                cluster: listed.host.clone(),
                series: Timestamp::from_nanos(listed.value(SERIES)?.parse().ok()?),
                taken_at: listed.time,
                manager: listed.value(MANAGER)?.to_owned(),
                is_complete: !has_tag(INCOMPLETE),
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
        ];
        tags.extend((!self.is_complete).then(|| INCOMPLETE.to_owned()));
        tags
    }
}

/// The IDs of the snapshots in the series of the `latest` one that no rule keeps. None goes for an
/// incomplete one: it may have the last copy of what that lacks.
pub fn expired(all: &[Snapshot], latest: &Snapshot, rules: &Rules) -> Vec<String> {
    let series = Vec::from_iter(all.iter().filter(|other| {
        latest.is_complete && other.cluster == latest.cluster && other.series == latest.series
    }));
    let times = Vec::from_iter(series.iter().map(|snapshot| snapshot.taken_at));
    let kept = kept_by(rules, &times);
    // After the clock was set back, the latest one is not the newest.
    let doomed = (series.iter().enumerate())
        .filter(|(index, snapshot)| !kept.contains(index) && !snapshot.id.starts_with(&latest.id));
    doomed.map(|(_, snapshot)| snapshot.id.clone()).collect()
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

/// The newest snapshot of each cluster. A restored cluster has the ID of its original, so the
/// original counts too if it has continued after the restore, as it does in a rehearsal.
fn rivals(all: &[Snapshot]) -> Vec<&Snapshot> {
    let mut by_age = Vec::from_iter(all);
    by_age.sort_by_key(|snapshot| snapshot.taken_at);
    let (mut of_cluster, mut of_series) = (BTreeMap::new(), BTreeMap::new());
    for snapshot in by_age {
        of_cluster.insert(&snapshot.cluster, snapshot);
        of_series.insert((&snapshot.cluster, snapshot.series), snapshot);
    }
    let is_rival = |other: &&Snapshot| {
        let newest = of_cluster[&other.cluster];
        let has_continued = other.series < newest.series && newest.series < other.taken_at;
        other.id == newest.id || has_continued
    };
    of_series.into_values().filter(is_rival).collect()
}

/// The snapshot that may have the blobs that `chosen` lacks.
pub fn last_complete<'a>(all: &'a [Snapshot], chosen: &Snapshot) -> Option<&'a Snapshot> {
    let earlier = all.iter().filter(|other| {
        other.is_complete && other.cluster == chosen.cluster && other.taken_at < chosen.taken_at
    });
    earlier.max_by_key(|snapshot| snapshot.taken_at)
}
