//! Decides which resolved address is forgotten when there are too many. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_ebpf_common::policy::Id;

/// The addresses of each service, in the order of their latest DNS responses.
pub(super) struct Recency {
    /// The most addresses of one service, and of all services together.
    quota: usize,
    capacity: usize,
    ages: BTreeMap<(Id, IpAddr), u64>,
    queues: BTreeMap<Id, BTreeMap<u64, IpAddr>>,
    latest: u64,
}

impl Recency {
    pub fn new(quota: usize, capacity: usize) -> Self {
        Self {
            quota,
            capacity,
            ages: BTreeMap::new(),
            queues: BTreeMap::new(),
            latest: 0,
        }
    }

    pub fn owners(&self) -> impl Iterator<Item = Id> {
        self.queues.keys().copied()
    }

    pub fn addresses(&self, owner: Id) -> Vec<IpAddr> {
        let queue = self.queues.get(&owner).into_iter().flatten();
        queue.map(|(_, address)| *address).collect()
    }

    /// Makes an address the latest of its service, and returns the one that has to make room. If
    /// all services together have too many, that is the oldest of the service with the most, so
    /// that no service can take the last addresses of another one.
    pub fn touch(&mut self, owner: Id, address: IpAddr) -> Option<(Id, IpAddr)> {
        self.latest += 1;
        let queue = self.queues.entry(owner).or_default();
        if let Some(age) = self.ages.insert((owner, address), self.latest) {
            queue.remove(&age);
        }
        queue.insert(self.latest, address);
        let (loser, queue) = if queue.len() > self.quota {
            (&owner, queue)
        } else if self.ages.len() > self.capacity {
            self.queues.iter_mut().max_by_key(|(_, it)| it.len())?
        } else {
            return None;
        };
        let oldest = (*loser, queue.pop_first()?.1);
        self.ages.remove(&oldest);
        Some(oldest)
    }

    /// Forgets a service, and returns its addresses.
    pub fn remove(&mut self, owner: Id) -> Vec<IpAddr> {
        let addresses = self.addresses(owner);
        self.queues.remove(&owner);
        for address in &addresses {
            self.ages.remove(&(owner, *address));
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNERS: [Id; 3] = [Id::new(10), Id::new(11), Id::new(12)];

    fn address(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    #[test]
    fn service_over_its_quota_loses_the_address_that_it_resolved_longest_ago() {
        let (mut recency, [owner, ..]) = (Recency::new(2, 100), OWNERS);
        let lost = [1, 2, 1, 3].map(|last| recency.touch(owner, address(last)));
        assert_eq!(lost, [None, None, None, Some((owner, address(2)))]);
    }

    #[test]
    fn full_table_takes_addresses_from_the_services_with_the_most() {
        let (mut recency, [modest, first, second]) = (Recency::new(8, 10), OWNERS);
        let counts = |recency: &Recency| OWNERS.map(|it| recency.addresses(it).len());
        recency.touch(modest, address(0));
        for last in 0..100 {
            recency.touch(first, address(last));
            recency.touch(second, address(last));
        }
        assert!(recency.touch(modest, address(1)).is_some());
        assert_eq!(counts(&recency), [2, 4, 4]);
        assert_eq!(recency.remove(first).len(), 4);
        assert_eq!(recency.touch(second, address(100)), None);
    }
}
