//! Reads the connection tables, for diagnosis and for draining.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use aya::maps::{HashMap, MapData};
use orch_core::networking::network;
use orch_ebpf_common::{Be16, Delivery, Flow, FlowKey, Origin, Phase, Vni};
use tokio::sync::watch;

use crate::error::Error;
use crate::maps::keys::{network_of, socket};
use crate::maps::pins::pinned;
use crate::maps::services::Names;
use crate::system::kernel;

/// One direction of a connection.
///
/// For ICMP echo, the port of the asking side is the identifier, and the other one is 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowEntry {
    /// The network in which its packets are seen; `None` for the host's own network.
    pub vni: Option<network::Vni>,
    /// IP protocol number.
    pub protocol: u8,
    /// Source of its packets when they arrive.
    pub source: SocketAddr,
    /// Destination of its packets when they arrive.
    pub destination: SocketAddr,
    /// Source of its packets when they leave.
    pub new_source: SocketAddr,
    /// Destination of its packets when they leave: the chosen backend, if there is one.
    pub new_destination: SocketAddr,
    /// The network in which they leave; `None` for the host's own network.
    pub new_vni: Option<network::Vni>,
    /// Why the entry exists.
    pub origin: FlowOrigin,
    /// The state of the connection.
    pub state: FlowState,
    /// Where its packets go.
    pub exit: FlowExit,
    /// The service for which it is counted.
    pub service: Option<String>,
    /// Time since the connection began.
    pub age: Duration,
    /// Time since the last packet of either direction, in whole seconds.
    pub idle: Duration,
    /// Packets of this direction.
    pub packets: u64,
    /// Their bytes, Ethernet headers included.
    pub bytes: u64,
    /// Whether the backend's host sends answers directly to the client.
    pub direct_return: bool,
}

/// Why an entry exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowOrigin {
    /// Its packets are the answers of a connection.
    Reply,
    /// Its packets are sent to a service's virtual address.
    Vip,
    /// Its packets are sent to a published port of this host.
    Published,
    /// Its packets go to the outside: they need a rewrite, but no backend.
    Direct,
    /// Its packets come from an outside client through another host's published port.
    Ingress,
}

/// The state of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowState {
    /// It is not established yet, and is dropped first when space is short.
    Opening,
    /// Both sides have confirmed it.
    Established,
    /// TCP: one side has ended it.
    Closing,
}

/// Where the packets of a flow go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowExit {
    /// To the task with the new destination address, wherever it runs.
    Task,
    /// Through the tunnel to this host.
    Node(IpAddr),
    /// To this host's own stack.
    Host,
    /// Out of the device with this index.
    Uplink(u32),
}

/// A view of the connection tables. Reading may take a second when they are full, and blocks.
pub struct FlowTables {
    flows: HashMap<MapData, FlowKey, Flow>,
    opening: HashMap<MapData, FlowKey, Flow>,
    names: watch::Receiver<Names>,
}

impl FlowTables {
    /// Opens the tables that are pinned in `maps`.
    pub(crate) fn open(maps: &Path, names: watch::Receiver<Names>) -> Result<Self, Error> {
        Ok(Self {
            flows: pinned(maps, "FLOWS")?,
            opening: pinned(maps, "OPENING")?,
            names,
        })
    }

    /// All current connections, each direction separately, in no particular order.
    ///
    /// # Errors
    ///
    /// When the kernel refuses to read the tables.
    pub fn entries(&self) -> Result<Vec<FlowEntry>, Error> {
        let now = kernel::monotonic();
        let names = self.names.borrow().clone();
        let entries = self.read()?;
        let live = entries
            .iter()
            .filter(|(key, (is_opening, flow))| is_live(key, *is_opening, flow, now));
        let entry = |(key, (is_opening, flow)): (&_, &(bool, _))| {
            entry(key, *is_opening, flow, now, &names)
        };
        Ok(live.map(entry).collect())
    }

    /// Number of connections from this host to each backend, closed ones not counted.
    ///
    /// # Errors
    ///
    /// When the kernel refuses to read the tables.
    pub fn live_per_backend(&self) -> Result<BTreeMap<(network::Vni, IpAddr), u64>, Error> {
        let now = kernel::monotonic();
        let mut live = BTreeMap::new();
        for (key, (is_opening, flow)) in self.read()? {
            let chosen = [Origin::Vip as u8, Origin::Published as u8].contains(&flow.origin);
            let ended = flow.is_closing();
            if chosen && !ended && is_live(&key, is_opening, &flow, now) {
                let backend = (network::Vni(flow.vni.get()), flow.destination.into());
                *live.entry(backend).or_default() += 1;
            }
        }
        Ok(live)
    }

    /// The task behind a client of the name server, as network and address. The name server at
    /// `server` sees the task as `client`; `protocol` is the IP protocol's number.
    pub fn task_behind(
        &self,
        protocol: u8,
        client: SocketAddr,
        server: SocketAddr,
    ) -> Option<(network::Vni, IpAddr)> {
        let answers = FlowKey {
            vni: Vni::NAME_SERVER,
            source: server.ip().into(),
            destination: client.ip().into(),
            source_port: Be16::new(server.port()),
            destination_port: Be16::new(client.port()),
            protocol,
            ..FlowKey::default()
        };
        let flow = self.flows.get(&answers, 0);
        let flow = flow.or_else(|_| self.opening.get(&answers, 0)).ok()?;
        Some((network_of(flow.vni)?, flow.destination.into()))
    }

    /// The entries of both tables, each with whether it is from `OPENING`.
    fn read(&self) -> Result<BTreeMap<FlowKey, (bool, Flow)>, Error> {
        let mut entries = BTreeMap::new();
        // A flow that has moved to the other table leaves a copy here, which is replaced below.
        collect(&self.opening, "OPENING", true, &mut entries)?;
        collect(&self.flows, "FLOWS", false, &mut entries)?;
        Ok(entries)
    }
}

/// Reads a table while the programs change it. There is a limit, because reading would not end if
/// entries disappeared as fast as they are read.
fn collect(
    table: &HashMap<MapData, FlowKey, Flow>,
    name: &'static str,
    is_opening: bool,
    into: &mut BTreeMap<FlowKey, (bool, Flow)>,
) -> Result<(), Error> {
    const LIMIT: usize = 1 << 25;
    for entry in table.iter().take(LIMIT) {
        let (key, flow) = entry.map_err(Error::map("read", name))?;
        into.insert(key, (is_opening, flow));
    }
    Ok(())
}

/// Whether the entry is still in use, so that no other connection may take its place.
fn is_live(key: &FlowKey, is_opening: bool, flow: &Flow, now: Duration) -> bool {
    let phase = if is_opening {
        Phase::Opening as u8
    } else {
        flow.phase
    };
    let flow = Flow { phase, ..*flow };
    !flow.is_stale(key.protocol, seconds(now))
}

fn seconds(now: Duration) -> u32 {
    u32::try_from(now.as_secs()).unwrap_or(u32::MAX)
}

fn entry(key: &FlowKey, is_opening: bool, flow: &Flow, now: Duration, names: &Names) -> FlowEntry {
    let since = |second: u32| Duration::from_secs(seconds(now).saturating_sub(second).into());
    FlowEntry {
        vni: network_of(key.vni),
        protocol: key.protocol,
        source: socket(key.source, key.source_port),
        destination: socket(key.destination, key.destination_port),
        new_source: socket(flow.source, flow.source_port),
        new_destination: socket(flow.destination, flow.destination_port),
        new_vni: network_of(flow.vni),
        origin: origin(flow.origin),
        state: if flow.is_closing() {
            FlowState::Closing
        } else if is_opening {
            FlowState::Opening
        } else {
            FlowState::Established
        },
        exit: exit(flow),
        service: names.get(&flow.service).cloned(),
        age: since(flow.opened),
        idle: since(flow.last_seen),
        packets: flow.packets,
        bytes: flow.bytes,
        direct_return: flow.flags & Flow::DIRECT_RETURN != 0,
    }
}

fn origin(origin: u8) -> FlowOrigin {
    const VIP: u8 = Origin::Vip as u8;
    const PUBLISHED: u8 = Origin::Published as u8;
    const DIRECT: u8 = Origin::Direct as u8;
    const INGRESS: u8 = Origin::Ingress as u8;
    match origin {
        VIP => FlowOrigin::Vip,
        PUBLISHED => FlowOrigin::Published,
        DIRECT => FlowOrigin::Direct,
        INGRESS => FlowOrigin::Ingress,
        _ => FlowOrigin::Reply,
    }
}

fn exit(flow: &Flow) -> FlowExit {
    const TUNNEL: u8 = Delivery::Tunnel as u8;
    const HOST: u8 = Delivery::Host as u8;
    const UPLINK: u8 = Delivery::Uplink as u8;
    match flow.delivery {
        TUNNEL => FlowExit::Node(flow.node.into()),
        HOST => FlowExit::Host,
        UPLINK => FlowExit::Uplink(flow.ifindex),
        _ => FlowExit::Task,
    }
}

#[cfg(test)]
mod tests {
    use orch_ebpf_common::Address;

    use super::*;

    fn flow(phase: Phase, last_seen: u32) -> Flow {
        Flow {
            phase: phase as u8,
            last_seen,
            ..Flow::default()
        }
    }

    #[test]
    fn connection_counts_as_live_for_60_s_before_it_is_proven_and_for_6_hours_after() {
        let key = FlowKey {
            protocol: 6,
            ..FlowKey::default()
        };
        let answered = flow(Phase::Established, 100);
        let live = |is_opening, now| is_live(&key, is_opening, &answered, Duration::from_secs(now));
        assert!(live(true, 160) && live(false, 161) && live(false, 100 + 6 * 3600));
        assert!(!live(true, 161) && !live(false, 101 + 6 * 3600));
    }

    #[test]
    fn flow_entry_shows_addresses_service_state_and_age_of_its_connection() {
        let ip = |text: &str| Address::from(text.parse::<IpAddr>().unwrap());
        let key = FlowKey {
            vni: Vni::new(4097),
            source: ip("10.0.10.7"),
            destination: ip("10.0.10.100"),
            source_port: Be16::new(40000),
            destination_port: Be16::new(80),
            protocol: 6,
            ..FlowKey::default()
        };
        let flow = Flow {
            destination: ip("10.0.10.8"),
            destination_port: Be16::new(80),
            vni: Vni::new(4097),
            origin: Origin::Vip as u8,
            service: 3,
            opened: 90,
            ..flow(Phase::Established, 98)
        };
        let names = Names::unit(3, "web".into());
        let entry = entry(&key, false, &flow, Duration::from_secs(100), &names);
        assert_eq!(entry.source, "10.0.10.7:40000".parse().unwrap());
        assert_eq!(entry.new_destination, "10.0.10.8:80".parse().unwrap());
        assert_eq!(entry.vni, Some(network::Vni(4097)));
        assert_eq!(
            (entry.origin, entry.exit),
            (FlowOrigin::Vip, FlowExit::Task)
        );
        assert_eq!(entry.state, FlowState::Established);
        assert_eq!(entry.service.as_deref(), Some("web"));
        assert_eq!((entry.age.as_secs(), entry.idle.as_secs()), (10, 2));
    }
}
