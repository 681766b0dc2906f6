//! Retired addresses: those of ended tasks, in services whose clients use the addresses of tasks.
//!
//! Clients of DNS and proxies keep an address for too long. For a while after its task has ended,
//! the address is routed to other running tasks of the service. The service stores which addresses
//! these are, because tasks are deleted at once when a service is scaled down, and all nodes must
//! get the same list. While a task that must stop still runs, its address is taken from the task
//! itself ([`Task::is_leaving`]).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::base::alarm::Alarms;
use crate::base::ids::NetworkId;
use crate::base::scope::Scope;
use crate::base::time::Timestamp;
use crate::objects::service::RetiredAddress;
use crate::objects::{Service, Task};
use crate::store::{State, Tx};

/// Limit of retired addresses of one service, which keeps the latest: a service whose tasks fail
/// all the time must not fill the nodes' tables.
const MAX_RETIRED: usize = 1024;

type Retired = BTreeMap<(NetworkId, IpAddr), Timestamp>;

/// Stores the addresses of tasks that have ended, and removes those that have expired or that
/// another task has now.
pub(crate) fn settle(tx: &mut Tx<'_>, scope: &Scope, alarms: &mut Alarms) {
    let concerned =
        |s: &&Arc<Service>| s.rest_of_addresses().is_some() || !s.endpoint.retired.is_empty();
    let services: Vec<Service> = scope
        .services(tx)
        .filter(concerned)
        .map(|s| Service::clone(s))
        .collect();
    for mut service in services {
        let mut retired = Retired::new();
        if let Some(rest) = service.rest_of_addresses() {
            let kept = service.endpoint.retired.iter();
            retired.extend(kept.map(|r| ((r.network.clone(), r.address), r.until)));
            // Several tasks may have had the address; the last one counts.
            for (key, until) in ended(tx, &service, rest) {
                let known = retired.entry(key).or_default();
                *known = until.max(*known);
            }
        }
        retired.retain(|key, until| {
            *until > tx.now() && !is_held(tx, key) && tx.network(&key.0).is_some()
        });
        let retired = latest(retired);
        if let Some(earliest) = retired.iter().map(|r| r.until).min() {
            alarms.add(&service.id, earliest);
        }
        if retired != service.endpoint.retired {
            service.endpoint.retired = retired;
            tx.put(service);
        }
    }
}

/// The addresses of the service's tasks that served and ended recently, and when each address
/// expires.
fn ended(tx: &Tx<'_>, service: &Service, rest: Duration) -> Retired {
    let mut ended = Retired::new();
    for task in served(tx, service) {
        let until = task.status.since + rest;
        for key in addresses(task).filter(|_| until > tx.now()) {
            let known = ended.entry(key).or_default();
            *known = until.max(*known);
        }
    }
    ended
}

fn served<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks_of(Some(&service.id));
    tasks.filter(|task| task.running_since.is_some() && task.status.state.is_terminal())
}

/// The addresses that a service may retire as soon as the tasks that have them now must stop.
pub(crate) fn held_by_others(state: &State, service: &Service) -> Vec<(NetworkId, IpAddr)> {
    if service.rest_of_addresses().is_none() {
        return Vec::new();
    }
    let former = served(state, service).flat_map(|task| addresses(task));
    former.filter(|address| is_held(state, address)).collect()
}

/// Whether a task that is not to be stopped has the address.
fn is_held(state: &State, address: &(NetworkId, IpAddr)) -> bool {
    let holders = state.taken_addresses().get(address);
    holders.is_some_and(|holders| holders.wanted_tasks > 0)
}

fn addresses(task: &Task) -> impl Iterator<Item = (NetworkId, IpAddr)> {
    task.attachments.iter().flat_map(|a| {
        let network = a.network.clone();
        let addresses = a.addresses.iter();
        addresses.map(move |address| (network.clone(), address.addr()))
    })
}

/// The retired addresses that expire last, in the order of addresses.
fn latest(retired: Retired) -> Vec<RetiredAddress> {
    let mut all: Vec<_> = retired
        .into_iter()
        .map(|((network, address), until)| RetiredAddress {
            network,
            address,
            until,
        })
        .collect();
    if all.len() > MAX_RETIRED {
        all.sort_by_key(|r| std::cmp::Reverse(r.until));
        all.truncate(MAX_RETIRED);
        all.sort_by(|a, b| (&a.network, a.address).cmp(&(&b.network, b.address)));
    }
    all
}
