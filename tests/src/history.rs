//! A record of what clients wrote to a cluster and read from it, and a check that finds
//! contradictions in the record.
//!
//! Each name is written by a single client, one write after the other. If the outcome of a write is
//! unknown, the client does not write this name again. So each name has a simple history: it is
//! absent first, and then every write that is not refused changes it. A read has to return the name
//! as it was at some point of this history. The times of the read's request and answer decide which
//! points are possible. A read that is marked `may_be_old` may return any point up to its answer.
//! All clients run on one machine, so all times come from the same clock.

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The write is done, and must never be undone.
    Acknowledged,
    /// The write has changed nothing, and never will.
    Refused,
    /// There was no answer, or one that leaves the outcome open.
    Unknown,
}

/// The time from a request to its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The moment just before the request was sent, as time since the start of the clients.
    pub begun: Duration,
    /// The moment just after the answer came, as time since the start of the clients.
    pub ended: Duration,
}

/// A write of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The name that is written.
    pub name: String,
    /// The new value of the name. Every write has a different one. `None` removes the name.
    pub value: Option<u64>,
    /// When the request of the write was sent, and when its answer came.
    pub span: Span,
    /// Whether the write was acknowledged or refused, or whether this is unknown.
    pub outcome: Outcome,
    /// The error message of a write that failed, for the report of a contradiction.
    pub error_message: String,
}

/// A read of all names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The host that answered.
    pub asked: String,
    /// When the request of the read was sent, and when its answer came.
    pub span: Span,
    /// Whether the answer was marked as possibly stale.
    pub may_be_old: bool,
    /// All names that existed according to the answer, with their values.
    pub found: BTreeMap<String, u64>,
}

/// All writes and reads of a test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// All writes. Writes of the same name are in the order in which they were made.
    pub writes: Vec<Write>,
    /// All reads, in any order.
    pub reads: Vec<Read>,
}

/// The history of one name, as numbered places. At place 0, the name does not exist yet. Place N is
/// the state in which the Nth write left the name. Refused writes are not counted.
#[derive(Debug, Default)]
struct Line<'h> {
    writes: Vec<&'h Write>,
    /// Pairs of a time and a place (a number of writes): by that time, at least so many writes of
    /// the name had taken effect. This is known because the last of these writes was acknowledged
    /// by then, or because a read without the mark `may_be_old` had shown its effect.
    reached: Vec<(Duration, usize)>,
}

impl Line<'_> {
    /// The name's value after its first `place` writes. `None` if the name does not exist then.
    fn value(&self, place: usize) -> Option<u64> {
        place
            .checked_sub(1)
            .and_then(|last| self.writes[last].value)
    }

    /// Notes that at least `place` writes of the name had taken effect by the time `at`. There are
    /// thousands of names and reads, so entries that say nothing beyond another entry are removed.
    fn reach(&mut self, at: Duration, place: usize) {
        if self
            .reached
            .iter()
            .any(|(known, there)| *known <= at && *there >= place)
        {
            return;
        }
        self.reached
            .retain(|(known, there)| *known < at || *there > place);
        self.reached.push((at, place));
    }

    /// The earliest state of the name that has the value `found` and that the read may have seen,
    /// as a place: the number of writes that led to this state. `None` if there is no such state,
    /// which is a contradiction.
    fn place(&self, found: Option<u64>, read: &Read) -> Option<usize> {
        let known = self.reached.iter().filter(|(at, _)| *at <= read.span.begun);
        let least = match read.may_be_old {
            true => 0,
            false => known.map(|(_, place)| *place).max().unwrap_or(0),
        };
        (least..=self.writes.len()).find(|place| {
            let begun = |last: usize| self.writes[last].span.begun <= read.span.ended;
            self.value(*place) == found && place.checked_sub(1).is_none_or(begun)
        })
    }
}

/// Describes all contradictions in a history: acknowledged writes that are lost, refused writes
/// that are visible, reads that return an older state than an earlier read, and names that no
/// client wrote. If an answer is marked as possibly stale, it only has to have been true for each
/// name at some time before it came.
pub fn contradictions(history: &History) -> Vec<String> {
    let mut lines = BTreeMap::<&str, Line<'_>>::new();
    for write in &history.writes {
        let line = lines.entry(&write.name).or_default();
        if write.outcome != Outcome::Refused {
            line.writes.push(write);
        }
        if write.outcome == Outcome::Acknowledged {
            line.reach(write.span.ended, line.writes.len());
        }
    }
    let mut reads: Vec<&Read> = history.reads.iter().collect();
    // Sorts by beginning, so that each read is checked after all reads that had ended before it
    // began.
    reads.sort_by_key(|read| (read.span.begun, read.span.ended));
    let mut wrong = Vec::new();
    for read in reads {
        let strange = read
            .found
            .keys()
            .filter(|name| !lines.contains_key(name.as_str()));
        wrong.extend(
            strange.map(|name| format!("{} has {name}, which no client wrote", read.asked)),
        );
        for (name, line) in &mut lines {
            let found = read.found.get(*name).copied();
            match line.place(found, read) {
                Some(place) if !read.may_be_old => line.reach(read.span.ended, place),
                Some(_) => {}
                None => wrong.push(complaint(name, found, line, read)),
            }
        }
    }
    wrong
}

fn complaint(name: &str, found: Option<u64>, line: &Line<'_>, read: &Read) -> String {
    let shown = |value: Option<u64>| value.map_or("absent".to_owned(), |value| value.to_string());
    let past: Vec<String> = line
        .writes
        .iter()
        .map(|w| {
            let (value, ended) = (shown(w.value), w.span.ended);
            format!(
                "{value} ({:?} at {ended:.3?} {})",
                w.outcome, w.error_message
            )
        })
        .collect();
    format!(
        "{} answers at {:.3?} that {name} is {}; its writes: {}; places reached: {:.3?}",
        read.asked,
        read.span.begun,
        shown(found),
        past.join(", "),
        line.reached
    )
}
