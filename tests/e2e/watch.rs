//! Checks during most scenarios: no packet is dropped for an unexpected reason, and no connection
//! is interrupted.

use anyhow::{Result, ensure};
use aya::maps::{Map, MapData, PerCpuArray};
use orch_ebpf_common::{DropReason, LAYOUT_VERSION};
use orch_lab::lab::place::Place;
use orch_lab::lab::probe::{self, Held};
use orch_lab::lab::{CLIENT, Daemon, Host};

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
    /// Reasons for drops that this scenario causes, besides [`EXPECTED`].
    excused: Vec<DropReason>,
    /// How many packets of unknown peers each host may drop.
    unknown_peer_limit: u64,
}

impl Watch {
    /// Allows that packets to killed tasks are dropped. Other hosts learn a moment late that a task
    /// was killed. Until then, they still send new clients to it, and these clients have to try
    /// again.
    pub fn expect_killed_tasks(&mut self) {
        self.excused.push(DropReason::UnknownEndpoint);
    }

    /// Allows that refusals are rate-limited, for a client that retries quickly until a service has
    /// a task.
    pub fn expect_limited_refusals(&mut self) {
        self.excused.push(DropReason::TooManyRefusals);
    }

    /// Allows that a joining node drops a few probes of each other node, which arrive after its
    /// programs are attached and before it knows its peers.
    pub fn expect_joins(&mut self) {
        const PROBES_PER_PEER: u64 = 4;
        self.unknown_peer_limit = PROBES_PER_PEER * (self.hosts.len() as u64 - 1);
    }

    /// Allows that a task sends a large packet just before its MTU is lowered.
    pub fn expect_smaller_mtu(&mut self) {
        self.excused.push(DropReason::TooBig);
    }

    /// Allows that network policy denies connections.
    pub fn expect_denials(&mut self) {
        self.excused.push(DropReason::Policy);
    }

    /// Begins to watch hosts. Opens connections between all hosts, and from the client outside the
    /// cluster to each host. These connections must stay open until the end.
    pub fn begin(hosts: &[Host]) -> Result<Self> {
        let mut held = Vec::new();
        let all: Vec<String> = hosts
            .iter()
            .flat_map(|host| [host.address(), host.address6()])
            .map(|address| format!("tcp,{address},{PORT}"))
            .collect();
        for &host in hosts {
            let own = [host.address(), host.address6()];
            probe::serve(&Place::Host(host), &host.name(), PORT, &own)?;
        }
        held.push(probe::hold(&Place::Namespace(CLIENT.to_owned()), &all)?);
        for &host in hosts {
            held.push(probe::hold(&Place::Host(host), &all)?);
        }
        Ok(Self {
            hosts: hosts.to_vec(),
            drops: hosts
                .iter()
                .map(|&host| drops(host))
                .collect::<Result<_>>()?,
            held,
            excused: Vec::new(),
            unknown_peer_limit: 0,
        })
    }

    /// Also opens connections from a place to these targets. They must stay open until the end.
    pub fn hold(&mut self, place: &Place, targets: &[String]) -> Result<()> {
        self.held.push(probe::hold(place, targets)?);
        Ok(())
    }

    /// Ends the watch. Returns an error that lists all unexpected drops and broken connections.
    pub fn end(self) -> Result<()> {
        let mut wrong = Vec::new();
        for (&host, before) in self.hosts.iter().zip(&self.drops) {
            for ((&reason, before), now) in DropReason::ALL.iter().zip(before).zip(drops(host)?) {
                let count = now.saturating_sub(*before);
                if count > self.limit(reason) {
                    let (host, reason) = (host.name(), reason.name());
                    wrong.push(format!("{host} dropped {count} packets: {reason}"));
                }
            }
        }
        for held in self.held {
            wrong.extend(held.end().err().map(|error| format!("{error:#}")));
        }
        ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
        Ok(())
    }

    /// How many packets a host may drop for this reason.
    fn limit(&self, reason: DropReason) -> u64 {
        let is_normal = EXPECTED.iter().any(|(expected, _)| *expected == reason);
        if is_normal || self.excused.contains(&reason) {
            u64::MAX
        } else if reason == DropReason::UnknownPeer {
            self.unknown_peer_limit
        } else {
            0
        }
    }
}

/// The number of packets that a host has dropped, in the order of [`DropReason::ALL`]. All are 0
/// unless orchd answers that the host is an active member of a swarm, and the BPF map exists.
fn drops(host: Host) -> Result<Vec<u64>> {
    let info = host.api(Daemon::Orchd).get("/info");
    let active = info.is_ok_and(|(_, info)| info["Swarm"]["LocalNodeState"] == "active");
    let pin = format!("{}/v{LAYOUT_VERSION}/maps/DROPS", host.bpf_dir());
    let pin = host.path(&pin)?;
    if !active || !pin.exists() {
        return Ok(vec![0; DropReason::ALL.len()]);
    }
    let map = Map::PerCpuArray(MapData::from_pin(pin)?);
    let counters: PerCpuArray<_, u64> = map.try_into()?;
    (0..DropReason::COUNT)
        .map(|reason| Ok(counters.get(&reason, 0)?.iter().sum()))
        .collect()
}
