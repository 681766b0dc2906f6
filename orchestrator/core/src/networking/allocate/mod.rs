//! Gives out what must be unique in the cluster: tunnel identifiers, address ranges, addresses
//! of services and tasks, published ports.
//!
//! What is taken follows from the state and is stored nowhere else. A task that cannot get what it
//! needs stays pending with the reason, and is tried again as soon as something may have become
//! free.

mod addresses;
mod endpoints;
pub(crate) mod fixed;
mod ports;
mod retired;
pub(crate) mod routes;
mod subnets;
mod tasks;
#[cfg(test)]
mod tests;

pub use crate::objects::options::endpoint::REST;
pub use addresses::{AddressBook, AddressError, Usage};
pub(crate) use ports::AUTOMATIC as AUTOMATIC_PORTS;
pub use ports::check_ports;
pub(crate) use retired::{held_by_others, settle as retire};
pub use subnets::{choose_ranges, free_vni, ipv6_subnet, subnets};

use std::collections::BTreeSet;

use crate::base::ids::ServiceId;
use crate::base::scope::Scope;
use crate::store::Tx;

/// Gives services their addresses and ports, then tasks their addresses. Returns the services that
/// did not get everything.
pub(crate) fn run(tx: &mut Tx<'_>, scope: &Scope) -> BTreeSet<ServiceId> {
    let mut book = AddressBook::of(tx);
    let refusals = endpoints::settle(tx, scope, &mut book);
    tasks::settle(tx, scope, &mut book, &refusals);
    refusals.into_keys().collect()
}
