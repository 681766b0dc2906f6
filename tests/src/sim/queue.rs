//! Future events, in the order of virtual time. Events at the same time stay in the order in which
//! they were added.

use std::collections::BTreeMap;

use orch_core::time::Timestamp;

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

    /// Removes and returns the earliest event, if its time is not after `end`.
    pub(super) fn pop_until(&mut self, end: Timestamp) -> Option<E> {
        let ((time, _), _) = self.events.first_key_value()?;
        let due = *time <= end;
        due.then(|| self.pop()).flatten().map(|(_, event)| event)
    }

    pub(super) fn pop(&mut self) -> Option<(Timestamp, E)> {
        self.events
            .pop_first()
            .map(|((time, _), event)| (time, event))
    }
}
