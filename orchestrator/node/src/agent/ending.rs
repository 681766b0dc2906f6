//! Containers that got the signal that ends them. An engine shows them as running until they have
//! ended, but they may serve no new clients any more.

use std::time::Duration;

use orch_core::objects::Task;
use orch_core::tasks::agent::{Container, ContainerState, Health};
use tokio::time::Instant;

/// The grace period of tasks that have none of their own.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// Time that the engine needs after the grace period, for SIGKILL and for cleaning up.
const CLEANING_UP: Duration = Duration::from_secs(2);

/// A process that is expected to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ending {
    pid: i64,
    /// A process that is still there at this time has ignored the signal.
    pub until: Instant,
}

impl Ending {
    /// Notes that a task's container got a signal. `None` if it goes on as before.
    pub fn note(
        container: &mut Container,
        task: Option<&Task>,
        signal: i32,
        now: Instant,
    ) -> Option<Self> {
        container.signalled(signal);
        Self::of(container, task, now)
    }

    /// The end of a task's container that got the signal before `now`.
    pub fn of(container: &Container, task: Option<&Task>, now: Instant) -> Option<Self> {
        let ContainerState::Running {
            pid,
            health: Health::Ending,
        } = container.state
        else {
            return None;
        };
        let grace = task.and_then(Task::grace_period);
        let until = now.checked_add(grace.unwrap_or(DEFAULT_GRACE) + CLEANING_UP)?;
        Some(Self { pid, until })
    }

    /// Whether this is still so in a newer observation of the container.
    pub fn concerns(self, container: &Container, now: Instant) -> bool {
        let is_same =
            matches!(container.state, ContainerState::Running { pid, .. } if pid == self.pid);
        is_same && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(pid: i64) -> Container {
        Container {
            id: "c".to_owned(),
            hostname: String::new(),
            stop_signal: Some(15),
            writes_to_volume: false,
            state: ContainerState::Running {
                pid,
                health: Health::Unchecked,
            },
        }
    }

    #[test]
    fn container_counts_as_ending_until_it_restarts_or_its_grace_period_has_passed() {
        let now = Instant::now();
        let ending = Ending::note(&mut container(7), None, 15, now).unwrap();
        let later = now + Duration::from_secs(9);
        assert!(ending.concerns(&container(7), later));
        assert!(!ending.concerns(&container(8), later), "it has restarted");
        let at_last = now + DEFAULT_GRACE + CLEANING_UP;
        assert!(!ending.concerns(&container(7), at_last), "it goes on");
        assert_eq!(Ending::note(&mut container(7), None, 1, now), None);
    }
}
