//! Decides which resolved address or DNS record is forgotten when there are too many. Pure.

use std::collections::{BTreeMap, BTreeSet};

use orch_ebpf_common::policy::Id;

/// The items of each owner, in the order of their latest DNS responses.
pub(super) struct Recency<T> {
    /// The most items of one owner, and of all owners together.
    quota: usize,
    capacity: usize,
    ages: BTreeMap<(Id, T), u64>,
    queues: BTreeMap<Id, BTreeMap<u64, T>>,
    latest: u64,
}

impl<T: Ord + Clone> Recency<T> {
    pub fn new(quota: usize, capacity: usize) -> Self {
        Self {
            quota,
            capacity,
            ages: BTreeMap::new(),
            queues: BTreeMap::new(),
            latest: 0,
        }
    }

    pub fn count(&self) -> usize {
        self.ages.len()
    }

    pub fn contains(&self, owner: Id, item: &T) -> bool {
        self.ages.contains_key(&(owner, item.clone()))
    }

    /// All items; of each owner, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Id, &T)> {
        self.queues
            .iter()
            .flat_map(|(owner, queue)| queue.values().map(|item| (*owner, item)))
    }

    /// An owner's items, the oldest first.
    pub fn items(&self, owner: Id) -> Vec<T> {
        let queue = self.queues.get(&owner).into_iter().flatten();
        queue.map(|(_, item)| item.clone()).collect()
    }

    /// An owner's items in their own order, from `first` on.
    pub fn sorted_from(&self, owner: Id, first: T) -> impl Iterator<Item = &T> {
        let entries = self.ages.range((owner, first)..);
        entries.map_while(move |((other, item), _)| (*other == owner).then_some(item))
    }

    /// Makes an item the latest of its owner, and returns the one that has to make room. If all
    /// owners together have too many, that is the oldest of the owner with the most, so that no
    /// owner can take the last items of another one.
    pub fn touch(&mut self, owner: Id, item: T) -> Option<(Id, T)> {
        self.latest += 1;
        let queue = self.queues.entry(owner).or_default();
        if let Some(age) = self.ages.insert((owner, item.clone()), self.latest) {
            queue.remove(&age);
        }
        queue.insert(self.latest, item);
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

    /// Forgets all owners but these, and returns what they had.
    pub fn retain(&mut self, present: &BTreeSet<Id>) -> Vec<(Id, T)> {
        let mut gone = Vec::new();
        for (owner, queue) in &self.queues {
            if !present.contains(owner) {
                gone.extend(queue.values().map(|item| (*owner, item.clone())));
            }
        }
        self.queues.retain(|owner, _| present.contains(owner));
        for key in &gone {
            self.ages.remove(key);
        }
        gone
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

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
        let counts = |recency: &Recency<IpAddr>| OWNERS.map(|it| recency.items(it).len());
        recency.touch(modest, address(0));
        for last in 0..100 {
            recency.touch(first, address(last));
            recency.touch(second, address(last));
        }
        assert!(recency.touch(modest, address(1)).is_some());
        assert_eq!(counts(&recency), [2, 4, 4]);
        assert_eq!(recency.retain(&[modest, second].into()).len(), 4);
        assert_eq!(recency.touch(second, address(100)), None);
    }
}
