//! Splits the common part of data planes into buckets, which are compared and sent as a whole.
//!
//! Both ends of a session split their own copy. If two releases do so differently, fewer digests
//! match and more is sent, but the result is the same.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::mem::take;
use std::sync::Arc;

use super::encode::{Digest, EncodeError, digest, encode};
use crate::base::difference::Differ as _;
use crate::networking::network::packed::{Packed, slot_name};
use crate::networking::network::{DesiredNetwork, Family, reverse_name};

/// More buckets make a node's summary longer, and fewer make each change cost more.
const BUCKETS: u64 = 2048;

/// A bucket that is not empty.
#[derive(Debug)]
pub(super) struct Bucket {
    pub number: u64,
    pub digest: Digest,
    /// The encoded [`Packed`] difference that adds its entries.
    pub content: Arc<[u8]>,
}

pub(super) fn encode_all(network: &DesiredNetwork) -> Result<Vec<Bucket>, EncodeError> {
    let (empty, mut buckets) = (DesiredNetwork::default(), Vec::new());
    for (number, entries) in split(network) {
        if let Some(difference) = empty.difference(&entries) {
            let content = encode(&Packed::new(difference))?;
            let digest = digest(&content);
            buckets.push(Bucket {
                number,
                digest,
                content,
            });
        }
    }
    Ok(buckets)
}

/// Removes the entries of the buckets with these numbers.
pub(super) fn remove(network: &mut Arc<DesiredNetwork>, numbers: &[u64]) {
    if numbers.is_empty() {
        return;
    }
    let (empty, buckets) = (DesiredNetwork::default(), split(network));
    let removed = numbers.iter().filter_map(|number| buckets.get(number));
    for difference in removed.filter_map(|entries| entries.difference(&empty)) {
        network.apply(difference);
    }
}

fn number_of(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key) % BUCKETS
}

/// The entries of a slot share a bucket, and so do those of a service: a task that is replaced
/// changes two. The fields that are not named here have one more bucket together.
fn split(network: &DesiredNetwork) -> BTreeMap<u64, Box<DesiredNetwork>> {
    let mut rest = Box::new(network.clone());
    let mut buckets = BTreeMap::<u64, Box<DesiredNetwork>>::new();
    macro_rules! spread {
        ($($table:ident),+ by |$entry:pat_param| $number:expr) => {$(
            for entry in take(&mut rest.$table) {
                let $entry = &entry;
                buckets.entry($number).or_default().$table.extend([entry]);
            }
        )+};
    }
    let slots = network.endpoints.keys().filter_map(|&(vni, address)| {
        let name = network.reverse_names.get(&(vni, reverse_name(address)))?;
        Some(((vni, address), number_of(slot_name(name))))
    });
    let slots = BTreeMap::from_iter(slots);
    let of_address = |address| {
        slots
            .get(&address)
            .copied()
            .unwrap_or_else(|| number_of(address))
    };
    spread!(endpoints, identities, task_projects by |(address, _)| of_address(*address));
    spread!(draining, standbys, awaited by |address| of_address(*address));
    spread!(reverse_names by |(_, name)| number_of(slot_name(name)));
    spread!(names, swarm_names by |((vni, name), addresses)| {
        let first = addresses.first().filter(|_| addresses.len() <= Family::ALL.len());
        let of_task = first.and_then(|address| slots.get(&(*vni, *address)).copied());
        of_task.unwrap_or_else(|| number_of(name.trim_start_matches("tasks.")))
    });
    spread!(frontends by |(_, pool)| number_of(&pool.service));
    spread!(peers, down, awaited_hosts by |node| number_of(node));
    spread!(networks, encrypting, zones, policies, project_names by |(key, _)| number_of(key));
    spread!(floating, bans, node_addresses, sleep by |(key, _)| number_of(key));
    buckets.insert(BUCKETS, rest);
    buckets
}
