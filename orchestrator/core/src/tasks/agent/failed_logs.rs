//! Which logs of failed tasks a node keeps.
//!
//! A crash loop must push out neither the logs of other services nor its own beginning. So the
//! service with the most logs loses one, and it loses the one that followed another most closely.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::ids::{ServiceId, TaskId};
use crate::base::time::Timestamp;

const MAX_AGE: Duration = Duration::from_secs(30 * 24 * 3600);
const MAX_PER_SERVICE: usize = 100;
const MAX_PER_NODE: usize = 1000;

/// A kept log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// When its task failed.
    pub failed_at: Timestamp,
    /// The task's service.
    pub service: ServiceId,
    /// The task.
    pub task: TaskId,
    /// How many logs between this one and the service's next one were dropped.
    pub dropped: u64,
}

/// The entries that stay.
pub fn retain(mut entries: Vec<Entry>, now: Timestamp) -> Vec<Entry> {
    entries.retain(|entry| now.since(entry.failed_at) < MAX_AGE);
    entries.sort();
    let mut total = entries.len();
    let mut services = BTreeMap::<_, Vec<Entry>>::new();
    for entry in entries {
        services
            .entry(entry.service.clone())
            .or_default()
            .push(entry);
    }
    let rank = |logs: &&mut Vec<Entry>| {
        (
            logs.len(),
            logs.first().map(|oldest| now.since(oldest.failed_at)),
        )
    };
    while let Some(logs) = services.values_mut().max_by_key(rank)
        && (logs.len() > MAX_PER_SERVICE || total > MAX_PER_NODE)
    {
        thin(logs);
        total -= 1;
    }
    services.into_values().flatten().collect()
}

/// Drops one of a service's logs, but none of the newest quarter.
fn thin(logs: &mut Vec<Entry>) {
    let gap = |index: &usize| logs[*index].failed_at.since(logs[index - 1].failed_at);
    match (1..logs.len() * 3 / 4).min_by_key(gap) {
        Some(index) => {
            let removed = logs.remove(index);
            logs[index - 1].dropped += removed.dropped + 1;
        }
        None => {
            logs.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(service: u128, second: u64) -> Entry {
        Entry {
            failed_at: Timestamp::default() + Duration::from_secs(second),
            service: ServiceId::from_random(service),
            task: TaskId::from_random(second.into()),
            dropped: 0,
        }
    }

    #[test]
    fn crash_loop_keeps_earlier_crashes_its_beginning_and_its_end_and_counts_the_rest() {
        let mut kept = vec![entry(2, 0), entry(1, 1), entry(1, 40_000)];
        for second in (80_000..85_000).step_by(5) {
            kept.push(entry(1, second));
            kept = retain(kept, entry(1, second).failed_at);
        }
        assert_eq!(kept.len(), MAX_PER_SERVICE + 1);
        for second in [0, 1, 40_000, 80_000, 84_990, 84_995] {
            assert!(
                kept.iter().any(|log| log.task == entry(1, second).task),
                "{second}"
            );
        }
        assert_eq!(kept.iter().map(|log| log.dropped + 1).sum::<u64>(), 1003);
        assert_eq!(
            retain(kept, entry(1, 84_990).failed_at + MAX_AGE),
            [entry(1, 84_995)]
        );
    }

    #[test]
    fn node_with_many_services_drops_the_oldest_logs() {
        let all = Vec::from_iter((0..1010).map(|number: u64| entry(number.into(), number)));
        let mut kept = retain(all.clone(), entry(0, 2000).failed_at);
        kept.sort();
        assert_eq!(kept, all[10..]);
    }
}
