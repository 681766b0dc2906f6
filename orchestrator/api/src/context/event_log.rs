//! The cluster's latest events, for all clients that read `/events`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::convert::event::ClusterEvent;

/// Number of past events that are always kept. An engine keeps 256, but one service may have
/// thousands of tasks.
const REMEMBERED: usize = 4096;
/// Number of events that are kept for a client that reads slowly; about 50 MB.
const MOST: usize = 65_536;

/// The events. Clones share them.
#[derive(Clone)]
pub struct EventLog {
    kept: Arc<Mutex<Kept>>,
    /// The number of events that there have been.
    count: watch::Sender<u64>,
}

#[derive(Default)]
struct Kept {
    events: VecDeque<Arc<ClusterEvent>>,
    /// How many events came before these.
    forgotten: u64,
    /// How many events each reader has passed.
    readers: BTreeMap<u64, u64>,
    next_reader: u64,
}

/// The number of events that a client was too slow to read before they were forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missed(pub u64);

impl Default for EventLog {
    fn default() -> Self {
        Self {
            kept: Arc::default(),
            count: watch::Sender::new(0),
        }
    }
}

impl EventLog {
    /// Adds an event.
    pub fn add(&self, event: ClusterEvent) {
        let mut kept = self.kept();
        kept.events.push_back(Arc::new(event));
        let passed_by_all = kept.readers.values().min().copied();
        let passed_by_all = passed_by_all.map_or(usize::MAX, |passed| {
            usize::try_from(passed.saturating_sub(kept.forgotten)).unwrap_or(usize::MAX)
        });
        let surplus = kept.events.len().saturating_sub(REMEMBERED);
        let excess = kept.events.len().saturating_sub(MOST);
        let surplus = surplus.min(passed_by_all).max(excess);
        kept.events.drain(..surplus);
        kept.forgotten += surplus as u64;
        self.count.send_replace(kept.count());
    }

    /// The past events since a time (nanoseconds since 1970), and a reader for the future ones.
    pub fn since(&self, since: Option<u64>) -> (Vec<Arc<ClusterEvent>>, Reader) {
        let mut kept = self.kept();
        let is_wanted = |event: &&Arc<_>| since.is_some_and(|at| at <= event_time(event));
        let past = kept.events.iter().filter(is_wanted).cloned().collect();
        let (id, passed) = (kept.next_reader, kept.count());
        kept.next_reader += 1;
        kept.readers.insert(id, passed);
        let log = self.clone();
        (past, Reader { log, id })
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn event_time(event: &ClusterEvent) -> u64 {
    event.at.as_nanos()
}

impl Kept {
    fn count(&self) -> u64 {
        self.forgotten + self.events.len() as u64
    }

    /// The next event for a reader, if there is one.
    fn next(&mut self, reader: u64) -> Option<Result<Arc<ClusterEvent>, Missed>> {
        let passed = self.readers.get_mut(&reader)?;
        if *passed < self.forgotten {
            return Some(Err(Missed(self.forgotten - *passed)));
        }
        let position = usize::try_from(*passed - self.forgotten).ok()?;
        let event = self.events.get(position)?;
        *passed += 1;
        Some(Ok(Arc::clone(event)))
    }
}

/// A client's place in the events.
pub struct Reader {
    log: EventLog,
    id: u64,
}

impl Reader {
    /// Waits for the next event. After an error there are no more.
    pub async fn next(&self) -> Result<Arc<ClusterEvent>, Missed> {
        let mut count = self.log.count.subscribe();
        loop {
            count.mark_unchanged();
            if let Some(next) = self.log.kept().next(self.id) {
                return next;
            }
            // Its sender lives as long as this reader.
            drop(count.changed().await);
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.log.kept().readers.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use orch_core::base::time::Timestamp;
    use orch_core::store::State;
    use orchd_cluster::fixtures;

    use super::*;
    use crate::convert::event::between;

    fn event(number: usize) -> ClusterEvent {
        let all = between(&State::default(), &fixtures::state(), Timestamp::default());
        let mut event = all[0].clone();
        event.at = Timestamp::from_nanos(number as u64);
        event
    }

    #[tokio::test]
    async fn slow_reader_of_events_can_be_ten_times_the_usual_history_behind() {
        let log = EventLog::default();
        let (past, reader) = log.since(None);
        assert!(past.is_empty());
        let any = event(0);
        for number in 0..10 * REMEMBERED {
            let mut event = any.clone();
            event.at = Timestamp::from_nanos(number as u64);
            log.add(event);
        }
        for number in 0..10 * REMEMBERED {
            assert_eq!(reader.next().await.unwrap().at.as_nanos(), number as u64);
        }
        log.add(any);
        assert_eq!(log.kept().events.len(), REMEMBERED);
    }

    #[tokio::test]
    async fn reader_that_is_too_slow_gets_the_number_of_events_it_missed() {
        let log = EventLog::default();
        let (_, reader) = log.since(None);
        let any = event(0);
        (0..MOST + 7).for_each(|_| log.add(any.clone()));
        assert_eq!(reader.next().await, Err(Missed(7)));
    }

    #[tokio::test]
    async fn past_events_are_returned_first_and_none_is_repeated() {
        let log = EventLog::default();
        (0..4).for_each(|number| log.add(event(number)));
        let (past, reader) = log.since(Some(2));
        log.add(event(4));
        let times: Vec<u64> = past.iter().map(|event| event.at.as_nanos()).collect();
        assert_eq!(times, [2, 3]);
        assert_eq!(reader.next().await.unwrap().at.as_nanos(), 4);
    }
}
