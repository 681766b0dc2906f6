//! The last events of a run, printed when an invariant is violated.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use orch_core::base::time::Timestamp;
use orch_core::objects::{Node, Task};
use orch_core::store::{self, Change, Object};

use super::{Event, ForManager};

/// Number of characters of an event that are kept.
const WIDTH: usize = 320;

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
                | Event::Shop
        );
        if self.kept > 0 && !dull {
            self.note(now, &format!("{event:?}"));
        }
    }

    /// Adds a line for each change of a committed entry.
    pub(super) fn entry(&mut self, now: Timestamp, index: u64, data: &[u8]) {
        if self.kept == 0 {
            return;
        }
        let changes: Vec<Change> = store::decode_entry(data).unwrap_or_default();
        for change in &changes {
            self.note(now, &format!("entry {index}: {}", describe(change)));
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

/// The fields of a change that most often explain a violation.
fn describe(change: &Change) -> String {
    match change {
        Change::Put(Object::Task(task)) => describe_task(task),
        Change::Put(Object::Node(node)) => describe_node(node),
        Change::Put(Object::Service(service)) => format!(
            "service {} {} {:?} version {} {:?} {:?}",
            service.id,
            service.spec.name,
            service.spec.mode,
            service.spec_version,
            service.update_status,
            service.runs
        ),
        Change::Put(Object::Operation(operation)) => format!(
            "operation {:?} {:?} of {:?} from {:?} to {}",
            operation.kind(),
            operation.phase,
            operation.volumes,
            operation.source,
            operation.worker
        ),
        Change::Put(_) | Change::Remove(_) => format!("{change:?}"),
    }
}

fn describe_task(task: &Task) -> String {
    format!(
        "task {} of {:?} {:?} on {:?}: desired {:?}, is {:?}, for {:?} {}",
        task.id,
        task.service(),
        task.slot(),
        task.node,
        task.desired,
        task.status.state,
        task.reason(),
        task.status.error
    )
}

fn describe_node(node: &Node) -> String {
    format!(
        "node {} {:?} {:?} {:?}, unfit: {}",
        node.id,
        node.spec.role,
        node.spec.availability,
        node.status.state,
        node.unfit.is_some()
    )
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}
