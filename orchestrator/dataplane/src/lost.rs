//! Ends TCP connections whose other end was on a host that is lost, or is a demoted primary.
//!
//! If the remaining end sends something, the programs refuse it, with the numbers that make the
//! sender accept the refusal. If it only waits, it sends nothing, so it gets a segment that it must
//! answer ([`crate::challenge`]). Connections between two tasks have no flow; they are found among
//! the containers' sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use aya::maps::{HashMap, MapData};
use orch_core::networking::network::Vni;
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{Address, Delivery, Flow, FlowKey, Origin, Phase};

use crate::attachment::Attachment;
use crate::challenge::{challenge, enter};
use crate::error::Error;
use crate::maps::keys::{network_of, rewritten, socket};
use crate::maps::pins::{for_each_entry, pinned};
use crate::sockets::{Connection, connections};

/// More than one, because a packet may be lost, or a connection may have sent such an answer just
/// before.
const ROUNDS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);
/// The network namespace of the calling thread.
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";

/// What is lost, and where its connections can be found.
pub(crate) struct Losses {
    /// Underlay addresses of the hosts.
    pub hosts: BTreeSet<IpAddr>,
    /// The tasks that they ran.
    pub tasks: BTreeSet<(Vni, IpAddr)>,
    /// Tasks that lose only the connections that a frontend has routed to them.
    pub standbys: BTreeSet<(Vni, IpAddr)>,
    /// The endpoints of this host's containers.
    pub attachments: Vec<Attachment>,
    /// Where the maps are pinned.
    pub maps: PathBuf,
}

/// Connections by the network namespace in which their local ends are reached: that of a container,
/// or this host's own for its processes and for clients from outside.
type Waiting<'a> = BTreeMap<Option<&'a str>, BTreeSet<Connection>>;

impl Losses {
    /// Ends the connections in a separate thread, which takes some seconds. The programs must know
    /// before what is lost.
    pub fn end_connections(self) -> Result<(), Error> {
        let work = move || match self.run() {
            Ok(0) if !self.standbys.is_empty() => {}
            Ok(count) if !self.standbys.is_empty() => {
                tracing::info!(count, "reset connections to demoted tasks")
            }
            Ok(count) => {
                tracing::info!(hosts = ?self.hosts, count, "reset connections to lost hosts")
            }
            Err(error) => {
                tracing::warn!(%error, hosts = ?self.hosts, "cannot reset connections")
            }
        };
        let thread = thread::Builder::new().name("lost-hosts".to_owned());
        let started = thread.spawn(work).map(drop);
        started.map_err(Error::io("start a thread for lost hosts"))
    }

    /// Ends the connections, and returns their number.
    fn run(&self) -> Result<usize, Error> {
        let action = || Error::io(format!("enter {OWN_NAMESPACE}"));
        let host = File::open(OWN_NAMESPACE).map_err(action())?;
        let has_losses = !self.hosts.is_empty() || !self.tasks.is_empty();
        let mut by_flow = if has_losses {
            self.with_flows()?
        } else {
            Waiting::new()
        };
        if !self.standbys.is_empty() {
            self.remove_flows_to_standbys(&mut by_flow)?;
        }
        if !has_losses && by_flow.is_empty() {
            return Ok(0);
        }
        let mut most = 0;
        for round in 0..ROUNDS {
            if round > 0 {
                thread::sleep(PAUSE);
            }
            enter(&host).map_err(action())?;
            let outside = by_flow.get(&None).into_iter().flatten();
            let mut count = challenge(outside).map_err(Error::io("challenge clients"))?;
            for (sandbox, attachments) in self.sandboxes() {
                let known = by_flow.get(&Some(sandbox));
                match self.in_container(sandbox, &attachments, known) {
                    Ok(found) => count += found,
                    // The container has ended.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => {
                        tracing::warn!(%error, sandbox, "cannot reset the connections of a container to lost hosts")
                    }
                }
            }
            most = most.max(count);
        }
        Ok(most)
    }

    /// The endpoints of each container.
    fn sandboxes(&self) -> BTreeMap<&str, Vec<&Attachment>> {
        let mut sandboxes = BTreeMap::<_, Vec<_>>::new();
        for attachment in &self.attachments {
            let of_container = sandboxes.entry(attachment.sandbox_id.as_str());
            of_container.or_default().push(attachment);
        }
        sandboxes
    }

    /// Connections with flows to something that is lost.
    fn with_flows(&self) -> Result<Waiting<'_>, Error> {
        // The programs change the table meanwhile. Reading would not end if entries disappeared as
        // fast as they are read.
        const LIMIT: usize = 1 << 25;
        let flows: HashMap<MapData, FlowKey, Flow> = pinned(&self.maps, "FLOWS")?;
        let mut waiting = Waiting::new();
        for (key, flow) in flows.iter().take(LIMIT).filter_map(Result::ok) {
            if key.protocol == TCP && self.is_end_of(&flow) {
                self.add_sender(&key, &mut waiting);
            }
        }
        Ok(waiting)
    }

    /// A standby stays reachable, so its flows must go. The next packet of such a connection is
    /// refused by the programs, or by the new primary.
    fn remove_flows_to_standbys<'a>(&'a self, waiting: &mut Waiting<'a>) -> Result<(), Error> {
        // Flows move from the first table to the second.
        for name in ["OPENING", "FLOWS"] {
            let mut found = Vec::new();
            for_each_entry(&self.maps, name, |key: &FlowKey, flow: &Flow| {
                let is_balanced =
                    flow.origin == Origin::Vip as u8 || flow.origin == Origin::Published as u8;
                let is_standby = |vni| self.standbys.contains(&(vni, flow.destination.into()));
                if is_balanced && network_of(flow.vni).is_some_and(is_standby) {
                    found.push((*key, *flow));
                }
            })?;
            let mut table = pinned::<FlowKey, Flow>(&self.maps, name)?;
            for (key, flow) in found {
                // The kernel may have evicted either.
                _ = table.remove(&key);
                _ = table.remove(&rewritten(&key, &flow).reversed(flow.vni));
                if name == "FLOWS" && key.protocol == TCP && flow.phase != Phase::Closed as u8 {
                    self.add_sender(&key, waiting);
                }
            }
        }
        Ok(())
    }

    fn add_sender<'a>(&'a self, key: &FlowKey, waiting: &mut Waiting<'a>) {
        let connection = Connection {
            local: socket(key.source, key.source_port),
            peer: socket(key.destination, key.destination_port),
        };
        let sandbox = self.sandbox_of(network_of(key.vni), connection.local.ip());
        waiting.entry(sandbox).or_default().insert(connection);
    }

    /// Whether a flow goes to a lost task or to a process of a lost host.
    fn is_end_of(&self, flow: &Flow) -> bool {
        const ENDPOINT: u8 = Delivery::Endpoint as u8;
        const TUNNEL: u8 = Delivery::Tunnel as u8;
        let address = |address: Address| IpAddr::from(address);
        match flow.delivery {
            ENDPOINT => network_of(flow.vni)
                .is_some_and(|vni| self.tasks.contains(&(vni, address(flow.destination)))),
            // The programs make the same test.
            TUNNEL => {
                flow.destination == flow.node && self.hosts.contains(&address(flow.destination))
            }
            _ => false,
        }
    }

    /// The container that has an address.
    fn sandbox_of(&self, vni: Option<Vni>, address: IpAddr) -> Option<&str> {
        let mut attachments = self.attachments.iter();
        let found = attachments.find(|a| Some(a.vni) == vni && a.addresses().any(|a| a == address));
        found.map(|attachment| attachment.sandbox_id.as_str())
    }

    /// Challenges a container's ends of connections: the `known` ones, and those to lost tasks by
    /// the tasks' own addresses.
    fn in_container(
        &self,
        sandbox: &str,
        attachments: &[&Attachment],
        known: Option<&BTreeSet<Connection>>,
    ) -> io::Result<usize> {
        enter(&File::open(Path::new(sandbox))?)?;
        let is_lost = |connection: &Connection| {
            let (local, peer) = (connection.local.ip(), connection.peer.ip());
            let mut networks = attachments.iter();
            networks.any(|a| {
                a.addresses().any(|own| own == local) && self.tasks.contains(&(a.vni, peer))
            })
        };
        let mut all = known.cloned().unwrap_or_default();
        all.extend(connections()?.into_iter().filter(is_lost));
        challenge(all.iter())
    }
}
