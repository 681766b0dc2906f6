//! The pause between attempts that keep failing.

use std::time::Duration;

/// A pause that doubles, up to a limit.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    pause: Duration,
}

impl Backoff {
    /// Begins with the pause `first`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            pause: first,
        }
    }

    /// The time until the next attempt.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Doubles the pause.
    pub fn grow(&mut self) {
        self.pause = (self.pause * 2).min(self.longest);
    }

    /// Returns to the first pause.
    pub fn reset(&mut self) {
        self.pause = self.first;
    }

    /// Sleeps for the pause, and doubles it.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.pause).await;
        self.grow();
    }
}
