//! A rate limit whose whole state is one point in time.

use crate::state::shared::Shared;

/// Allows `burst` events at once, and after that one in every `interval` nanoseconds.
pub struct Limit {
    pub burst: u64,
    pub interval: u64,
}

impl Limit {
    /// Whether the limit allows one more event now. If so, the event is counted in `used`: the time
    /// from which a full burst is allowed again.
    #[inline(always)]
    pub fn takes(&self, used: Shared<u64>, now: u64) -> bool {
        let until = used.get();
        if until > now + self.burst.wrapping_sub(1) * self.interval {
            return false;
        }
        // Another CPU may write the same field at the same time. Then one event is not counted.
        used.set(until.max(now) + self.interval);
        true
    }
}
