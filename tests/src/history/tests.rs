//! Checks of made-up histories, some with contradictions and some without.

use std::time::Duration;

use super::*;

fn span(begun: u64, ended: u64) -> Span {
    Span {
        begun: Duration::from_secs(begun),
        ended: Duration::from_secs(ended),
    }
}

fn write(value: Option<u64>, at: (u64, u64), outcome: Outcome) -> Write {
    Write {
        name: "web".to_owned(),
        value,
        span: span(at.0, at.1),
        outcome,
        error_message: String::new(),
    }
}

fn read(value: Option<u64>, at: (u64, u64)) -> Read {
    Read {
        asked: "n1".to_owned(),
        span: span(at.0, at.1),
        may_be_old: false,
        found: value
            .map(|value| ("web".to_owned(), value))
            .into_iter()
            .collect(),
    }
}

fn old(value: Option<u64>, at: (u64, u64)) -> Read {
    Read {
        may_be_old: true,
        ..read(value, at)
    }
}

/// The number of contradictions in a history of these writes and reads.
fn wrong(writes: &[Write], reads: &[Read]) -> usize {
    let history = History {
        writes: writes.to_vec(),
        reads: reads.to_vec(),
    };
    contradictions(&history).len()
}

use Outcome::{Acknowledged, Refused, Unknown};

#[test]
fn current_read_that_misses_an_earlier_acknowledged_write_is_a_contradiction() {
    let writes = [write(Some(1), (0, 2), Acknowledged)];
    assert_eq!(wrong(&writes, &[read(Some(1), (3, 4))]), 0);
    assert_eq!(wrong(&writes, &[read(None, (3, 4))]), 1, "it is lost");
    // A read that overlaps with a write may find the state before or after that write.
    assert_eq!(wrong(&writes, &[read(None, (1, 4))]), 0);
    assert_eq!(wrong(&writes, &[read(Some(1), (1, 1))]), 0);
}

#[test]
fn current_read_of_an_overwritten_or_removed_value_is_a_contradiction() {
    let writes = [
        write(Some(1), (0, 1), Acknowledged),
        write(Some(2), (2, 3), Acknowledged),
        write(None, (6, 7), Acknowledged),
    ];
    assert_eq!(
        wrong(&writes, &[read(Some(2), (4, 5)), read(None, (8, 9))]),
        0
    );
    assert_eq!(wrong(&writes, &[read(Some(1), (4, 5))]), 1, "it went back");
    assert_eq!(wrong(&writes, &[read(Some(2), (8, 9))]), 1, "it came back");
    assert_eq!(wrong(&writes, &[read(None, (4, 5))]), 1, "removed too soon");
}

#[test]
fn read_of_a_refused_write_is_a_contradiction() {
    let writes = [
        write(Some(1), (0, 1), Acknowledged),
        write(Some(2), (2, 3), Refused),
    ];
    assert_eq!(wrong(&writes, &[read(Some(1), (4, 5))]), 0);
    assert_eq!(wrong(&writes, &[read(Some(2), (4, 5))]), 1);
    assert_eq!(
        wrong(&writes, &[old(Some(2), (4, 5))]),
        1,
        "not even in an answer that may be stale"
    );
}

#[test]
fn write_of_unknown_outcome_that_disappears_after_a_read_is_a_contradiction() {
    let writes = [
        write(Some(1), (0, 1), Acknowledged),
        write(Some(2), (2, 3), Unknown),
    ];
    let (before, after) = (read(Some(1), (4, 5)), read(Some(2), (6, 7)));
    assert_eq!(wrong(&writes, &[before.clone(), after.clone()]), 0);
    let back = read(Some(1), (8, 9));
    assert_eq!(wrong(&writes, &[before, after, back]), 1);
}

#[test]
fn current_read_of_an_older_value_than_an_earlier_read_is_a_contradiction() {
    let writes = [
        write(Some(1), (0, 1), Acknowledged),
        write(Some(2), (2, 9), Acknowledged),
    ];
    let reads = [read(Some(2), (3, 4)), read(Some(1), (5, 6))];
    assert_eq!(wrong(&writes, &reads), 1);
    // Reads that overlap in time may find the old and the new value in any order.
    let reads = [read(Some(2), (3, 5)), read(Some(1), (4, 6))];
    assert_eq!(wrong(&writes, &reads), 0);
}

#[test]
fn read_marked_as_possibly_stale_is_a_contradiction_if_its_value_was_not_written_yet() {
    let writes = [
        write(Some(1), (0, 1), Acknowledged),
        write(Some(2), (2, 3), Acknowledged),
    ];
    assert_eq!(
        wrong(&writes, &[old(Some(1), (4, 5)), read(Some(2), (6, 7))]),
        0
    );
    assert_eq!(wrong(&writes, &[old(Some(7), (4, 5))]), 1);
    assert_eq!(
        wrong(&writes, &[old(Some(2), (0, 1))]),
        1,
        "not written yet"
    );
}

#[test]
fn read_of_a_value_that_was_never_written_is_a_contradiction() {
    assert_eq!(wrong(&[], &[read(Some(1), (0, 1))]), 1);
}
