//! Reports to the managers on which published ports processes of this host listen, too. Clients
//! reach the cluster there, unless the process [keeps the port](super::kept_ports).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::node::TakenPort;
use orchd_link::ManagerClient;
use orchd_loops::{Periodic, tick};
use tokio::sync::watch;

use super::kept_ports::KeptPorts;
use crate::listeners::{self, WantedPort};

/// Pause between two checks. The kernel walks through all connections of a host to list the sockets
/// that listen, which must not cost more when many ports are published one after the other.
const PAUSE: Duration = Duration::from_secs(1);

/// The loop that checks soon after the published ports change, and regularly.
pub struct Ports {
    assignment: watch::Receiver<Option<Arc<Assignment>>>,
    kept: watch::Receiver<BTreeSet<WantedPort>>,
    client: ManagerClient,
    /// The ports of the last check.
    checked: Option<BTreeSet<WantedPort>>,
    /// The reports of an earlier run of orchd are not known, so the first one is always sent.
    last_sent: Option<BTreeSet<TakenPort>>,
}

impl Ports {
    pub fn new(
        assignment: &watch::Receiver<Option<Arc<Assignment>>>,
        kept: &KeptPorts,
        client: &ManagerClient,
    ) -> Self {
        Self {
            assignment: assignment.clone(),
            kept: kept.subscribe(),
            client: client.clone(),
            checked: None,
            last_sent: None,
        }
    }
}

impl Periodic for Ports {
    /// A process that begins to listen is noticed within this time.
    const PERIOD: Duration = Duration::from_secs(10);

    async fn round(&mut self) {
        let wanted = published(self.assignment.borrow_and_update().as_deref());
        self.checked = Some(wanted.clone());
        let kept = self.kept.borrow().clone();
        if let Some(taken) = look(wanted, kept).await
            && self.last_sent.as_ref() != Some(&taken)
        {
            match self.client.report_ports(&taken).await {
                Ok(()) => self.last_sent = Some(taken),
                Err(error) => tracing::debug!(%error, "taken ports are not reported yet"),
            }
        }
        tick::wait(PAUSE).await;
    }

    async fn woken(&mut self) {
        let differs = |next: &Option<Arc<_>>| Some(published(next.as_deref())) != self.checked;
        if self.assignment.wait_for(differs).await.is_err() {
            std::future::pending().await
        }
    }
}

fn published(assignment: Option<&Assignment>) -> BTreeSet<WantedPort> {
    let assignment = assignment.into_iter();
    assignment
        .flat_map(|a| a.network.published_ports())
        .collect()
}

async fn look(
    mut wanted: BTreeSet<WantedPort>,
    kept: BTreeSet<WantedPort>,
) -> Option<BTreeSet<TakenPort>> {
    // Behind NAT, a kept port has another address than in the assignment.
    wanted.extend(&kept);
    let mark = |mut taken: TakenPort| {
        let mut ports = kept.iter().map(|(protocol, port, _)| (*protocol, *port));
        taken.is_kept = ports.any(|port| port == (taken.protocol, taken.port));
        taken
    };
    let looked = tokio::task::spawn_blocking(move || listeners::taken(&wanted)).await;
    match looked {
        Ok(Ok(taken)) => Some(taken.into_iter().map(mark).collect()),
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot tell which ports processes of this host listen on");
            None
        }
        Err(error) => {
            tracing::error!(%error, "cannot look for listening processes");
            None
        }
    }
}
