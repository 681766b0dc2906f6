//! Decides when a node lets the first packets go that its data plane has held.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::activity::{Activity, ActivityReport};
use super::visits::is_outside;
use crate::base::time::Timestamp;
use crate::networking::network::{DesiredNetwork, Frontend, Pool, SleepGate, Vni};
use crate::objects::SleepPhase;
use crate::objects::sleep::Client;

/// The attempts that are kept for each frontend. Further clients wait for their retransmissions.
const CAPACITY: usize = 512;
/// A client that has not retransmitted for this long has given up. Linux pauses for at most 64 s.
const ABANDONED: Duration = Duration::from_secs(70);
/// How long a group's own tasks wait for the health of a service whose port listens. A database
/// usually starts in this time, and another service may need their calls to become healthy.
const HEALTH_WAIT: Duration = Duration::from_secs(10);

/// The first packet of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// Its frontend.
    pub frontend: Frontend,
    /// The client's network; `None` for the host's own.
    pub vni: Option<Vni>,
    /// Its source.
    pub client: SocketAddr,
    /// Its destination.
    pub server: SocketAddr,
    /// What the data plane needs to replay it. Without that, the packet only wakes the group.
    pub syn: Option<Vec<u8>>,
}

/// A task's port in one epoch of its group. In the next one, another task may have the address.
pub type Probe = (u64, SocketAddr);

/// What a node has to do for its waiting clients.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// The packets to replay. The data plane then delivers or refuses them.
    pub replay: Vec<Vec<u8>>,
    /// The ports to try.
    pub probes: BTreeSet<Probe>,
    /// The groups for which clients still wait.
    pub report: ActivityReport,
}

/// The clients that wait at one node.
#[derive(Debug, Default)]
pub struct Backlog {
    /// With the time of the last retransmission, oldest first.
    waiting: BTreeMap<Frontend, Vec<(Attempt, Timestamp)>>,
    /// With the time at which the port was found to listen.
    listening: BTreeMap<Probe, Timestamp>,
}

impl Backlog {
    /// Takes a held packet. A retransmission replaces the original.
    pub fn add(&mut self, attempt: Attempt, now: Timestamp) {
        let connection = |attempt: &Attempt| (attempt.vni, attempt.client, attempt.server);
        let waiting = self.waiting.entry(attempt.frontend).or_default();
        waiting.retain(|(known, _)| connection(known) != connection(&attempt));
        if waiting.len() == CAPACITY {
            waiting.remove(0);
        }
        waiting.push((attempt, now));
    }

    /// Notes that a port accepts connections, and does not say that its server is still starting.
    pub fn set_listening(&mut self, probe: Probe, now: Timestamp) {
        self.listening.entry(probe).or_insert(now);
    }

    /// Decides on every client, by the `network` that the data plane has applied.
    pub fn review(&mut self, network: &DesiredNetwork, now: Timestamp) -> Steps {
        let gates = &network.sleep;
        self.listening
            .retain(|(epoch, _), _| gates.values().any(|gate| gate.epoch == *epoch));
        let mut steps = Steps::default();
        for (frontend, waiting) in &mut self.waiting {
            let holder = holder(network, frontend);
            waiting.retain(|(_, since)| now.since(*since) < ABANDONED);
            waiting.retain_mut(|(attempt, _)| {
                let waits = holder.is_some_and(|holder| {
                    holder.detains(attempt, network, &self.listening, now, &mut steps)
                });
                if !waits {
                    steps.replay.extend(attempt.syn.take());
                }
                waits
            });
        }
        self.waiting.retain(|_, waiting| !waiting.is_empty());
        steps
    }
}

/// A frontend that holds packets, and its group.
#[derive(Clone, Copy)]
struct Holder<'a> {
    group: &'a String,
    gate: &'a SleepGate,
    pool: &'a Pool,
}

fn holder<'a>(network: &'a DesiredNetwork, frontend: &Frontend) -> Option<Holder<'a>> {
    let pool = network.frontends.get(frontend).filter(|pool| pool.holds)?;
    let mut gates = network.sleep.iter();
    let (group, gate) = gates.find(|(_, gate)| gate.services.contains(&pool.service))?;
    Some(Holder { group, gate, pool })
}

impl Holder<'_> {
    /// Whether the service waits for the task that calls it.
    fn awaits_client(self, attempt: &Attempt) -> bool {
        let awaited = self.gate.awaited.get(&self.pool.service);
        awaited
            .zip(attempt.vni)
            .is_some_and(|(tasks, vni)| tasks.contains(&(vni, attempt.client.ip())))
    }

    /// Whether the client must wait. If so, adds to `steps` what brings it further.
    fn detains(
        self,
        attempt: &Attempt,
        network: &DesiredNetwork,
        listening: &BTreeMap<Probe, Timestamp>,
        now: Timestamp,
        steps: &mut Steps,
    ) -> bool {
        let (epoch, client) = (self.gate.epoch, attempt.client.ip());
        let is_outside = is_outside(network, self.gate, attempt.vni, client);
        let backends = &self.pool.backends;
        let ports = backends.iter().map(|backend| {
            let port = backend.port.unwrap_or(attempt.server.port());
            (epoch, SocketAddr::new(backend.address, port))
        });
        let listens_since = ports.clone().filter_map(|port| listening.get(&port)).max();
        let is_overdue = listens_since.is_some_and(|since| now.since(*since) >= HEALTH_WAIT);
        let awaits_health =
            self.gate.unhealthy.contains(&self.pool.service) && (is_outside || !is_overdue);
        let unproven = Vec::from_iter(ports.filter(|port| !listening.contains_key(port)));
        let phase = self.gate.phase;
        let waits = match phase {
            SleepPhase::Waking | SleepPhase::Awake if attempt.syn.is_none() => false,
            SleepPhase::Waking if self.awaits_client(attempt) => false,
            // The load balancer may choose any of them.
            SleepPhase::Waking => backends.is_empty() || !unproven.is_empty() || awaits_health,
            // By now, a broken replica must not keep clients from the others.
            SleepPhase::Awake => !backends.is_empty() && unproven.len() == backends.len(),
            // A task that shuts down may need its database, and must not wake the group again.
            SleepPhase::Closing | SleepPhase::Asleep | SleepPhase::Queued | SleepPhase::Refused => {
                is_outside
            }
        };
        if waits && matches!(phase, SleepPhase::Waking | SleepPhase::Awake) {
            steps.probes.extend(unproven);
        }
        if waits && (is_outside || phase == SleepPhase::Waking) {
            let entry = steps.report.entry(self.group.clone());
            let activity = entry.or_insert(Activity::idle(epoch));
            activity.is_holding = true;
            if is_outside {
                activity.client = Some(Client::Address(client));
            }
        }
        waits
    }
}

#[cfg(test)]
mod tests;
