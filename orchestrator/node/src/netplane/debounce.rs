//! Decides when to check the host's network again.
//!
//! A program that changes one thing often changes several, and orchd's own repairs are changes too.
//! Another program may even undo each of them at once. So a check comes a moment after the first
//! notification, and the checks become rarer while notifications keep coming.

use std::time::Duration;

use tokio::time::Instant;

/// Time from a notification to the check, in which related ones arrive.
const SETTLE: Duration = Duration::from_millis(50);
/// Longest time between two checks while notifications keep coming.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Decides when the next check is due.
#[derive(Debug)]
pub(super) struct Debounce {
    /// When the next check is due; `None` without a reason for one.
    due: Option<Instant>,
    /// When the last check was, and the shortest time until the next one.
    last: Option<(Instant, Duration)>,
}

impl Debounce {
    /// No check is due.
    pub const fn new() -> Self {
        Self {
            due: None,
            last: None,
        }
    }

    /// When the next check is due.
    pub const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Something has changed, or a check has failed.
    pub fn notice(&mut self, now: Instant) {
        let earliest = self.last.map_or(now, |(last, pause)| last + pause);
        self.due.get_or_insert(earliest.max(now + SETTLE));
    }

    /// Something has changed that cannot wait for a long pause.
    pub fn hurry(&mut self, now: Instant) {
        let soonest = self.last.map_or(now, |(last, _)| now.max(last + SETTLE));
        self.due = Some(self.due.map_or(soonest, |due| due.min(soonest)));
    }

    /// The check that was due begins.
    pub fn start(&mut self, now: Instant) {
        self.due = None;
        let pause = match self.last {
            Some((last, pause)) if now < last + 2 * PAUSE_MAX => (2 * pause).min(PAUSE_MAX),
            _ => SETTLE,
        };
        self.last = Some((now, pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of checks in a minute in which a notification comes every `period`.
    fn looks_in_a_minute(period: Duration) -> u32 {
        let start = Instant::now();
        let (mut looks, mut count, mut now) = (Debounce::new(), 0, start);
        while now < start + Duration::from_secs(60) {
            if looks.due().is_some_and(|due| due <= now) {
                looks.start(now);
                count += 1;
            }
            looks.notice(now);
            now += period;
        }
        count
    }

    #[test]
    fn check_of_the_data_plane_is_due_shortly_after_the_first_change() {
        let now = Instant::now();
        let mut looks = Debounce::new();
        assert_eq!(looks.due(), None);
        looks.notice(now);
        looks.notice(now + SETTLE / 2);
        assert_eq!(looks.due(), Some(now + SETTLE));
        looks.start(now + SETTLE);
        assert_eq!(looks.due(), None);
    }

    #[test]
    fn change_of_an_uplink_does_not_wait_for_the_pause() {
        let (now, mut looks) = (Instant::now(), Debounce::new());
        (0..10).for_each(|_| looks.start(now));
        looks.notice(now);
        assert_eq!(looks.due(), Some(now + PAUSE_MAX));
        looks.hurry(now);
        assert_eq!(looks.due(), Some(now + SETTLE));
    }

    #[test]
    fn constant_changes_cause_fewer_than_25_checks_a_minute() {
        let count = looks_in_a_minute(Duration::from_millis(1));
        assert!((12..25).contains(&count), "{count}");
        // After a quiet time, the pauses are short again.
        let count = looks_in_a_minute(Duration::from_secs(20));
        assert_eq!(count, 2);
    }
}
