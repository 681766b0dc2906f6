//! Reads from the connection tables who has used the frontends of sleep groups.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_core::networking::network::{DesiredNetwork, Frontend, Vni};
use orch_core::projects::sleep::Visit;
use orch_ebpf_common::headers::UDP;
use orch_ebpf_common::{Flow, FlowKey, Origin, Phase};

use crate::error::Error;
use crate::maps::keys::network_of;
use crate::maps::pins::for_each_entry;
use crate::maps::targets::Targets;
use crate::sandbox::Namespace;
use crate::sockets::{established, listening_ports};

/// The clients of some services that enter the cluster at this node.
pub struct Clients {
    pub(crate) maps: PathBuf,
    /// The numbers of the services.
    pub(crate) services: BTreeSet<u32>,
    /// The fixed addresses of their tasks on this node.
    pub(crate) fixed: Vec<FixedAddress>,
    pub(crate) desired: DesiredNetwork,
}

/// A fixed address has a frontend only while its service may sleep. Only the task's sockets show
/// the connections from before.
pub(crate) struct FixedAddress {
    pub sandbox: PathBuf,
    pub vni: Vni,
    pub address: IpAddr,
}

impl FixedAddress {
    /// The connections that other containers have opened to it.
    fn visits(&self, desired: &DesiredNetwork) -> io::Result<Vec<Visit>> {
        let mut accepted = Namespace::at(&self.sandbox)?.within(|| {
            let (ports, mut connections) = (listening_ports()?, established()?);
            connections.retain(|it| ports.contains(&it.local.port()));
            Ok(connections)
        })?;
        accepted.retain(|it| {
            it.local.ip() == self.address
                && desired.endpoints.contains_key(&(self.vni, it.peer.ip()))
        });
        let visits = accepted.iter().map(|connection| Visit {
            vni: Some(self.vni),
            client: connection.peer.ip(),
            backend: (self.vni, self.address),
            is_open: true,
            idle: Duration::ZERO,
        });
        Ok(visits.collect())
    }
}

impl Clients {
    /// Their connections, including those that have ended lately. Blocks for some milliseconds.
    ///
    /// # Errors
    ///
    /// When a table cannot be read.
    pub fn read(&self) -> Result<Vec<Visit>, Error> {
        let (now, mut visits) = (Targets::now(), BTreeMap::new());
        // In this order, because a proven flow leaves an outdated copy in the first table.
        for (table, is_proven) in [("OPENING", false), ("FLOWS", true)] {
            for_each_entry(&self.maps, table, |key: &FlowKey, flow: &Flow| {
                let is_balanced =
                    [Origin::Vip as u8, Origin::Published as u8].contains(&flow.origin);
                if (is_balanced && self.services.contains(&flow.service)) || self.is_direct(flow) {
                    visits.insert(*key, visit(key, flow, is_proven, now));
                }
            })?;
        }
        let mut visits = Vec::from_iter(visits.into_values());
        for fixed in &self.fixed {
            match fixed.visits(&self.desired) {
                // The container has ended.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                found => visits.extend(found.map_err(Error::io("list a container's sockets"))?),
            }
        }
        Ok(visits)
    }

    /// Whether a flow goes to a fixed address without using its frontend. A host process has such
    /// a flow if it connected before the frontend was added.
    fn is_direct(&self, flow: &Flow) -> bool {
        let (vni, address) = (Vni(flow.vni.get()), flow.destination.into());
        flow.origin == Origin::Direct as u8
            && self
                .desired
                .frontends
                .contains_key(&Frontend::Vip { vni, address })
    }
}

fn visit(key: &FlowKey, flow: &Flow, is_proven: bool, now: u32) -> Visit {
    let idle = now.saturating_sub(flow.last_seen);
    let is_over = key.protocol == UDP
        || flow.phase == Phase::Closed as u8
        || flow.is_stale(key.protocol, now)
        || (!is_proven && idle > Flow::OTHER_IDLE_SECONDS);
    Visit {
        vni: network_of(key.vni),
        client: key.source.into(),
        backend: (Vni(flow.vni.get()), flow.destination.into()),
        is_open: !is_over,
        idle: Duration::from_secs(idle.into()),
    }
}
