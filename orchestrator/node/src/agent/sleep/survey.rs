//! Finds the outside connections and the shells of sleep groups. Idle while all of them sleep.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::{SleepGate, SleepPhase};
use orch_core::objects::sleep::Client;
use orch_core::objects::task::TaskOwner;
use orch_core::projects::sleep::{self, Activity, ActivityReport, REPORT_PERIOD};
use orchd_loops::{Loop, round};
use tokio::sync::watch;

use crate::engine::Engine;
use crate::netplane::{Applied, NetPlane};

/// The time for a packet that was let through before a closing to get its flow.
const IN_FLIGHT: Duration = Duration::from_millis(50);

/// The loop.
pub struct Survey {
    pub node: NodeId,
    pub engine: Engine,
    pub plane: NetPlane,
    pub assigned: watch::Receiver<Option<Arc<Assignment>>>,
    pub report: watch::Sender<ActivityReport>,
}

impl Loop for Survey {
    async fn run(&mut self) {
        let (mut applied, mut last) = (self.plane.applied(), Instant::now());
        loop {
            let network = applied.borrow_and_update().clone().unwrap_or_default();
            if !network.sleep.is_empty() {
                tokio::time::sleep(IN_FLIGHT).await;
                let since = std::mem::replace(&mut last, Instant::now());
                match round(self.survey(&network, since)).await {
                    Ok(report) => drop(self.report.send_replace(report)),
                    Err(error) => tracing::warn!(%error, "cannot tell whether stacks are idle"),
                }
            }
            let (is_busy, confirmed) = (has_tasks(&network), closings(&network));
            let is_due = |next: &Option<Applied>| {
                next.as_ref().is_some_and(|next| {
                    has_tasks(next) != is_busy || !closings(next).is_subset(&confirmed)
                })
            };
            tokio::select! {
                due = applied.wait_for(is_due) => if due.is_err() {
                    return;
                },
                () = tokio::time::sleep(REPORT_PERIOD), if is_busy => {}
            }
        }
    }
}

impl Survey {
    async fn survey(&self, network: &Applied, since: Instant) -> anyhow::Result<ActivityReport> {
        let clients = self.plane.look(|plane| Ok(plane.sleeper_clients())).await?;
        let visits = tokio::task::spawn_blocking(move || clients.read()).await??;
        // Flows count whole seconds.
        let period = since.elapsed() + Duration::from_secs(1);
        let mut report = sleep::outside_activity(network, visits, period);
        // Asking the engine is expensive, so a shell is first noticed when it prevents a closing.
        let last = self.report.borrow().clone();
        let asked = network.sleep.iter().filter(|(name, gate)| {
            let client = last.get(*name).and_then(|activity| activity.client);
            gate.phase == SleepPhase::Closing || client == Some(Client::Shell)
        });
        let deadline = tokio::time::Instant::now() + REPORT_PERIOD;
        for (name, gate) in Vec::from_iter(asked) {
            match tokio::time::timeout_at(deadline, self.has_shell(gate)).await {
                Ok(Ok(false)) => {}
                Ok(Ok(true)) => {
                    let shell = Activity {
                        is_open: true,
                        client: Some(Client::Shell),
                        ..Activity::idle(gate.epoch)
                    };
                    report.insert(name.clone(), shell);
                }
                // Without this node's confirmation, the group stays awake.
                Ok(Err(_)) | Err(_) => report.retain(|group, seen| group != name || seen.is_open),
            }
        }
        Ok(report)
    }

    async fn has_shell(&self, gate: &SleepGate) -> anyhow::Result<bool> {
        let assignment = self.assigned.borrow().clone();
        let tasks = assignment.iter().flat_map(|assignment| &assignment.tasks);
        let members = Vec::from_iter(tasks.filter(|task| match &task.owner {
            TaskOwner::Service { name, .. } => task.is_wanted() && gate.services.contains(name),
            _ => false,
        }));
        if members.is_empty() {
            return Ok(false);
        }
        let containers = self.engine.task_containers(&self.node).await?;
        for task in members {
            if let Some(container) = containers.get(&task.id)
                && self.engine.has_shell(container).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn has_tasks(network: &Applied) -> bool {
    network.sleep.values().any(|gate| !gate.phase.is_stopped())
}

/// The epochs of the groups that wait for this node's confirmation.
fn closings(network: &Applied) -> BTreeSet<u64> {
    let gates = network.sleep.values();
    let closing = gates.filter(|gate| gate.phase == SleepPhase::Closing);
    closing.map(|gate| gate.epoch).collect()
}
