//! The driver of the daemon's background loops. Each has a name, and a status in one list for the
//! whole process.
//!
//! | Module | Subject |
//! |---|---|
//! | `driver` | starts loops, and starts them again after a panic |
//! | `rounds` | what a loop is doing: its rounds and its panics |
//! | `status` | the list, and when a loop counts as hanging or as recovered |
//! | `backoff` | the pause between attempts that keep failing |
//! | [`tick`] | the shared tick of periodic work |
//! | [`panics`] | what a panic fails |

mod backoff;
mod driver;
pub mod panics;
mod rounds;
mod status;
#[cfg(test)]
mod tests;
pub mod tick;

pub use backoff::Backoff;
pub use driver::{Loop, Loops, Periodic, keep, supervise};
pub use rounds::{Round, long_round, observe, observe_now, round};
pub use status::{LastRound, Status, Statuses, statuses, watchdog};
