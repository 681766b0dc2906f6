//! Addresses of tasks: `New` becomes `Pending`, or stays `New` with the reason.

use std::net::IpAddr;

use super::endpoints::Refusals;
use super::{AddressBook, fixed};
use crate::base::ids::NetworkId;
use crate::base::scope::Scope;
use crate::objects::Cause;
use crate::objects::task::NetworkAttachment;
use crate::objects::task::TaskStatus;
use crate::objects::{Network, Service, Task};
use crate::store::Tx;
use crate::tasks::task_state::TaskState;

/// Gives every new task its addresses, oldest first.
pub(super) fn settle(tx: &mut Tx<'_>, scope: &Scope, book: &mut AddressBook, refusals: &Refusals) {
    let mut new: Vec<Task> = scope
        .tasks(tx)
        .filter(|t| t.status.state == TaskState::New && t.is_wanted())
        .map(|t| Task::clone(t))
        .collect();
    // The id makes the order the same in every scope.
    new.sort_by(|a, b| {
        (a.meta.created_at, a.slot(), &a.id).cmp(&(b.meta.created_at, b.slot(), &b.id))
    });
    new.retain_mut(|task| !give(tx, task, book, refusals));
    // The reasons are those at the end of the pass, when all tasks have got what is available.
    for mut task in new {
        if let Err(reason) = needed(tx, &task, book, refusals)
            && reason != task.status.error
        {
            task.status = task.status.because(Cause::Unschedulable.with(&reason));
            tx.put(task);
        }
    }
}

/// Gives one task its addresses, if there are enough.
fn give(tx: &mut Tx<'_>, task: &mut Task, book: &mut AddressBook, refusals: &Refusals) -> bool {
    let Ok(attachments) = needed(tx, task, book, refusals) else {
        return false;
    };
    task.attachments = attachments;
    task.status = TaskStatus::new(TaskState::Pending, tx.now(), "pending task scheduling");
    tx.put(task.clone());
    true
}

/// Takes the addresses that a task needs, or returns the reason why there are none.
fn needed(
    tx: &mut Tx<'_>,
    task: &Task,
    book: &mut AddressBook,
    refusals: &Refusals,
) -> Result<Vec<NetworkAttachment>, String> {
    let service = task.service().and_then(|id| tx.service(id)).cloned();
    let service = service.ok_or_else(|| "the task's service is gone".to_owned())?;
    match refusals.get(&service.id) {
        Some(reason) => Err(reason.clone()),
        None => attachments(tx, &service, task, book),
    }
}

/// Takes an address of each family in each network. If one is missing, takes none and returns the
/// reason.
fn attachments(
    tx: &mut Tx<'_>,
    service: &Service,
    task: &Task,
    book: &mut AddressBook,
) -> Result<Vec<NetworkAttachment>, String> {
    if tx.networks_of(&service.spec).is_empty() && service.spec.needs_network() {
        return Err("there is no ingress network to attach the task to".to_owned());
    }
    // They are freed only for this task, so that no other one can take them in between.
    let keeper = tx.address_keeper(task).cloned();
    let ended = keeper.iter().filter(|keeper| !keeper.holds_addresses());
    let kept = Vec::from_iter(ended.flat_map(|keeper| addresses(&keeper.attachments)));
    for (network, address) in &kept {
        book.release(network, *address);
    }
    let mut given = Vec::new();
    match take_each(tx, service, task, book, &mut given) {
        Ok(networks) => {
            for network in networks {
                tx.put(network);
            }
            if let Some(keeper) = &keeper {
                tx.put(Task {
                    keeps_addresses: false,
                    ..Task::clone(keeper)
                });
            }
            Ok(given)
        }
        Err(reason) => {
            for (network, address) in addresses(&given) {
                book.release(network, address);
            }
            for (network, address) in kept {
                book.mark(network, address);
            }
            Err(reason)
        }
    }
}

fn addresses(attachments: &[NetworkAttachment]) -> impl Iterator<Item = (&NetworkId, IpAddr)> {
    attachments.iter().flat_map(|attachment| {
        let addresses = attachment.addresses.iter();
        addresses.map(|address| (&attachment.network, address.addr()))
    })
}

fn take_each(
    tx: &Tx<'_>,
    service: &Service,
    task: &Task,
    book: &mut AddressBook,
    given: &mut Vec<NetworkAttachment>,
) -> Result<Vec<Network>, String> {
    let mut networks = Vec::new();
    for (id, aliases) in tx.networks_of(&service.spec) {
        let found = tx
            .network(id)
            .ok_or_else(|| format!("network {id} not found"))?;
        let mut network = Network::clone(found);
        let fixed = fixed::of_task(tx, service, task, &network)?;
        let addresses = book
            .take_each(&mut network, &fixed)
            .map_err(|error| error.explain(tx, id))?;
        given.push(NetworkAttachment {
            network: id.clone(),
            addresses,
            aliases: aliases.to_vec(),
        });
        networks.push(network);
    }
    Ok(networks)
}
