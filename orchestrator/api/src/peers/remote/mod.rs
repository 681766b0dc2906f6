//! The containers of other hosts: exec, attach, cp, logs, top, stats and inspect.
//!
//! A manager carries the engine's HTTP over a connection that the task's host opens for it. The
//! orchd there checks the request again, and passes it to its engine like one of its own clients'.
//!
//! | Module | Subject |
//! |---|---|
//! | `action` | the requests that are carried |
//! | `manager`, `ending`, `input` | the side of the manager that a client has asked |
//! | `host` | the side of the task's host |
//! | `audit` | the lines in the logs of both |
//! | `find` | the names that orchctl accepts |

mod action;
mod audit;
mod ending;
mod find;
mod host;
mod input;
mod manager;
#[cfg(test)]
mod tests;

pub use find::find;
pub use host::{answer, answer_managers};
pub use manager::divert;

/// Time in which a manager's own engine has to say whether it has a container or an image. If it
/// hangs, the containers of other hosts can still be reached.
const GLANCE: std::time::Duration = std::time::Duration::from_secs(5);
