//! The last events of a run, printed when an invariant is violated.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use orch_core::time::Timestamp;

use super::{Event, ForManager};

/// Number of characters of an event that are kept.
const WIDTH: usize = 160;

/// The most recent events of a run, as lines of text.
#[derive(Debug)]
pub(super) struct Trace {
    kept: usize,
    lines: VecDeque<String>,
}

impl Trace {
    /// Creates an empty record that keeps the last `kept` events. With 0, events are not even
    /// formatted.
    pub(super) fn new(kept: usize) -> Self {
        Self {
            kept,
            lines: VecDeque::new(),
        }
    }

    pub(super) fn event(&mut self, now: Timestamp, event: &Event) {
        // Leaves out frequent events that seldom explain a violation.
        let dull = matches!(
            event,
            Event::Manager(_, _, ForManager::Tick)
                | Event::Message(..)
                | Event::Read
                | Event::Watch
        );
        if self.kept > 0 && !dull {
            self.note(now, &format!("{event:?}"));
        }
    }

    pub(super) fn note(&mut self, now: Timestamp, words: &str) {
        if self.kept == 0 {
            return;
        }
        if self.lines.len() == self.kept {
            self.lines.pop_front();
        }
        let since = now
            .since(Timestamp::default())
            .saturating_sub(Duration::from_secs(1_000_000));
        let words: String = words.chars().take(WIDTH).collect();
        self.lines
            .push_back(format!("{:9.3} {words}", since.as_secs_f64()));
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}
