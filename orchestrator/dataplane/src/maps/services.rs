//! The numbers under which the programs count services.
//!
//! Pure. The kernel does not know names. A service keeps the number that its frontends in the
//! kernel already have, and gets a free one otherwise. So its number and its counters survive the
//! daemon, as long as one of its frontends does.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_core::networking::network::{self, DesiredNetwork, Pool};
use orch_ebpf_common::service::SERVICE_COUNTERS;
use orch_ebpf_common::{Frontend, FrontendKey};

use crate::maps::keys::frontend_key;

/// Names of services, by number. Copies are cheap.
pub(crate) type Names = OrdMap<u32, String>;

/// The number of each service that has a frontend.
#[derive(Debug, Default)]
pub(crate) struct ServiceNumbers {
    /// The frontends whose services have their numbers now.
    frontends: OrdMap<network::Frontend, Pool>,
    services: BTreeMap<String, Service>,
    names: Names,
    /// The number that was given last. A number is reused as late as possible.
    last: u32,
    /// Numbers below this one have counters. Higher ones work for everything else.
    counted: u32,
}

#[derive(Debug, Default)]
struct Service {
    /// Number of its frontends.
    frontends: usize,
    /// The number under which it is counted; 0 if all were taken when it got its first frontend.
    number: u32,
}

impl ServiceNumbers {
    /// Prefers the numbers below `counted`.
    pub fn new(counted: u32) -> Self {
        Self {
            counted,
            ..Self::default()
        }
    }

    /// Numbers exactly the services of `desired`, and returns the numbers that have a new owner.
    /// Takes only as long as what differs from the last call.
    pub fn follow(
        &mut self,
        desired: &DesiredNetwork,
        held: &BTreeMap<FrontendKey, Frontend>,
    ) -> Vec<u32> {
        let before = std::mem::replace(&mut self.frontends, desired.frontends.clone());
        let (mut gone, mut new) = (Vec::new(), Vec::new());
        for item in before.diff(&desired.frontends) {
            let (old, now) = match item {
                DiffItem::Add(frontend, pool) => (None, Some((frontend, pool))),
                DiffItem::Remove(_, pool) => (Some(pool), None),
                DiffItem::Update { old, new } => (Some(old.1), Some(new)),
            };
            gone.extend(old.map(|pool| &pool.service));
            new.extend(now.map(|(frontend, pool)| (frontend, &pool.service)));
        }
        new.retain(|(_, service)| !service.is_empty());
        // New frontends first: a service whose frontends are all replaced keeps its number.
        let mut unnumbered = BTreeSet::new();
        for (_, service) in &new {
            let known = self.services.entry((*service).clone()).or_default();
            known.frontends += 1;
            if known.frontends == 1 {
                unnumbered.insert(*service);
            }
        }
        for service in gone {
            self.remove_frontend(service);
        }
        for (frontend, service) in new {
            let number = held.get(&frontend_key(frontend)).map(|held| held.service);
            if let Some(number) = number.filter(|number| *number != 0)
                && !self.names.contains_key(&number)
                && unnumbered.remove(service)
            {
                self.number_service(service, number);
            }
        }
        self.give_free_numbers(unnumbered)
    }

    fn remove_frontend(&mut self, service: &str) {
        let Some(known) = self.services.get_mut(service) else {
            return;
        };
        known.frontends -= 1;
        if known.frontends == 0 {
            self.names.remove(&known.number);
            self.services.remove(service);
        }
    }

    fn number_service(&mut self, name: &str, number: u32) {
        self.services.entry(name.to_owned()).or_default().number = number;
        self.names.insert(number, name.to_owned());
    }

    /// Returns the numbers.
    fn give_free_numbers(&mut self, services: BTreeSet<&String>) -> Vec<u32> {
        let mut given = Vec::new();
        for service in services {
            // If all numbers are taken, the remaining services are not counted separately.
            let Some(number) = self.free() else {
                tracing::warn!(service, "too many services to count this one");
                break;
            };
            self.last = number;
            self.number_service(service, number);
            given.push(number);
        }
        given
    }

    fn free(&self) -> Option<u32> {
        let has_counters_left = self.names.len() + 1 < self.counted as usize;
        let end = if has_counters_left {
            self.counted
        } else {
            SERVICE_COUNTERS
        };
        (self.last + 1..end)
            .chain(1..end)
            .find(|number| !self.names.contains_key(number))
    }

    /// The number of a service; 0 if it has none.
    pub fn number(&self, service: &str) -> u32 {
        let known = self.services.get(service);
        known.map(|known| known.number).unwrap_or_default()
    }

    /// The names, by number.
    pub fn names(&self) -> Names {
        self.names.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use orch_core::networking::network::{Frontend as CoreFrontend, Pool, Vni};

    use super::*;

    fn frontend(last: u8) -> CoreFrontend {
        CoreFrontend::Vip {
            vni: Vni(4096),
            address: IpAddr::from([10, 0, 10, last]),
        }
    }

    fn desired(services: &[(&str, u8)]) -> DesiredNetwork {
        let frontends = services.iter().map(|(service, last)| {
            let pool = Pool {
                service: (*service).to_owned(),
                ..Pool::default()
            };
            (frontend(*last), pool)
        });
        DesiredNetwork {
            frontends: frontends.collect(),
            ..DesiredNetwork::default()
        }
    }

    fn held(entries: &[(u8, u32)]) -> BTreeMap<FrontendKey, Frontend> {
        let entry = |(last, service): &(u8, u32)| {
            let key = frontend_key(&frontend(*last));
            let value = Frontend {
                service: *service,
                ..Frontend::default()
            };
            (key, value)
        };
        entries.iter().map(entry).collect()
    }

    #[test]
    fn frontends_of_a_service_share_its_number() {
        let mut numbers = ServiceNumbers::default();
        let given = numbers.follow(&desired(&[("web", 2), ("web", 3), ("", 4)]), &held(&[]));
        assert_eq!(
            (given, numbers.number("web"), numbers.number("")),
            (vec![1], 1, 0)
        );
    }

    #[test]
    fn service_number_survives_a_restart_of_the_daemon() {
        let mut numbers = ServiceNumbers::default();
        let held = held(&[(2, 7), (3, 7), (4, 0)]);
        let given = numbers.follow(&desired(&[("db", 4), ("web", 3)]), &held);
        assert_eq!((numbers.number("web"), numbers.number("db")), (7, 1));
        assert_eq!(given, [1]);
        assert_eq!(numbers.names()[&7], "web");
    }

    #[test]
    fn service_keeps_its_number_while_it_has_a_frontend() {
        let mut numbers = ServiceNumbers::default();
        numbers.follow(&desired(&[("a", 2), ("a", 3), ("b", 4)]), &held(&[]));
        for services in [&[("a", 3)][..], &[("a", 2)]] {
            assert!(numbers.follow(&desired(services), &held(&[])).is_empty());
            assert_eq!((numbers.number("a"), numbers.number("b")), (1, 0));
            assert_eq!(numbers.names().len(), 1);
        }
    }

    #[test]
    fn freed_service_number_is_not_reused_at_once() {
        let mut numbers = ServiceNumbers::default();
        numbers.follow(&desired(&[("a", 2), ("b", 3)]), &held(&[]));
        numbers.follow(&desired(&[("b", 3)]), &held(&[]));
        assert_eq!(
            numbers.follow(&desired(&[("b", 3), ("c", 4)]), &held(&[])),
            [3]
        );
        assert_eq!(numbers.number("a"), 0);
    }

    #[test]
    fn service_gets_a_number_without_counters_only_if_the_others_are_taken() {
        let mut numbers = ServiceNumbers::new(3);
        let mut follow = |services: &[(&str, u8)]| numbers.follow(&desired(services), &held(&[]));
        assert_eq!(follow(&[("a", 2), ("b", 3), ("c", 4)]), [1, 2, 3]);
        assert_eq!(follow(&[("b", 3), ("d", 5)]), [1]);
    }

    #[test]
    fn two_services_get_different_numbers_although_the_maps_have_one_for_both() {
        // An address that went from one service to another.
        let mut numbers = ServiceNumbers::default();
        numbers.follow(&desired(&[("a", 2), ("b", 3)]), &held(&[(2, 5), (3, 5)]));
        assert_ne!(numbers.number("a"), numbers.number("b"));
    }
}
