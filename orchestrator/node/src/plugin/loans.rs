//! Keeps the managers' record of lent addresses up to date.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orchd_loops::Round;

use super::Node;
use super::ledger::{Lease, LeaseState, Records};
use crate::engine::Engine;

/// Pause before the next call to managers that did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Reports this node's loans to the managers once, and then returns each loan that is released.
/// Never ends by itself.
pub async fn keep_loans(node: Arc<Node>, engine: Engine) {
    while !report_live_loans(&node).await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    node.loans_known.send_replace(true);
    loop {
        if give_back_released(&node, &engine).await {
            node.loan_released.notified().await;
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Reports this node's loans. Returns whether the managers have taken the report.
async fn report_live_loans(node: &Node) -> bool {
    let live = live_loans(&node.ledger.records());
    match node.manager.sync_attachments(live).await {
        Ok(()) => true,
        Err(error) => {
            tracing::debug!(%error, "the managers do not know this node's attachments yet");
            false
        }
    }
}

/// Returns released loans. Returns whether none is left. Waits while the engine stops or starts and
/// does not answer: its containers then need their addresses again, maybe when no manager can be
/// reached.
async fn give_back_released(node: &Node, engine: &Engine) -> bool {
    node.manager.connected_at_last().await;
    while engine.is_up().await {
        let _round = Round::begin();
        let name = match node.ledger.change(Records::give_back).await {
            Ok(Some(name)) => name,
            Ok(None) => return true,
            Err(_) => return false,
        };
        if let Err(error) = node.manager.detach(name.clone()).await {
            tracing::debug!(%error, "an address cannot be given back yet");
            return false;
        }
        let returned = move |records: &mut Records| records.leases.remove(&name);
        if let Err(error) = node.ledger.change(returned).await {
            tracing::error!(%error, "cannot delete the record of a released address");
            return false;
        }
    }
    false
}

/// Names of the loans that are not being returned.
fn live_loans(records: &Records) -> BTreeSet<String> {
    let live = |lease: &Lease| lease.state != LeaseState::Released;
    let leases = records.leases.iter().filter(|(_, lease)| live(lease));
    leases.map(|(name, _)| name.clone()).collect()
}
