//! Compiles the order in which each container's networks are searched for a name. Pure.
//!
//! Where policy or a Compose project makes a name resolve otherwise, `NAMES` also has it under a
//! private network number, which comes first. Containers with the same identity, project and
//! networks share that number.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_core::networking::network::policy::Identity;
use orch_core::networking::network::{self, DesiredNetwork};
use orch_ebpf_common::{NameAddresses, NameKey, Sandbox, Vni};

use crate::attachment::Attachment;
use crate::maps::keys::common_vni;
use crate::maps::tables::Tables;

/// Marks a private network number, whose other bits are an interface index. A real VNI has 24 bits.
const PRIVATE: u32 = 1 << 31;

/// Adds the entries of `SANDBOXES`, and their private names.
pub(crate) fn add_entries(
    tables: &mut Tables,
    desired: &DesiredNetwork,
    attachments: &BTreeMap<u32, Attachment>,
) {
    let mut containers = BTreeMap::<u64, (u32, Client<'_>)>::new();
    for (ifindex, attachment) in attachments {
        let entry = containers.entry(attachment.sandbox_number());
        let (_, client) = entry.or_insert((*ifindex, Client::default()));
        client.identity = client.identity.or_else(|| attachment.identity(desired));
        client.project = client.project.or_else(|| attachment.project(desired));
        client.networks.push(attachment.vni);
        client.networks.sort();
    }
    let mut compiled = BTreeMap::new();
    for (number, (ifindex, client)) in &containers {
        let compile = || client.compile(tables, desired, Vni::new(PRIVATE | ifindex));
        let sandbox = *compiled.entry(client).or_insert_with(compile);
        tables.sandboxes.insert(*number, sandbox);
    }
}

/// The private network numbers that are in use.
pub(crate) fn private_networks(tables: &Tables) -> impl Iterator<Item = Vni> {
    let first = tables.sandboxes.values().map(|sandbox| sandbox.networks[0]);
    first.filter(|vni| vni.get() & PRIVATE != 0)
}

/// An entry of `NAMES`. A name that is too long for the map is left to the daemon's name server.
pub(crate) fn name_entry<'a>(
    vni: Vni,
    name: &str,
    addresses: impl IntoIterator<Item = &'a IpAddr>,
) -> Option<(NameKey, NameAddresses)> {
    let key = NameKey::new(vni, name)?;
    let mut value = NameAddresses::default();
    for address in addresses {
        value.add((*address).into());
    }
    Some((key, value))
}

/// All that a container's DNS responses depend on.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Client<'a> {
    identity: Option<&'a Identity>,
    project: Option<&'a str>,
    networks: Vec<network::Vni>,
}

impl Client<'_> {
    fn compile(&self, tables: &mut Tables, desired: &DesiredNetwork, private: Vni) -> Sandbox {
        let list = desired
            .resolver(self.identity, &self.networks)
            .in_project(self.project)
            .search_list();
        let first = (!list.exceptions.is_empty()).then_some(private);
        for (name, addresses) in list.exceptions {
            tables.names.extend(name_entry(private, &name, addresses));
        }
        let networks = first
            .into_iter()
            .chain(list.networks.into_iter().map(common_vni));
        let mut sandbox = Sandbox::default();
        // The daemon's name server searches the networks that do not fit.
        for (slot, vni) in sandbox.networks.iter_mut().zip(networks) {
            *slot = vni;
            sandbox.count += 1;
        }
        sandbox
    }
}
