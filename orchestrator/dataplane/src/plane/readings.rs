//! Reads the counters, flows and events of a host's data plane.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::networking::network::Frontend;
use orch_ebpf_common::{DropReason, ServiceCounters};

use super::DataPlane;
use crate::diagnose::events::FlowEvents;
use crate::diagnose::flows::FlowTables;
use crate::diagnose::trace;
use crate::error::Error;
use crate::maps::affinity::AffinityTable;
use crate::maps::pins::{TableFill, capacity};
use crate::maps::shares::{self, FlowShares};
use crate::maps::sizes::TableSizes;
use crate::maps::targets::Targets;
use crate::sleep::clients::{Clients, FixedAddress};
use crate::sleep::held::HeldPackets;

impl DataPlane {
    /// How full the tables are, without reading their entries. Tables that drop their oldest entry
    /// for a new one are left out, because they are meant to be full.
    ///
    /// # Errors
    ///
    /// When the size of a table cannot be read.
    pub fn fill(&self) -> Result<Vec<TableFill>, Error> {
        let maps = self.pins.maps();
        let fill = |(name, entries): (&'static str, usize)| {
            Ok(TableFill {
                name,
                entries: entries as u64,
                capacity: capacity(&maps, name)?.into(),
            })
        };
        let written = self.held.counts().into_iter().map(fill);
        written.chain([shares::fill(&maps)]).collect()
    }

    /// The table for session affinity, to be read on another thread.
    pub fn affinity_table(&self) -> AffinityTable {
        let frontends = self.held.frontends.iter();
        let sticky = frontends.filter(|(_, frontend)| frontend.affinity != 0);
        AffinityTable {
            maps: self.pins.maps(),
            timeouts: BTreeMap::from_iter(sticky.map(|(key, frontend)| (*key, frontend.affinity))),
        }
    }

    /// What has decided the sizes of the tables.
    pub fn table_sizes(&self) -> TableSizes {
        self.table_sizes
    }

    /// How many packets were dropped, per reason.
    ///
    /// # Errors
    ///
    /// When the counters cannot be read.
    pub fn drops(&self) -> Result<BTreeMap<DropReason, u64>, Error> {
        let mut drops = self.maps.drops()?;
        *drops.entry(DropReason::Policy).or_default() += self.resolved.history.refusals();
        Ok(drops)
    }

    /// The counters of each service that has a virtual address or a published port, since the first
    /// of these was made on this host.
    ///
    /// # Errors
    ///
    /// When the counters cannot be read.
    pub fn service_counters(&self) -> Result<BTreeMap<String, ServiceCounters>, Error> {
        let names = self.services.names().into_iter();
        names
            .filter(|(number, _)| *number < self.maps.counted_services())
            .map(|(number, name)| Ok((name, self.maps.service(number)?)))
            .collect()
    }

    /// A view of the connections, which outlives this value and can be read on another thread.
    ///
    /// # Errors
    ///
    /// When the tables cannot be opened.
    pub fn flow_tables(&self) -> Result<FlowTables, Error> {
        FlowTables::open(&self.pins.maps(), self.names.subscribe())
    }

    /// The shares of the connection table, for the thread that keeps them. `random` is a number
    /// that clients cannot know.
    ///
    /// # Errors
    ///
    /// When the tables cannot be opened.
    pub fn flow_shares(&self, random: u32) -> Result<FlowShares, Error> {
        FlowShares::open(&self.pins.maps(), random)
    }

    /// The load balancer's targets, which outlive this value and can be used on another thread.
    pub fn targets(&self) -> Targets {
        Targets::new(&self.pins.maps())
    }

    /// The packets that the programs hold for sleeping services. There may be only one reader.
    ///
    /// # Errors
    ///
    /// When the ring cannot be opened.
    pub fn held_packets(&self) -> Result<HeldPackets, Error> {
        HeldPackets::open(&self.pins.maps())
    }

    /// The clients of the services in sleep groups, to be read on another thread.
    pub fn sleeper_clients(&self) -> Clients {
        let desired = self.desired.clone().unwrap_or_default();
        let gates = Vec::from_iter(desired.sleep.values());
        let names = gates.iter().flat_map(|gate| &gate.services);
        let mut fixed = Vec::new();
        for attachment in self.attachments() {
            for address in attachment.addresses() {
                let vni = attachment.vni;
                let frontend = Frontend::Vip { vni, address };
                if gates.iter().any(|it| it.members.contains(&(vni, address)))
                    && desired.frontends.contains_key(&frontend)
                {
                    let sandbox = attachment.sandbox_id.clone().into();
                    fixed.push(FixedAddress {
                        sandbox,
                        vni,
                        address,
                    });
                }
            }
        }
        Clients {
            fixed,
            maps: self.pins.maps(),
            services: names.map(|name| self.services.number(name)).collect(),
            desired,
        }
    }

    /// The events of connections from now on. There may be only one reader. Events come while
    /// [`Self::switch_events`] has switched them on.
    ///
    /// # Errors
    ///
    /// When the ring cannot be opened.
    pub fn flow_events(&self) -> Result<FlowEvents, Error> {
        FlowEvents::open(&self.pins.maps(), self.names.subscribe())
    }

    /// Switches the programs' events on or off, for connections that begin, are refused or are
    /// dropped. An event takes about a microsecond. A start of the daemon switches them off.
    ///
    /// # Errors
    ///
    /// When the programs' configuration cannot be written.
    pub fn switch_events(&mut self, sends_events: bool) -> Result<(), Error> {
        self.sends_events = sends_events;
        self.configure()
    }

    /// This host's state for [`trace::trace`], with its address for tunnels.
    pub fn traced(&self) -> (IpAddr, trace::Host) {
        let attached = self.attachments().flat_map(|attached| {
            let addresses = attached.addresses();
            addresses.map(|address| (attached.vni, address))
        });
        let mut desired = self.desired.clone().unwrap_or_default();
        if !self.lost.is_empty() {
            let endpoints = desired.endpoints.into_iter();
            let reachable = endpoints
                .filter(|(at, host)| !self.lost.contains(host) || desired.awaited.contains(at));
            desired.endpoints = reachable.collect();
        }
        let host = trace::Host {
            desired: Arc::new(desired),
            published: BTreeMap::new(),
            addresses: self.outside.addresses.clone(),
            private_address: self.node.private,
            tunnel_port: self.vxlan_port,
            attached: Some(attached.collect()),
            ejections: self.targets().ejections().ok(),
            timers: Some(self.timers()),
        };
        (self.node.advertised, host)
    }
}
