//! Reads from the connection tables who has used the frontends of sleep groups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use orch_core::networking::network::Vni;
use orch_core::projects::sleep::Visit;
use orch_ebpf_common::headers::UDP;
use orch_ebpf_common::{Flow, FlowKey, Origin, Phase};

use crate::error::Error;
use crate::maps::keys::network_of;
use crate::maps::pins::for_each_entry;
use crate::maps::targets::Targets;

/// The clients of some services that enter the cluster at this node.
pub struct Clients {
    pub(crate) maps: PathBuf,
    /// The numbers of the services.
    pub(crate) services: BTreeSet<u32>,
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
                if is_balanced && self.services.contains(&flow.service) {
                    visits.insert(*key, visit(key, flow, is_proven, now));
                }
            })?;
        }
        Ok(visits.into_values().collect())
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
