//! Keeps a node that has lost a volume's lease from changing its repository.

use std::time::Duration;

use anyhow::{Result, bail};
use orch_dataplane::lease_clock;
use tokio::time::{sleep, timeout};

use super::Volumes;

/// tokio's clock stops during a suspend, so the end of a lease is polled.
const POLL_PERIOD: Duration = Duration::from_millis(250);
/// How long work waits for the first renewal after a start of orchd.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);

impl Volumes {
    /// Whether this node holds a volume's lease, or needs none.
    pub(super) fn has_lease(&self, name: &str) -> bool {
        let assignment = self.assignment();
        let record = assignment.volumes.get(name);
        record.is_none_or(|record| self.renewal.borrow().permits(record, lease_clock()))
    }

    /// Runs `work` only while this node holds the leases of these volumes.
    pub(super) async fn under_lease(
        &self,
        names: Vec<&String>,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let missing = || names.iter().find(|name| !self.has_lease(name));
        let renewed = async {
            while missing().is_some() {
                sleep(POLL_PERIOD).await;
            }
        };
        timeout(RENEWAL_TIMEOUT, renewed).await.ok();
        let mut work = std::pin::pin!(work);
        loop {
            if let Some(name) = missing() {
                bail!("the lease of volume {name} has run out: check the managers' quorum");
            }
            // The timer goes first, so that a process that was stopped checks before it continues.
            tokio::select! {
                biased;
                () = sleep(POLL_PERIOD) => {}
                result = &mut work => return result,
            }
        }
    }
}
