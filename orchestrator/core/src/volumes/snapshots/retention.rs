//! Decides which snapshots are deleted. `restic forget` cannot: it would count incomplete
//! snapshots, and knows no timelines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use super::checkpoints::Checkpoint;
use super::tags::{VolumeSnapshot, utc};
use crate::base::ids::{ClusterId, CopyId};
use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::backups::Purpose;

/// The number of snapshots to keep, by restic's name of the period.
pub type Rules = BTreeMap<String, u32>;

/// This many of the latest backups by command stay for [`COMMAND_LIFETIME`], despite the rules.
const SPARED_COMMANDS: usize = 10;
const COMMAND_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// Rules that keep all that either of these keeps.
pub fn merge_rules(mut one: Rules, other: Rules) -> Rules {
    // Without rules, all snapshots stay.
    if one.is_empty() || other.is_empty() {
        return Rules::new();
    }
    for (period, count) in other {
        let kept = one.entry(period).or_default();
        *kept = count.max(*kept);
    }
    one
}

/// The positions of the recent backups by command. Each snapshot is given, oldest first, as its
/// time and whether a command has made it.
pub fn recent_by_command(snapshots: &[(Timestamp, bool)], now: Timestamp) -> BTreeSet<usize> {
    // A snapshot from a clock that is behind is not older than the ones before it.
    let mut latest = Timestamp::default();
    let mut recent = Vec::new();
    for (position, (time, is_by_command)) in snapshots.iter().enumerate() {
        latest = latest.max(*time);
        if *is_by_command && now.since(latest) < COMMAND_LIFETIME {
            recent.push(position);
        }
    }
    recent.into_iter().rev().take(SPARED_COMMANDS).collect()
}

/// The positions in `times` that the rules keep; all if there are none. The snapshots are in the
/// order in which they were made, so one with a wrong time takes up only one period.
///
/// As in restic, a rule keeps the newest snapshot in each of the last periods that have one, and
/// the oldest snapshot if there are too few such periods. Periods are in UTC.
pub fn kept_in_order(rules: &Rules, times: &[Timestamp]) -> BTreeSet<usize> {
    let newest_first = Vec::from_iter((0..times.len()).rev());
    if rules.is_empty() {
        return BTreeSet::from_iter(newest_first);
    }
    let mut kept = BTreeSet::new();
    for (period, count) in rules {
        let mut candidates = newest_first.clone();
        let format = match period.as_str() {
            "last" => None,
            "hourly" => Some("%F %H"),
            "daily" => Some("%F"),
            "weekly" => Some("%G %V"),
            "monthly" => Some("%Y %m"),
            "yearly" => Some("%Y"),
            // A later release may know it.
            _ => return BTreeSet::from_iter(newest_first),
        };
        if let Some(format) = format {
            let mut seen = BTreeSet::new();
            candidates.retain(|index| seen.insert(utc(times[*index]).strftime(format).to_string()));
        }
        candidates.extend(newest_first.last());
        kept.extend(candidates.into_iter().take(*count as usize));
    }
    kept
}

/// What a backup asks retention to do for one of its volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retention {
    /// The backup's operation.
    pub operation: CopyId,
    /// The service's rules.
    pub rules: Rules,
    /// Those for the complete checkpoints of its project, if they may differ.
    pub checkpoint_rules: Option<Rules>,
    /// The beginning of the ID of the snapshot that it has made.
    pub latest: String,
    /// The backup's time by the leader's or the node's clock, whichever is earlier.
    pub now: Timestamp,
}

impl Retention {
    /// Whether the record shows the end of the backup, and no restore needs the snapshots.
    pub fn is_due(&self, record: &Volume) -> bool {
        record.operation.as_ref() != Some(&self.operation) && !record.backups.is_being_read
    }

    /// The snapshots of a volume by this writer that nothing keeps. With them go the parts of their
    /// checkpoints that no other backup would ever delete.
    pub fn expired<'a>(
        &self,
        catalog: &'a Catalog,
        writer: &ClusterId,
        record: &Volume,
    ) -> Vec<&'a VolumeSnapshot> {
        if !self.is_due(record) || record.backups.checkpoint.is_some() || catalog.gap().is_some() {
            return Vec::new();
        }
        let mut own = Vec::from_iter(catalog.of(&record.name));
        own.retain(|snapshot| snapshot.writer() == Some(writer));
        let replaced = Vec::from_iter(own.extract_if(.., |snapshot| snapshot.is_replaced()));
        own.sort_by_key(|snapshot| snapshot.order());
        // Later backups have their own turn, with a record that knows them.
        let latest = own
            .iter()
            .position(|snapshot| snapshot.id.starts_with(&self.latest));
        own.truncate(latest.map_or(0, |position| position + 1));
        let complete = Vec::from_iter(own.iter().copied().filter(|snapshot| snapshot.is_complete));
        // An incomplete snapshot displaces no complete one. It is not deleted early either,
        // because it may only have lost its receipt.
        let mut kept = &kept(&self.rules, &complete) | &kept(&self.rules, &own);
        let checkpoints = Checkpoints::of(catalog, writer, &own);
        let rules = self.checkpoint_rules.as_ref().unwrap_or(&self.rules);
        kept.extend(checkpoints.kept(rules, &complete));
        let purposes = complete
            .iter()
            .map(|snapshot| (snapshot.time, snapshot.purpose == Some(Purpose::Command)));
        let recent = recent_by_command(&Vec::from_iter(purposes), self.now);
        kept.extend(
            recent
                .into_iter()
                .map(|position| complete[position].id.as_str()),
        );
        own.extend(
            replaced
                .into_iter()
                .filter(|it| self.has_ended(catalog, it)),
        );
        own.retain(|snapshot| {
            !kept.contains(snapshot.id.as_str())
                && !snapshot.is_named()
                && !record
                    .backups
                    .pinned()
                    .any(|id| snapshot.id.starts_with(id))
        });
        own.extend(checkpoints.orphans_beside(catalog, &own));
        own
    }

    /// Whether no snapshot of this one's restore point is spared any more.
    fn has_ended(&self, catalog: &Catalog, snapshot: &VolumeSnapshot) -> bool {
        let is_part = |other: &&VolumeSnapshot| {
            other.id == snapshot.id || (other.set().is_some() && other.set() == snapshot.set())
        };
        let mut parts = catalog.snapshots().filter(is_part);
        !self.rules.is_empty() && parts.all(|it| it.spared_until <= Some(self.now))
    }
}

/// The complete checkpoints that one writer has made of the projects of a volume, the oldest first.
/// Each of their volumes comes to the same verdict about them.
struct Checkpoints<'a> {
    all: Vec<Checkpoint<'a>>,
}

impl<'a> Checkpoints<'a> {
    fn of(catalog: &'a Catalog, writer: &ClusterId, own: &[&VolumeSnapshot]) -> Self {
        let stacks = own
            .iter()
            .filter_map(|it| Some(&it.project.as_ref()?.stack));
        let mut all = Vec::new();
        for stack in BTreeSet::from_iter(stacks) {
            all.extend(Checkpoint::all([catalog], stack, &BTreeSet::new()));
        }
        all.retain(|it| {
            let first = it.first();
            it.is_complete()
                && first.set().is_some()
                && !first.is_replaced()
                && first.writer() == Some(writer)
        });
        all.sort_by_key(|it| it.first().order());
        Self { all }
    }

    /// Those of one volume's snapshots whose checkpoints stay: by the rules, or because they have
    /// the last snapshot of a timeline.
    fn kept(&self, rules: &Rules, snapshots: &[&'a VolumeSnapshot]) -> Vec<&'a str> {
        let times = Vec::from_iter(self.all.iter().map(|it| it.first().time));
        let mut last_by_timeline = BTreeMap::new();
        for (position, checkpoint) in self.all.iter().enumerate() {
            for snapshot in &checkpoint.snapshots {
                let timeline = snapshot.timeline.as_ref().map(|timeline| &timeline.id);
                last_by_timeline.insert((&snapshot.volume, timeline), position);
            }
        }
        let positions = kept_in_order(rules, &times)
            .into_iter()
            .chain(last_by_timeline.into_values());
        let ids = BTreeSet::from_iter(positions.map(|position| self.all[position].id));
        let is_kept =
            |it: &&&VolumeSnapshot| it.set().is_some_and(|set| ids.contains(set.id.as_str()));
        snapshots
            .iter()
            .filter(is_kept)
            .map(|it| it.id.as_str())
            .collect()
    }

    /// The snapshots in the checkpoints and restore points of `doomed` whose volumes the newest
    /// checkpoint lacks, as after `down` has ended an anonymous one.
    fn orphans_beside(
        &self,
        catalog: &'a Catalog,
        doomed: &[&VolumeSnapshot],
    ) -> Vec<&'a VolumeSnapshot> {
        let Some(newest) = self.all.last().map(Checkpoint::volumes) else {
            return Vec::new();
        };
        let is_orphan = |snapshot: &&VolumeSnapshot| !newest.contains_key(&snapshot.volume);
        let sets = BTreeSet::from_iter(doomed.iter().filter_map(|it| Some(it.set()?.id.as_str())));
        let is_whole = |id: &str| self.all.iter().any(|it| it.id == id);
        let has_ended = |snapshot: &&VolumeSnapshot| {
            let id = snapshot.set().map(|set| set.id.as_str());
            id.is_some_and(|id| sets.contains(id) && (snapshot.is_replaced() || is_whole(id)))
        };
        catalog
            .snapshots()
            .filter(is_orphan)
            .filter(has_ended)
            .collect()
    }
}

/// What the rules keep of snapshots that are oldest first, and the last one of each timeline.
fn kept<'a>(rules: &Rules, snapshots: &[&'a VolumeSnapshot]) -> BTreeSet<&'a str> {
    let times = Vec::from_iter(snapshots.iter().map(|snapshot| snapshot.time));
    let mut last_by_timeline = BTreeMap::new();
    for (index, snapshot) in snapshots.iter().enumerate() {
        let timeline = snapshot.timeline.as_ref().map(|timeline| &timeline.id);
        last_by_timeline.insert(timeline, index);
    }
    let positions = kept_in_order(rules, &times).into_iter();
    let positions = positions.chain(last_by_timeline.into_values());
    positions
        .map(|index| snapshots[index].id.as_str())
        .collect()
}
