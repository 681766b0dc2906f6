//! This node's part in letting stacks sleep: tells the leader who uses them, and who waits.
//!
//! These are three loops, so that neither a slow engine nor a slow leader delays a held packet.

mod backlog;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::projects::sleep::ActivityReport;
use orchd_link::ManagerClient;
use orchd_loops::{Loops, round};
use tokio::sync::watch;

use crate::engine::Engine;
use crate::netplane::NetPlane;

/// The pause before a report is repeated that has failed, or that a new leader would need at once.
const REPEAT: Duration = Duration::from_millis(500);

/// Starts the loops.
pub fn start(
    loops: &mut Loops,
    (node, engine): (&NodeId, &Engine),
    plane: &NetPlane,
    client: &ManagerClient,
    assigned: &watch::Receiver<Option<Arc<Assignment>>>,
) {
    let (holding, waiting) = watch::channel(ActivityReport::new());
    let (surveyed, connected) = watch::channel(ActivityReport::new());
    loops.keep(
        "held packets",
        (plane.clone(), holding),
        |(plane, holding)| backlog::serve(plane, holding),
    );
    let survey = survey::Survey {
        node: node.clone(),
        engine: engine.clone(),
        plane: plane.clone(),
        assigned: assigned.clone(),
        report: surveyed,
    };
    loops.start("clients of stacks", survey);
    let handles = (client.clone(), connected, waiting);
    loops.keep(
        "activity reports",
        handles,
        |(client, connected, waiting)| report(client, connected, waiting),
    );
}

async fn report(
    client: ManagerClient,
    mut connected: watch::Receiver<ActivityReport>,
    mut waiting: watch::Receiver<ActivityReport>,
) {
    let mut repeats = false;
    loop {
        tokio::select! {
            Ok(()) = connected.changed() => {}
            Ok(()) = waiting.changed() => {}
            () = tokio::time::sleep(REPEAT), if repeats => {}
            else => return,
        }
        let mut report = connected.borrow_and_update().clone();
        report.extend(waiting.borrow_and_update().clone());
        repeats = report.values().any(|activity| activity.is_holding);
        if let Err(error) = round(client.report_activity(&report)).await {
            tracing::debug!(%error, "the clients of sleeping stacks are not reported yet");
            repeats = true;
        }
    }
}
