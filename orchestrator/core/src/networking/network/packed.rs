//! The wire format of a difference, with one record for each task in each of its networks.
//!
//! A task has an endpoint, a reverse name and several names, which all repeat its address and most
//! of its name. The node derives them from the record. Packing is lossless, and the leader alone
//! decides which names exist: an entry that does not fit a record stays in the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{DesiredNetwork, NetworkDifference, Vni, reverse_name};
use crate::base::difference::{Differ as _, MapDifference};

type Addresses = BTreeSet<IpAddr>;

/// A [`NetworkDifference`] whose new tasks and names are records.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Packed {
    #[serde(rename = "r")]
    records: Vec<Record>,
    #[serde(rename = "d")]
    rest: NetworkDifference,
}

/// The new entries for one set of addresses.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    #[serde(rename = "v")]
    vni: Vni,
    #[serde(rename = "a")]
    addresses: Addresses,
    /// `SERVICE.SLOT.ID` for a task.
    #[serde(rename = "n")]
    name: String,
    /// If set, each address is an endpoint on this node, with `name` as its reverse name.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    host: Option<IpAddr>,
    /// Which of the [`derived_names`] lead to the addresses.
    #[serde(rename = "d")]
    derived: [bool; 2],
    /// The other names that do.
    #[serde(rename = "o", default, skip_serializing_if = "BTreeSet::is_empty")]
    aliases: BTreeSet<String>,
}

/// `SERVICE.SLOT` of `SERVICE.SLOT.ID`.
pub(crate) fn slot_name(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(slot, _)| slot)
}

fn derived_names(name: &str) -> [String; 2] {
    [name, slot_name(name)].map(str::to_ascii_lowercase)
}

impl Record {
    fn new(
        (vni, addresses): (Vni, Addresses),
        name: String,
        host: Option<IpAddr>,
        mut aliases: BTreeSet<String>,
    ) -> Self {
        let derived = derived_names(&name).map(|derived| aliases.remove(&derived));
        Self {
            vni,
            addresses,
            name,
            host,
            derived,
            aliases,
        }
    }

    fn add_to(self, network: &mut DesiredNetwork) {
        if let Some(host) = self.host {
            for address in &self.addresses {
                network.endpoints.insert((self.vni, *address), host);
                let reverse = (self.vni, reverse_name(*address));
                network.reverse_names.insert(reverse, self.name.clone());
            }
        }
        let derived = derived_names(&self.name).into_iter().zip(self.derived);
        let derived = derived.filter_map(|(name, exists)| exists.then_some(name));
        for name in derived.chain(self.aliases) {
            network
                .names
                .insert((self.vni, name), self.addresses.clone());
        }
    }
}

impl Packed {
    pub(crate) fn new(mut rest: NetworkDifference) -> Self {
        let mut names = BTreeMap::<_, BTreeSet<String>>::new();
        for ((vni, name), addresses) in MapDifference::take_new(&mut rest.names) {
            names.entry((vni, addresses)).or_default().insert(name);
        }
        let mut reverse_names = MapDifference::take_new(&mut rest.reverse_names);
        let (mut tasks, mut unnamed) = (BTreeMap::<_, Addresses>::new(), BTreeMap::new());
        for ((vni, address), host) in MapDifference::take_new(&mut rest.endpoints) {
            if let Some(name) = reverse_names.remove(&(vni, reverse_name(address))) {
                tasks.entry((vni, name, host)).or_default().insert(address);
            } else {
                unnamed.insert((vni, address), host);
            }
        }
        MapDifference::add_new(&mut rest.endpoints, unnamed);
        MapDifference::add_new(&mut rest.reverse_names, reverse_names);
        let mut records = Vec::new();
        for ((vni, name, host), addresses) in tasks {
            let target = (vni, addresses);
            let own = names.remove(&target).unwrap_or_default();
            records.push(Record::new(target, name, Some(host), own));
        }
        // Services, and tasks that get their names later than their endpoints.
        for (target, own) in names {
            let longest = own.iter().max_by_key(|name| name.len()).cloned();
            records.push(Record::new(target, longest.unwrap_or_default(), None, own));
        }
        Self { records, rest }
    }

    /// Has the same effect as the difference that it was made from.
    pub(crate) fn apply_to(self, network: &mut DesiredNetwork) {
        network.apply(self.rest);
        for record in self.records {
            record.add_to(network);
        }
    }
}
