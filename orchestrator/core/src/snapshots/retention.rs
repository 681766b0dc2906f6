//! Decides which snapshots are deleted. `restic forget` cannot: it would count incomplete
//! snapshots, and knows no timelines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::tags::{Listed, VolumeSnapshot, utc};
use crate::ids::ClusterId;
use crate::time::Timestamp;

/// The number of snapshots to keep, by restic's name of the period.
pub type Rules = BTreeMap<String, u32>;

/// This many of the latest backups by command stay for [`COMMAND_LIFETIME`], despite the rules.
const SPARED_COMMANDS: usize = 10;
const COMMAND_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// Like [`kept_in_order`], for snapshots whose order only their times tell.
pub fn kept_by(rules: &Rules, times: &[Timestamp]) -> BTreeSet<usize> {
    let mut order = Vec::from_iter(0..times.len());
    order.sort_by_key(|index| times[*index]);
    let sorted = Vec::from_iter(order.iter().map(|index| times[*index]));
    let kept = kept_in_order(rules, &sorted).into_iter();
    kept.map(|position| order[position]).collect()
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

/// The IDs of a cluster's snapshots that the rules of their volumes do not keep, and of the
/// receipts that only they need. `listed` has all snapshots of the repository.
pub fn expired(
    listed: &[Listed],
    cluster: &ClusterId,
    rules_by_volume: &BTreeMap<String, Rules>,
) -> Vec<String> {
    let all = VolumeSnapshot::all(listed);
    let mut doomed = BTreeSet::new();
    for (volume, rules) in rules_by_volume {
        let own = Vec::from_iter(all.iter().filter(|snapshot| {
            snapshot.volume == *volume && snapshot.cluster.as_ref() == Some(cluster)
        }));
        let complete = Vec::from_iter(own.iter().copied().filter(|snapshot| snapshot.is_complete));
        // An incomplete snapshot displaces no complete one. It is not deleted early either,
        // because it may only have lost its receipt.
        let kept = &kept(rules, &complete) | &kept(rules, &own);
        let ids = own.iter().map(|snapshot| snapshot.id.as_str());
        doomed.extend(ids.filter(|id| !kept.contains(id)));
    }
    let (mut released, mut needed) = (BTreeSet::new(), BTreeSet::new());
    for snapshot in &all {
        match doomed.contains(snapshot.id.as_str()) {
            true => released.extend(snapshot.backup.as_deref()),
            false => needed.extend(snapshot.backup.as_deref()),
        }
    }
    let unneeded = &released - &needed;
    let receipts = listed.iter();
    let receipts =
        receipts.filter(|receipt| receipt.confirms().is_some_and(|id| unneeded.contains(id)));
    doomed.extend(receipts.map(|receipt| receipt.id.as_str()));
    doomed.into_iter().map(str::to_owned).collect()
}

/// What the rules keep of snapshots that are oldest first, and the last one of each timeline.
fn kept<'a>(rules: &Rules, snapshots: &[&'a VolumeSnapshot]) -> BTreeSet<&'a str> {
    let times = Vec::from_iter(snapshots.iter().map(|snapshot| snapshot.time));
    let mut last_by_timeline = BTreeMap::new();
    for (index, snapshot) in snapshots.iter().enumerate() {
        let timeline = snapshot.timeline.as_ref().map(|timeline| &timeline.id);
        last_by_timeline.insert(timeline, index);
    }
    let positions = kept_by(rules, &times).into_iter();
    let positions = positions.chain(last_by_timeline.into_values());
    positions
        .map(|index| snapshots[index].id.as_str())
        .collect()
}
