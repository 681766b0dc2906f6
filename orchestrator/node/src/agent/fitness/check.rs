//! Turns the outcomes of a repeated probe into a status.
//!
//! Time is counted in timer steps and not read from a clock. So the time in which orchd itself did
//! not run, on a suspended or overloaded host, does not count against what it probes.

use std::pin::pin;
use std::time::Duration;

use orch_core::cluster::fitness::HostFault;
use orchd_loops::{Round, tick};
use tokio::sync::watch;

/// The unit in which time is counted, and the pause after a failed probe.
pub(super) const STEP: Duration = Duration::from_secs(1);
/// The pause after a successful probe.
const PERIOD: Duration = Duration::from_secs(2);
/// Time for which probes must keep failing before that is a fault.
const ERROR_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// The last probe succeeded.
    Passing,
    /// No probe has returned yet, or they have been late or failing for a short time only.
    Unknown,
    /// No probe has succeeded for too long.
    Failing(HostFault),
}

impl Status {
    /// The worse of the two; `self` if both are failing.
    pub(super) fn or_worse(self, other: Self) -> Self {
        match (&self, &other) {
            (Self::Failing(_), _) | (_, Self::Passing) => self,
            _ => other,
        }
    }

    pub(super) fn fault(self) -> Option<HostFault> {
        match self {
            Self::Failing(fault) => Some(fault),
            Self::Passing | Self::Unknown => None,
        }
    }
}

/// The history of one probe.
#[derive(Clone)]
pub(super) struct Check {
    timeout: Duration,
    /// Time since the start of the first probe that did not succeed.
    age: Duration,
    status: watch::Sender<Status>,
}

impl Check {
    /// A check that fails when a probe has not returned after `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            age: Duration::ZERO,
            status: watch::Sender::new(Status::Unknown),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Waits for a probe, however long it takes, and returns whether it succeeded. The cause of a
    /// fault is the probe's error, or `hanging` while it has not returned.
    pub(super) async fn run(
        &mut self,
        hanging: &str,
        probe: impl Future<Output = Result<(), String>>,
    ) -> bool {
        // A probe that hangs is a fault of what it probes.
        let _round = Round::begin_long();
        let mut probe = pin!(probe);
        loop {
            match tokio::time::timeout(STEP, &mut probe).await {
                Ok(outcome) => return self.record(outcome),
                Err(_) => {
                    self.age += STEP;
                    self.suspect(hanging.to_owned(), self.timeout);
                }
            }
        }
    }

    /// Takes the outcome of a probe, and returns whether it succeeded.
    pub(super) fn record(&mut self, outcome: Result<(), String>) -> bool {
        let Err(cause) = outcome else {
            self.age = Duration::ZERO;
            self.status.send_replace(Status::Passing);
            return true;
        };
        self.suspect(cause, ERROR_TIMEOUT);
        self.age += STEP;
        false
    }

    /// Waits until the next probe is due.
    pub(super) async fn pause(&self) {
        match self.age.is_zero() {
            true => tick::wait(PERIOD).await,
            false => tokio::time::sleep(STEP).await,
        }
    }

    fn suspect(&self, cause: String, timeout: Duration) {
        let age = self.age;
        self.status.send_modify(|status| {
            *status = match age >= timeout || matches!(status, Status::Failing(_)) {
                true => Status::Failing(HostFault { cause, age }),
                false => Status::Unknown,
            };
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn hanging_probe_is_a_fault_only_after_the_timeout() {
        let mut check = Check::new(2 * STEP);
        let mut status = check.subscribe();
        let until_failing = async {
            let failing = status.wait_for(|status| *status != Status::Unknown).await;
            assert_eq!(failing.unwrap().clone().fault().unwrap().age, 2 * STEP);
            Ok(())
        };
        assert!(check.run("hangs", until_failing).await);
        assert_eq!(*status.borrow(), Status::Passing);
    }

    #[test]
    fn only_consecutive_errors_are_a_fault() {
        let mut check = Check::new(TIMEOUT);
        for (errors, is_fault) in [(3, false), (3, false), (4, true), (0, false)] {
            check.record(Ok(()));
            for _ in 0..errors {
                check.record(Err("refused".to_owned()));
            }
            assert_eq!(check.status.borrow().clone().fault().is_some(), is_fault);
        }
    }
}
