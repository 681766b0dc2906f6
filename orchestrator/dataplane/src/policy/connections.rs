//! Finds the open connections of this host's containers.
//!
//! Those to virtual IPs and to the outside have flows. TCP connections to a task's own address
//! have none, and are found among the containers' sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use aya::maps::{HashMap, MapData};
use orch_core::networking::network::policy::{Identity, Traffic};
use orch_core::networking::network::{DesiredNetwork, Vni};
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::{Be16, Flow, FlowKey, Origin, Phase};

use crate::attachment::Attachment;
use crate::challenge::enter;
use crate::error::Error;
use crate::maps::keys::common_vni;
use crate::maps::keys::{network_of, socket};
use crate::maps::pins::{for_each_entry, pinned};
use crate::maps::policy::traffic;
use crate::maps::targets::Targets;
use crate::policy::gateway::leads_to_host;
use crate::sockets::{Connection, connections, listening_ports};

type Conversations = HashMap<MapData, FlowKey, u32>;

/// What is needed to find the connections on another thread.
pub(crate) struct Survey {
    pub desired: DesiredNetwork,
    pub attachments: Vec<Attachment>,
    /// Where the maps are pinned.
    pub maps: PathBuf,
}

/// An open connection with at least one end on this host.
pub(crate) struct Open<'a> {
    /// The key of the client's packets.
    pub key: FlowKey,
    /// The flow of these packets, if the client is on this host and has one.
    pub flow: Option<Flow>,
    /// The container that has the local end, and that end.
    pub sandbox: &'a str,
    pub end: Connection,
    pub vni: Vni,
    pub client: &'a Identity,
    /// `None` for an outside address.
    pub server: Option<&'a Identity>,
    /// Whether it is known which end is the client. If not, the local one stands in for it.
    pub has_direction: bool,
}

impl Open<'_> {
    pub fn traffic(&self) -> Traffic {
        traffic(self.key.protocol, self.key.destination_port.get())
    }
}

impl Survey {
    /// The connections. This moves the calling thread into other network namespaces, so the thread
    /// must have no other use.
    pub fn connections(&self) -> Result<Vec<Open<'_>>, Error> {
        let mut local = BTreeMap::<_, &str>::new();
        for attachment in &self.attachments {
            let addresses = attachment.addresses().map(|it| (attachment.vni, it));
            local.extend(addresses.map(|at| (at, attachment.sandbox_id.as_str())));
        }
        let mut found = BTreeMap::new();
        let now = Targets::now();
        for map in ["OPENING", "FLOWS"] {
            for_each_entry(&self.maps, map, |key: &FlowKey, flow: &Flow| {
                // `OPENING` keeps an outdated copy of what is in `FLOWS`.
                let end = Connection {
                    local: socket(key.source, key.source_port),
                    peer: socket(key.destination, key.destination_port),
                };
                let is_open = flow.origin != Origin::Reply as u8
                    && flow.phase != Phase::Closed as u8
                    && !flow.is_stale(key.protocol, now);
                let sandbox = network_of(key.vni).and_then(|vni| local.get(&(vni, end.local.ip())));
                match sandbox
                    .filter(|_| is_open)
                    .and_then(|it| self.open(*key, it, end))
                {
                    Some(open) => found.insert(
                        (*key, end),
                        Open {
                            flow: Some(*flow),
                            ..open
                        },
                    ),
                    None => found.remove(&(*key, end)),
                };
            })?;
        }
        let conversations = pinned(&self.maps, "CONVERSATIONS")?;
        for sandbox in BTreeSet::from_iter(local.values().copied()) {
            match self.sockets(sandbox, &local, &conversations) {
                Ok(sockets) => sockets.into_iter().for_each(|open| {
                    found.entry((open.key, open.end)).or_insert(open);
                }),
                // The container has ended.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(%error, sandbox, "cannot list a container's sockets"),
            }
        }
        Ok(found.into_values().collect())
    }

    /// A container's TCP connections with other containers.
    fn sockets<'a>(
        &'a self,
        sandbox: &'a str,
        local: &BTreeMap<(Vni, IpAddr), &str>,
        conversations: &Conversations,
    ) -> io::Result<Vec<Open<'a>>> {
        enter(&File::open(sandbox)?)?;
        let own = local.iter().filter(|(_, owner)| **owner == sandbox);
        let networks: BTreeMap<IpAddr, Vni> = own.map(|((vni, it), _)| (*it, *vni)).collect();
        let listening = listening_ports()?;
        let open = |end: Connection| {
            let vni = *networks.get(&end.local.ip())?;
            let outgoing = tcp_key(vni, end.local, end.peer);
            let incoming = tcp_key(vni, end.peer, end.local);
            // A missing listener proves nothing: a server that is shutting down has closed it.
            let known = match [outgoing, incoming].map(|key| has_handshake(conversations, key)) {
                [true, false] => Some(outgoing),
                [false, true] => Some(incoming),
                _ => listening.contains(&end.local.port()).then_some(incoming),
            };
            let mut open = self.open(known.unwrap_or(outgoing), sandbox, end)?;
            open.has_direction = known.is_some();
            open.server.is_some().then_some(open)
        };
        Ok(connections()?.into_iter().filter_map(open).collect())
    }

    /// A connection between containers, as if its other end had opened it.
    pub fn reversed<'a>(&'a self, open: &Open<'a>) -> Option<Open<'a>> {
        self.open(open.key.reversed(open.key.vni), open.sandbox, open.end)
    }

    /// `None` if policy does not apply: the client is outside, or orchd is the server.
    fn open<'a>(&'a self, key: FlowKey, sandbox: &'a str, end: Connection) -> Option<Open<'a>> {
        let (vni, identities) = (network_of(key.vni)?, &self.desired.identities);
        let destination = IpAddr::from(key.destination);
        let server = identities.get(&(vni, destination));
        let mut subnets = self.desired.networks.get(&vni)?.subnets.iter();
        let traffic = traffic(key.protocol, key.destination_port.get());
        if server.is_none()
            && subnets.any(|subnet| subnet.range.contains(&destination))
            && !leads_to_host(&self.desired, vni, destination, traffic)
        {
            return None;
        }
        Some(Open {
            key,
            flow: None,
            sandbox,
            end,
            vni,
            client: identities.get(&(vni, key.source.into()))?,
            server,
            has_direction: true,
        })
    }
}

/// Whether the programs have seen this client connect to this port.
fn has_handshake(conversations: &Conversations, mut key: FlowKey) -> bool {
    key.source_port = Be16::ZERO;
    conversations.get(&key, 0).is_ok()
}

fn tcp_key(vni: Vni, client: SocketAddr, server: SocketAddr) -> FlowKey {
    FlowKey {
        vni: common_vni(vni),
        source: client.ip().into(),
        destination: server.ip().into(),
        source_port: Be16::new(client.port()),
        destination_port: Be16::new(server.port()),
        protocol: TCP,
        ..FlowKey::default()
    }
}
