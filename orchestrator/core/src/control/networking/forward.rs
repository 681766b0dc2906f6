//! Chooses the address to which a manager forwards a user's connection.

use std::net::IpAddr;

use crate::base::ids::NetworkId;
use crate::control::ControlError;
use crate::monitoring::health::is_on_lost_node;
use crate::objects::{Service, SlotId};
use crate::store::State;

/// The virtual IP of a service. Without one, or with a `slot`, the address of a running task.
pub fn forward_address(
    state: &State,
    service: &Service,
    slot: Option<u64>,
) -> Result<IpAddr, ControlError> {
    let name = &service.spec.name;
    let refusal = |cause: &str| {
        ControlError::FailedPrecondition(format!("cannot forward to service {name}: {cause}"))
    };
    // On the host network, this would open the node's own ports.
    if !service.spec.needs_network() {
        return Err(refusal("it is not on an overlay network"));
    }
    let vips = service.endpoint.vips.iter().filter(|_| slot.is_none());
    let mut addresses = Vec::from_iter(vips.map(|vip| (&vip.network, vip.address.addr())));
    if addresses.is_empty() {
        if service.spec.sleep_group().is_some() {
            return Err(refusal(
                "only connections to a virtual IP wake it and keep it awake",
            ));
        }
        let task = state.tasks_of(Some(&service.id)).find(|task| {
            let is_meant = match slot {
                Some(_) => task.is_active() && task.slot().and_then(SlotId::number) == slot,
                None => task.is_serving(),
            };
            is_meant && !is_on_lost_node(state, task)
        });
        let task = task.ok_or_else(|| refusal("no such task is running"))?;
        for attachment in &task.attachments {
            addresses.extend(
                task.addresses_of(attachment)
                    .map(|address| (&attachment.network, address)),
            );
        }
    }
    let ingress = state.ingress().map(|network| &network.id);
    addresses
        .into_iter()
        .filter(|(network, address)| is_unambiguous(state, network, *address))
        .min_by_key(|(network, address)| (Some(*network) == ingress, address.is_ipv6()))
        .map(|(_, address)| address)
        .ok_or_else(|| refusal("it needs a network whose subnet overlaps no other"))
}

/// A host reaches only one of the networks that have an address, which may be another stack's.
fn is_unambiguous(state: &State, own: &NetworkId, address: IpAddr) -> bool {
    let others = state.networks().filter(|network| network.id != *own);
    others
        .flat_map(|network| &network.subnets)
        .all(|subnet| !subnet.range.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Network;
    use crate::testing::fixture::{Bench, on_network, service_spec};

    #[test]
    fn address_is_the_virtual_ip_unless_another_network_has_it_too() {
        let mut bench = Bench::with_nodes(1);
        let (own, other) = (bench.network("own", None), bench.network("other", None));
        let id = bench.create(on_network(service_spec("db", 1), &own));
        bench.simulate_nodes();
        let service = Service::clone(bench.state.service(&id).unwrap());
        let address = |bench: &Bench, slot| forward_address(&bench.state, &service, slot).ok();
        assert_eq!(
            address(&bench, None),
            Some(service.endpoint.vips[0].address.addr())
        );
        assert_eq!(
            address(&bench, Some(1)),
            bench.wanted(&id)[0].addresses_in(&own).next()
        );
        assert_eq!(address(&bench, Some(2)), None);

        let overlapping = Network {
            subnets: bench.state.network(&own).unwrap().subnets.clone(),
            ..Network::clone(bench.state.network(&other).unwrap())
        };
        bench.change(|tx| tx.put(overlapping));
        assert_eq!(address(&bench, None), None);
    }
}
