//! Decides which snapshots are deleted. `restic forget` cannot: it would count incomplete
//! snapshots, and knows no timelines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_project::labels::is_same_anonymous;

use super::catalog::Catalog;
use super::checkpoints::Checkpoint;
use super::tags::{VolumeSnapshot, utc};
use crate::base::ids::{ClusterId, CopyId};
use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::backups::Purpose;
use crate::objects::replaced::SPARED;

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
        let stacks = own
            .iter()
            .filter_map(|it| Some(it.project.as_ref()?.stack.as_str()));
        let (last_stack, mut project) = (stacks.clone().next_back(), None);
        for stack in BTreeSet::from_iter(stacks) {
            let checkpoints = Checkpoints::of(catalog, writer, stack);
            // Another project that has saved the volume applies its own rules.
            let is_own = Some(stack) == last_stack;
            let ids = match is_own {
                true => checkpoints.kept(self.checkpoint_rules.as_ref().unwrap_or(&self.rules)),
                false => checkpoints.kept(&Rules::new()),
            };
            kept.extend(
                complete
                    .iter()
                    .filter(|it| it.is_part_of(&ids))
                    .map(|it| it.id.as_str()),
            );
            project = project.or(is_own.then_some(checkpoints));
        }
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
        let orphans = project.map(|it| it.orphans_beside(catalog, &own));
        own.extend(orphans.unwrap_or_default());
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

/// The complete checkpoints that one writer has made of a project, the oldest first. Each of their
/// volumes comes to the same verdict about them.
struct Checkpoints<'a> {
    stack: &'a str,
    all: Vec<Checkpoint<'a>>,
}

impl<'a> Checkpoints<'a> {
    fn of(catalog: &'a Catalog, writer: &ClusterId, stack: &'a str) -> Self {
        let mut all = Checkpoint::all([catalog], stack, &BTreeSet::new());
        all.retain(|it| {
            let first = it.first();
            it.is_complete()
                && first.set().is_some()
                && !first.is_replaced()
                && first.writer() == Some(writer)
        });
        all.sort_by_key(|it| it.first().order());
        Self { stack, all }
    }

    /// The IDs of those that stay: by the rules, for the last snapshot of a timeline, or for a
    /// volume that the project no longer saves, and whose rules are therefore unknown.
    fn kept(&self, rules: &Rules) -> BTreeSet<&'a str> {
        let times = Vec::from_iter(self.all.iter().map(|it| it.first().time));
        let mut positions = kept_in_order(rules, &times);
        let (mut last_by_timeline, saved) = (BTreeMap::new(), self.saved_volumes());
        for (position, checkpoint) in self.all.iter().enumerate() {
            for VolumeSnapshot {
                volume, timeline, ..
            } in &checkpoint.snapshots
            {
                last_by_timeline.insert((volume, timeline.as_ref().map(|it| &it.id)), position);
                if !saved.contains(volume) && !self.is_superseded(volume, &saved) {
                    positions.insert(position);
                }
            }
        }
        // What `down` has left behind is spared like other replaced data. The time is that of the
        // checkpoints, because the nodes' clocks would give different verdicts.
        let is_recent = |position: usize| {
            let mut both = times.get(position + 1).zip(times.last()).into_iter();
            both.all(|(replaced, newest)| newest.since(*replaced) < SPARED)
        };
        for ((volume, _), position) in last_by_timeline {
            if !self.is_superseded(volume, &saved) || is_recent(position) {
                positions.insert(position);
            }
        }
        positions
            .into_iter()
            .map(|position| self.all[position].id)
            .collect()
    }

    fn saved_volumes(&self) -> BTreeSet<&'a String> {
        let newest = self.all.last().into_iter();
        newest.flat_map(|it| it.volumes().into_keys()).collect()
    }

    /// Whether `down` and `up` have given an anonymous volume's place to one that is `saved`.
    fn is_superseded(&self, volume: &String, saved: &BTreeSet<&String>) -> bool {
        !saved.contains(volume)
            && saved
                .iter()
                .any(|it| is_same_anonymous(it, volume, self.stack))
    }

    /// The snapshots of such volumes in the checkpoints and restore points of `doomed`.
    fn orphans_beside(
        &self,
        catalog: &'a Catalog,
        doomed: &[&VolumeSnapshot],
    ) -> Vec<&'a VolumeSnapshot> {
        let is_whole = |id: &str| self.all.iter().any(|it| it.id == id);
        let ended = doomed.iter().filter_map(|snapshot| {
            let id = snapshot.set()?.id.as_str();
            (snapshot.is_replaced() || is_whole(id)).then_some(id)
        });
        let (ended, saved) = (BTreeSet::from_iter(ended), self.saved_volumes());
        let is_orphan = |snapshot: &&VolumeSnapshot| {
            snapshot.is_part_of(&ended) && self.is_superseded(&snapshot.volume, &saved)
        };
        catalog.snapshots().filter(is_orphan).collect()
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
