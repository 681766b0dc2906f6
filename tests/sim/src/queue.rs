//! Future events, in the order of virtual time. Events at the same time stay in the order in which
//! they were added.

use std::collections::BTreeMap;

use orch_core::base::time::Timestamp;

/// Events by time.
#[derive(Debug)]
pub(super) struct Queue<E> {
    next: u64,
    events: BTreeMap<(Timestamp, u64), E>,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            next: 0,
            events: BTreeMap::new(),
        }
    }
}

impl<E> Queue<E> {
    pub(super) fn at(&mut self, time: Timestamp, event: E) {
        self.events.insert((time, self.next), event);
        self.next += 1;
    }

    /// Removes the earliest event and returns it with its time, if that is not after `end`.
    pub(super) fn pop_until(&mut self, end: Timestamp) -> Option<(Timestamp, E)> {
        let earliest = self.events.first_entry()?;
        let (time, _) = *earliest.key();
        (time <= end).then(|| (time, earliest.remove()))
    }
}
