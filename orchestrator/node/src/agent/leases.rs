//! Renews the leases of this node's volumes, and gives the data plane their deadlines.
//!
//! Only a session's assignments count here. The saved one may be older than a lease, and must not
//! lift a fence.

use std::time::Duration;

use anyhow::Result;
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::lease::Lease;
use orch_core::volumes::lease::Renewal;
use orch_dataplane::lease_clock;
use orchd_link::ManagerClient;
use orchd_loops::round;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::netplane::{NetPlane, NetPlaneError};

/// Renewals within the length of a lease.
const RENEWALS: u32 = 10;
const MAX_PERIOD: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The handles of the loop.
#[derive(Clone)]
pub(super) struct Leases {
    pub node: NodeId,
    pub plane: NetPlane,
    pub client: ManagerClient,
    pub assignments: watch::Receiver<Option<Assignment>>,
    pub renewal: watch::Sender<Renewal>,
}

impl Leases {
    /// Ends with the link.
    pub async fn keep(self) {
        tokio::select! {
            () = self.follow_tasks() => {}
            () = self.keep_renewing() => {}
        }
    }

    /// A new task gets its deadline without waiting for a renewal.
    async fn follow_tasks(&self) {
        let (mut assignments, mut known) = (self.assignments.clone(), None);
        assignments.mark_changed();
        while assignments.changed().await.is_ok() {
            let fences = (assignments.borrow_and_update().as_ref())
                .map(|assignment| assignment.fences(&Renewal::default()));
            if fences != known && round(self.enforce()).await.is_ok() {
                known = fences;
            }
        }
    }

    async fn keep_renewing(&self) {
        let (mut assignments, mut was_failing) = (self.assignments.clone(), false);
        loop {
            let held = self.held(assignments.borrow().as_ref());
            let mut pause = Duration::MAX;
            if let Some(length) = held.iter().map(|lease| lease.terms.after).min() {
                let error = round(self.renew()).await.err();
                if let Some(error) = error.as_ref().filter(|_| !was_failing) {
                    tracing::warn!(%error, ?length, "cannot renew leases; tasks will go silent");
                }
                was_failing = error.is_some();
                pause = error.map_or(MAX_PERIOD.min(length / RENEWALS), |_| RETRY_DELAY);
            }
            let changed = assignments.wait_for(|next| self.held(next.as_ref()) != held);
            if let Ok(Err(_)) = timeout(pause, changed).await {
                return;
            }
        }
    }

    fn held(&self, assignment: Option<&Assignment>) -> Vec<Lease> {
        let volumes = assignment
            .into_iter()
            .flat_map(|known| known.volumes.values());
        let own = volumes.filter(|volume| volume.owner() == Some(&self.node));
        own.filter_map(|volume| volume.lease.clone()).collect()
    }

    async fn renew(&self) -> Result<()> {
        let sent_at = lease_clock();
        let grants = self.client.renew_leases().await?;
        let renewal = Renewal { sent_at, grants };
        let reports = (self.assignments.borrow().as_ref())
            .map(|assignment| renewal.confirmations(&assignment.volumes))
            .unwrap_or_default();
        self.renewal.send_replace(renewal);
        if self.enforce().await? && !reports.is_empty() {
            self.client.report_storage(&reports).await?;
        }
        Ok(())
    }

    /// Returns whether the programs have the deadlines. These are computed on the data plane's
    /// thread, so that older ones never overtake newer ones.
    async fn enforce(&self) -> Result<bool, NetPlaneError> {
        let (assignments, renewal) = (self.assignments.clone(), self.renewal.subscribe());
        let enforcing = self.plane.look(move |plane| {
            let fences = (assignments.borrow().as_ref())
                .map(|assignment| assignment.fences(&renewal.borrow()));
            fences.map_or(Ok(false), |fences| plane.set_fences(fences))
        });
        enforcing.await
    }
}
