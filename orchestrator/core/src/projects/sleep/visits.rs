//! Tells a group's outside clients from its own tasks, in a node's connection table.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::activity::{Activity, ActivityReport};
use crate::networking::network::{DesiredNetwork, SleepGate, Vni};
use crate::objects::SleepPhase;
use crate::objects::sleep::Client;

/// A connection through a frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Visit {
    /// The client's network; `None` for the host's own.
    pub vni: Option<Vni>,
    /// The client.
    pub client: IpAddr,
    /// The task that it has reached.
    pub backend: (Vni, IpAddr),
    /// Whether the connection is open. UDP has none.
    pub is_open: bool,
    /// The time since its last packet.
    pub idle: Duration,
}

/// The groups that have had an outside client within `period`, and the closing ones. The `visits`
/// must have been read after the data plane had applied `network`.
pub fn outside_activity(
    network: &DesiredNetwork,
    mut visits: Vec<Visit>,
    period: Duration,
) -> ActivityReport {
    let (mut report, mut groups) = (ActivityReport::new(), BTreeMap::new());
    for (name, gate) in &network.sleep {
        groups.extend(gate.members.iter().map(|member| (member, (name, gate))));
        if gate.phase == SleepPhase::Closing {
            report.insert(name.clone(), Activity::idle(gate.epoch));
        }
    }
    visits.retain(|visit| visit.is_open || visit.idle <= period);
    // The last one of a group is reported.
    visits.sort_by_key(|visit| (visit.is_open, Reverse(visit.idle)));
    for visit in visits {
        if let Some((name, gate)) = groups.get(&visit.backend)
            && is_outside(network, gate, visit.vni, visit.client)
        {
            let activity = Activity {
                is_open: visit.is_open,
                client: Some(Client::Address(visit.client)),
                ..Activity::idle(gate.epoch)
            };
            report.insert((*name).clone(), activity);
        }
    }
    report
}

/// Whether a client is neither a task of the group, nor one that is gone: flows outlast tasks.
pub(super) fn is_outside(
    network: &DesiredNetwork,
    gate: &SleepGate,
    vni: Option<Vni>,
    client: IpAddr,
) -> bool {
    let Some(vni) = vni else {
        return true;
    };
    let mut subnets = network
        .networks
        .get(&vni)
        .into_iter()
        .flat_map(|found| &found.subnets);
    let is_task = subnets.any(|subnet| subnet.range.contains(&client));
    let exists = !is_task || network.endpoints.contains_key(&(vni, client));
    exists && !gate.members.contains(&(vni, client))
}
