//! Runs `--address-hook` on the holder of a floating IP.
//!
//! The hook is repeated after it has succeeded, because a late call of the previous holder may
//! still take effect. It runs only while a session confirms that this node is the holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_core::objects::floating::{Claim, Obstacle};
use orchd_link::ManagerClient;
use orchd_loops::{keep, long_round};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Failures after which another node should try.
const ATTEMPTS: u32 = 3;
/// The pauses begin with these, and double up to [`LONGEST_PAUSE`].
const AFTER_FAILURE: Duration = Duration::from_secs(1);
const AFTER_SUCCESS: Duration = Duration::from_secs(4);
/// Also the time for which a node whose hook has failed is passed over.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The hook's part of a node's report on an address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub obstacle: Option<Obstacle>,
    pub claim: Option<(u32, Claim)>,
}

pub(super) type Outcomes = watch::Sender<BTreeMap<IpAddr, Outcome>>;

#[derive(Clone)]
pub(super) struct Hook {
    pub path: PathBuf,
    pub timeout: Duration,
    pub client: ManagerClient,
    pub outcomes: Outcomes,
}

impl Hook {
    /// Acquires an address again and again, until the guard is dropped.
    pub fn start(&self, (address, epoch): (IpAddr, u32)) -> DropGuard {
        let (hook, ended) = (self.clone(), CancellationToken::new());
        let guard = ended.clone().drop_guard();
        tokio::spawn(async move {
            let repeating = keep("address hooks", hook.clone(), move |hook| async move {
                hook.repeat(address, epoch).await
            });
            ended.run_until_cancelled(repeating).await;
            tokio::time::sleep(LONGEST_PAUSE).await;
            hook.outcomes.send_if_modified(|all| {
                let claim = all.get(&address).and_then(|outcome| outcome.claim.as_ref());
                claim.is_some_and(|(last, _)| *last == epoch) && all.remove(&address).is_some()
            });
        });
        guard
    }

    async fn repeat(&self, address: IpAddr, epoch: u32) {
        let mut attempts = Attempts::default();
        loop {
            self.client.connected_at_last().await;
            let arguments = ["acquire", &address.to_string()];
            let result = long_round(crate::hook::run(&self.path, &arguments, self.timeout)).await;
            if let Err(error) = &result {
                tracing::warn!(%address, error, "the address hook has failed");
            }
            let (outcome, pause) = attempts.record(epoch, result);
            self.outcomes
                .send_modify(|all| drop(all.insert(address, outcome)));
            tokio::time::sleep(pause).await;
        }
    }
}

/// The runs of the hook in one epoch.
#[derive(Default)]
struct Attempts {
    successes: u32,
    /// Since the last success.
    failures: u32,
}

impl Attempts {
    /// Returns what to report about a run, and the pause before the next one.
    fn record(&mut self, epoch: u32, result: Result<(), String>) -> (Outcome, Duration) {
        let (claim, obstacle, first, count) = match result {
            Ok(()) => {
                (self.successes, self.failures) = (self.successes.saturating_add(1), 0);
                (Claim::Held, None, AFTER_SUCCESS, self.successes)
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                // Once the address is here, an outage of the cloud's API is no reason to move it.
                let gives_up = self.successes == 0 && self.failures >= ATTEMPTS;
                let obstacle = gives_up.then(|| Obstacle::HookFailed(error.clone()));
                (Claim::Failed(error), obstacle, AFTER_FAILURE, self.failures)
            }
        };
        let pause = first.saturating_mul(2_u32.saturating_pow(count - 1));
        let claim = Some((epoch, claim));
        (Outcome { obstacle, claim }, pause.min(LONGEST_PAUSE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each run: whether the node gives the address up, and the pause in seconds.
    fn after<const N: usize>(successes: [bool; N]) -> [(bool, u64); N] {
        let mut attempts = Attempts::default();
        successes.map(|is_success| {
            let result = is_success.then_some(()).ok_or_else(String::new);
            let (outcome, pause) = attempts.record(1, result);
            (outcome.obstacle.is_some(), pause.as_secs())
        })
    }

    #[test]
    fn third_failure_gives_an_address_up_unless_it_has_arrived() {
        assert_eq!(after([false; 3]), [(false, 1), (false, 2), (true, 4)]);
        assert_eq!(after([true, false, false, false])[3], (false, 4));
        assert_eq!(after([true; 100])[99], (false, 60));
    }
}
