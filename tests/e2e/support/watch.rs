//! Checks during all scenarios: no packet is dropped for an unexpected reason, and no connection
//! is interrupted.

use anyhow::{Context, Result, ensure};
use aya::maps::{Map, MapData, PerCpuArray};
use orch_ebpf_common::{DropReason, LAYOUT_VERSION};
use orch_lab::lab::place::Place;
use orch_lab::lab::probe::{self, Held};
use orch_lab::lab::{CLIENT, Daemon, Host};

use crate::support::faults::Fault;

/// The port on which test servers listen, on the hosts and on the machine `client`. No service
/// publishes this port.
pub const PORT: u16 = 17_007;

/// Reasons for dropped packets that are normal in every cluster, each with an explanation.
const EXPECTED: &[(DropReason, &str)] = &[
    (
        DropReason::NeighbourUnanswered,
        "containers check whether their IPv6 address is already in use, and look for routers",
    ),
    (
        DropReason::Multicast,
        "containers announce themselves to groups that overlay networks do not carry",
    ),
    (
        DropReason::UnknownInterface,
        "packets that containers send between the moment in which they are detached and that in \
         which their device is gone",
    ),
    (
        DropReason::EndpointNotAttached,
        "last packets of connections whose container has ended",
    ),
];

/// The drop counters before the scenario, and the connections that must stay open.
pub struct Watch {
    hosts: Vec<Host>,
    drops: Vec<Vec<u64>>,
    held: Vec<Held>,
    /// What this scenario causes on purpose.
    faults: Vec<Fault>,
    /// How many packets of unknown peers each host may drop.
    unknown_peer_limit: u64,
}

impl Watch {
    /// Allows that packets to killed tasks are dropped. Other hosts learn a moment late that a task
    /// was killed. Until then, they still send new clients to it, and these clients have to try
    /// again.
    pub fn expect_killed_tasks(&mut self) {
        self.faults.push(Fault::Drops(DropReason::UnknownEndpoint));
    }

    /// Allows that refusals are rate-limited, for a client that retries quickly until a service has
    /// a task.
    pub fn expect_limited_refusals(&mut self) {
        self.faults.push(Fault::Drops(DropReason::TooManyRefusals));
    }

    /// Allows that a joining node drops a few probes of each other node, which arrive after its
    /// programs are attached and before it knows its peers.
    pub fn expect_joins(&mut self) {
        const PROBES_PER_PEER: u64 = 4;
        self.unknown_peer_limit = PROBES_PER_PEER * (self.hosts.len() as u64 - 1);
    }

    /// Allows that a task sends a large packet just before its MTU is lowered.
    pub fn expect_smaller_mtu(&mut self) {
        self.faults.push(Fault::Drops(DropReason::TooBig));
    }

    /// Allows that network policy denies connections.
    pub fn expect_denials(&mut self) {
        self.faults.push(Fault::Drops(DropReason::Policy));
    }

    /// Checks the scenario so far, and allows a fault from now on.
    pub fn allow(&mut self, fault: Fault) -> Result<()> {
        self.check_drops()?;
        if fault.breaks_connections() {
            self.end_connections()?;
        }
        self.faults.push(fault);
        Ok(())
    }

    /// Begins to watch hosts on which the scenario causes `faults`.
    pub fn begin(hosts: &[Host], faults: &[Fault]) -> Result<Self> {
        let may_break = faults.iter().any(|fault| fault.breaks_connections());
        Ok(Self {
            hosts: hosts.to_vec(),
            held: if may_break {
                Vec::new()
            } else {
                connect(hosts)?
            },
            drops: hosts
                .iter()
                .map(|&host| drops(host))
                .collect::<Result<_>>()?,
            faults: faults.to_vec(),
            unknown_peer_limit: 0,
        })
    }

    /// Also opens connections from a place to these targets. They must stay open until the end.
    pub fn hold(&mut self, place: &Place, targets: &[String]) -> Result<()> {
        self.held.push(probe::hold(place, targets)?);
        Ok(())
    }

    /// Ends the watch. Returns an error that lists all unexpected drops and broken connections.
    pub fn end(mut self) -> Result<()> {
        match (self.check_drops(), self.end_connections()) {
            (Err(drops), Err(broken)) => Err(broken.context(drops)),
            (drops, broken) => drops.and(broken),
        }
    }

    /// Fails if packets were dropped unexpectedly so far. A host loses its counters when it reboots
    /// or leaves the swarm.
    pub fn check_drops(&self) -> Result<()> {
        let mut wrong = Vec::new();
        for (&host, before) in self.hosts.iter().zip(&self.drops) {
            for ((&reason, before), now) in DropReason::ALL.iter().zip(before).zip(drops(host)?) {
                let count = now.saturating_sub(*before);
                if count > self.limit(reason) {
                    wrong.push(format!(
                        "{} dropped {count} packets: {}. If the scenario causes that on purpose, \
                         pass {} to `in_lab_with` or `Watch::allow`.",
                        host.name(),
                        reason.name(),
                        Fault::suggestions(reason)
                    ));
                }
            }
        }
        ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
        Ok(())
    }

    fn end_connections(&mut self) -> Result<()> {
        self.held.drain(..).try_for_each(Held::end).context(
            "a watched connection broke; a scenario that causes that on purpose names \
             `Fault::CutLink`, `Fault::LostAddress` or `Fault::DisturbedUnderlay`",
        )
    }

    /// How many packets a host may drop for this reason.
    fn limit(&self, reason: DropReason) -> u64 {
        let is_normal = EXPECTED.iter().any(|(expected, _)| *expected == reason);
        if is_normal || self.faults.iter().any(|fault| fault.explains(reason)) {
            u64::MAX
        } else if reason == DropReason::UnknownPeer {
            self.unknown_peer_limit
        } else {
            0
        }
    }
}

/// Opens connections between all hosts, and from the client outside the cluster to each host.
fn connect(hosts: &[Host]) -> Result<Vec<Held>> {
    let mut held = Vec::new();
    let all: Vec<String> = hosts
        .iter()
        .flat_map(|host| [host.address(), host.address6()])
        .map(|address| format!("tcp,{address},{PORT}"))
        .collect();
    for &host in hosts {
        let own = [host.local_address(), host.address6()];
        probe::serve(&Place::Host(host), &host.name(), PORT, &own)?;
    }
    held.push(probe::hold(&Place::Namespace(CLIENT.to_owned()), &all)?);
    for &host in hosts {
        // Behind NAT, a host may not reach its own public address.
        let [public, local] = [host.address(), host.local_address()].map(|own| format!(",{own},"));
        let targets = Vec::from_iter(all.iter().map(|target| target.replace(&public, &local)));
        held.push(probe::hold(&Place::Host(host), &targets)?);
    }
    Ok(held)
}

/// The number of packets that a host has dropped, in the order of [`DropReason::ALL`]. All are 0
/// unless orchd answers that the host is an active member of a swarm, and the BPF map exists.
fn drops(host: Host) -> Result<Vec<u64>> {
    let info = host.api(Daemon::Orchd).get("/info");
    let active = info.is_ok_and(|(_, info)| info["Swarm"]["LocalNodeState"] == "active");
    let pin = format!("{}/v{LAYOUT_VERSION}/maps/DROPS", host.bpf_dir());
    if !active || !host.path(&pin)?.exists() {
        return Ok(vec![0; DropReason::ALL.len()]);
    }
    let map = Map::PerCpuArray(MapData::from_pin(host.path(&pin)?)?);
    let counters: PerCpuArray<_, u64> = map.try_into()?;
    (0..DropReason::COUNT)
        .map(|reason| Ok(counters.get(&reason, 0)?.iter().sum()))
        .collect()
}
