//! What a node knows about its load balancing targets: open TCP connections and outlier ejection.
//!
//! A target is one port of one task. The programs create and update the entries of `TARGETS`, and
//! a missing entry means an idle, healthy target. All times are seconds of `CLOCK_MONOTONIC`.

use crate::flow::{Flow, FlowKey, Origin, Phase};
use crate::headers::TCP;
use crate::service::Backend;

/// Entries of `TARGETS`.
pub const TARGET_ENTRIES: u32 = 32_768;

/// A value of `TARGETS`. Its key is a [`Backend`] with the port that connections go to.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Target {
    /// A [`Load`] in one word, so that CPUs can replace it atomically.
    pub load: u64,
    /// Whether it accepts connections.
    pub health: Health,
}

/// The open connections of a target, by the epoch in which they began. Counts saturate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Load {
    epoch: u32,
    current: u32,
    previous: u32,
    /// Those that began before the previous epoch.
    pub long_lived: u32,
}

impl Load {
    /// The length of an epoch. So a connection is long-lived after 2 to 4 s.
    pub const EPOCH_SECONDS: u32 = 2;
    const EPOCH_MASK: u32 = 0xfff;
    const RECENT_MAX: u32 = 0xffff;
    const LONG_LIVED_MAX: u32 = 0xf_ffff;

    /// Unpacks [`Target::load`], and ages its connections until `now`.
    #[inline(always)]
    pub fn at(word: u64, now: u32) -> Self {
        let (current, previous) = (u32::from(word as u16), u32::from((word >> 16) as u16));
        let long_lived = (word >> 32) as u32 & Self::LONG_LIVED_MAX;
        let epoch = now / Self::EPOCH_SECONDS;
        let (epoch, current, previous, long_lived) =
            match epoch.wrapping_sub((word >> 52) as u32) & Self::EPOCH_MASK {
                0 => (epoch, current, previous, long_lived),
                1 => (epoch, 0, current, long_lived + previous),
                // Another CPU has read the clock a moment later.
                Self::EPOCH_MASK if word as u32 != 0 => (epoch + 1, current, previous, long_lived),
                _ => (epoch, 0, 0, long_lived + previous + current),
            };
        Self {
            epoch,
            current,
            previous,
            long_lived,
        }
    }

    /// The value for [`Target::load`].
    #[inline(always)]
    pub fn packed(self) -> u64 {
        u64::from(self.epoch & Self::EPOCH_MASK) << 52
            | u64::from(self.long_lived.min(Self::LONG_LIVED_MAX)) << 32
            | u64::from(self.previous.min(Self::RECENT_MAX)) << 16
            | u64::from(self.current.min(Self::RECENT_MAX))
    }

    /// Counts a connection that began at `opened`, or takes it off if `begins` is false.
    #[inline(always)]
    pub fn count(&mut self, opened: u32, begins: bool) {
        let changed = |count: u32| (count + 2 * u32::from(begins)).saturating_sub(1);
        match self.epoch.saturating_sub(opened / Self::EPOCH_SECONDS) {
            0 => self.current = changed(self.current),
            1 => self.previous = changed(self.previous),
            _ => self.long_lived = changed(self.long_lived),
        }
    }

    /// The open connections that are not long-lived.
    #[inline(always)]
    pub fn recent(&self) -> u32 {
        self.current + self.previous
    }

    /// All open connections.
    #[inline(always)]
    pub fn total(&self) -> u32 {
        self.recent() + self.long_lived
    }
}

/// The outlier ejection state of a target. An accepted connection resets it to the default.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    /// New connections avoid the target before this second. Before its first ejection, it is the
    /// second in which the target first left a SYN unanswered: see [`Self::is_silent`].
    pub until: u32,
    /// Ejections in a row.
    pub ejections: u16,
    /// Failed connections in a row, up to the first ejection.
    pub failures: u8,
    /// 1 while the result of the trial connection is awaited.
    pub on_trial: u8,
}

impl Health {
    /// This many failures in a row eject a target.
    pub const FAILURES: u8 = 3;
    /// The length of the first ejection, and the time after which a trial without a result is
    /// repeated.
    pub const SECONDS: u32 = 5;
    /// Each further ejection is twice as long, this many times.
    const DOUBLINGS: u16 = 4;

    /// Whether new connections avoid the target.
    #[inline(always)]
    pub fn is_ejected(&self, now: u32) -> bool {
        now < self.until
    }

    /// Records that the target gets a new connection.
    #[inline(always)]
    pub fn connect(&mut self, now: u32) {
        if self.ejections != 0 && !self.is_ejected(now) {
            (self.on_trial, self.until) = (1, now + Self::SECONDS);
        }
    }

    /// Records a refused or unanswered connection. Those that were under way when the target was
    /// ejected do not prolong that.
    #[inline(always)]
    pub fn fail(&mut self, now: u32) {
        if self.ejections == 0 {
            self.failures += 1;
            if self.failures < Self::FAILURES {
                return;
            }
        } else if self.on_trial == 0 {
            return;
        }
        self.until = now + (Self::SECONDS << self.ejections.min(Self::DOUBLINGS));
        (self.on_trial, self.ejections) = (0, self.ejections.saturating_add(1));
    }

    /// Whether a SYN that was not answered within milliseconds is a failure. The target may only be
    /// busy, so it is one only if the target has accepted nothing for more than a second.
    #[inline(always)]
    pub fn is_silent(&self, now: u32) -> bool {
        self.until != 0 && (self.ejections != 0 || now > self.until + 1)
    }

    /// Records that all other backends are ejected too. Then this one is not an outlier, and must
    /// return as quickly as they do: the first to recover would otherwise get all the traffic.
    #[inline(always)]
    pub fn shorten(&mut self, now: u32) {
        (self.until, self.ejections) = (self.until.min(now + 1), self.ejections.min(1));
    }
}

/// The target that sends the replies with this key.
#[inline(always)]
pub const fn target_of(replies: &FlowKey) -> Backend {
    Backend {
        vni: replies.vni,
        address: replies.source,
        port: replies.source_port,
        reserved: 0,
    }
}

/// Whether `flow` is for the replies of a TCP connection that this node has balanced.
#[inline(always)]
pub const fn is_balanced(protocol: u8, flow: &Flow) -> bool {
    protocol == TCP && flow.origin == Origin::Reply as u8 && flow.service != 0
}

/// Whether a balanced connection counts as open, by the phase and flags of its replies' flow. A
/// client's FIN does not end it, because the task may still be working on the request. But with
/// direct server return, that FIN is the only one that this node sees.
#[inline(always)]
pub const fn is_open(phase: u8, flags: u8) -> bool {
    match flags & Flow::BYPASSED {
        0 => phase != Phase::Closed as u8 && flags & Flow::ENDED == 0,
        _ => phase < Phase::Closing as u8,
    }
}

/// Whether the target has yet to accept or refuse a connection, by the same two fields.
#[inline(always)]
pub const fn awaits_target(phase: u8, flags: u8) -> bool {
    phase == Phase::Opening as u8 && flags & Flow::SAW_SYN != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(word: u64, now: u32, opened: u32, begins: bool) -> u64 {
        let mut load = Load::at(word, now);
        load.count(opened, begins);
        load.packed()
    }

    #[test]
    fn connection_ages_and_is_taken_off_at_any_age_also_when_the_epoch_wraps() {
        for start in [2, 100, 8188, 8190, 8192] {
            let word = counted(0, start, start, true);
            for age in 0..10 {
                let (now, load) = (start + age, Load::at(word, start + age));
                assert_eq!((load.total(), load.recent()), (1, u32::from(age < 4)));
                assert_eq!(Load::at(counted(word, now, start, false), now).total(), 0);
            }
            assert_eq!(Load::at(word, start - 1).recent(), 1, "an earlier clock");
        }
    }

    #[test]
    fn counts_neither_become_negative_nor_wrap() {
        assert_eq!(Load::at(counted(0, 10, 10, false), 10).total(), 0);
        let full = (0..70_000).fold(0, |word, _| counted(word, 10, 10, true));
        assert_eq!(Load::at(full, 10).total(), 65_535);
    }

    #[test]
    fn only_a_failed_trial_doubles_the_ejection_up_to_80_seconds() {
        let (mut health, mut now) = (Health::default(), 100);
        health.fail(now);
        health.fail(now);
        for seconds in [5, 10, 20, 40, 80, 80] {
            assert!(!health.is_ejected(now));
            health.connect(now);
            health.fail(now);
            health.fail(now + 1);
            now += seconds;
            assert_eq!(health.until, now);
        }
    }
}
