//! The addresses at which a cluster takes a new node.

use std::net::IpAddr;

use orch_common::address::is_public;

use crate::cluster::dispatch::Assignment;
use crate::control::ControlError;
use crate::store::State;

/// Fails if a host with this data address would be hidden by a network, or would exchange plain
/// text over public addresses without an admin's consent.
pub fn check_new_address(state: &State, address: IpAddr) -> Result<(), ControlError> {
    for network in state.networks() {
        let mut ranges = network.subnets.iter().map(|subnet| subnet.range);
        if let Some(range) = ranges.find(|range| range.contains(&address)) {
            return Err(ControlError::FailedPrecondition(format!(
                "network {} uses {range}, which contains this host's address {address}: create \
                 that network again with another subnet",
                network.spec.name
            )));
        }
    }
    let Some(cluster) = state.cluster() else {
        return Ok(());
    };
    let members = state.nodes().filter_map(|node| node.underlay());
    let has_public_path = members.chain([address]).any(is_public);
    let is_encrypted = cluster.spec.options().encrypt_networks
        && state.networks().all(|network| network.spec.is_encrypted());
    if !has_public_path || is_encrypted || cluster.spec.accepts_plain_text() {
        return Ok(());
    }
    Err(plain_text_refusal(address))
}

/// Fails if a member would begin to send plain text over public addresses, without an admin's
/// consent, by moving from its `current` data address to the `wanted` one. The member asks this
/// itself, because it may have lost its managers with its address.
pub fn check_address_change(
    assignment: &Assignment,
    current: IpAddr,
    wanted: IpAddr,
) -> Result<(), ControlError> {
    let network = &assignment.network;
    let mut vnis = network.networks.keys();
    let is_exposed = is_public(wanted)
        && !assignment.accepts_plain_text
        && !network.peers.iter().copied().any(is_public)
        && network.peers.iter().any(|peer| *peer != current)
        && !vnis.all(|vni| network.is_encrypted(*vni));
    if is_exposed {
        return Err(plain_text_refusal(wanted));
    }
    Ok(())
}

fn plain_text_refusal(address: IpAddr) -> ControlError {
    ControlError::FailedPrecondition(format!(
        "a node at {address} would exchange plain text over public addresses. On a manager, run \
         \"orchctl swarm update --encrypt-networks\" and the commands that it prints, or accept \
         plain text with \"orchctl swarm update --encrypt-networks=false\""
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control;
    use crate::objects::options::cluster::{ENCRYPT_NETWORKS, add_safe_defaults};
    use crate::testing::fixture::{Bench, init, network_spec};

    const PRIVATE: &str = "172.16.0.1";
    const PUBLIC: &str = "203.0.113.1";

    /// A new cluster with the default pool, whose user may have said whether it encrypts.
    fn founded(address: &str, encrypts: Option<&str>) -> Bench {
        let mut bench = Bench::with_nodes(1);
        bench.state = State::default();
        let mut init = init(bench.node(0), &[]);
        init.address = address.parse().unwrap();
        init.description.data_path_address = Some(init.address);
        if let Some(value) = encrypts {
            let labels = &mut init.spec.labels;
            labels.insert(ENCRYPT_NETWORKS.to_owned(), value.to_owned());
        }
        add_safe_defaults(&mut init.spec.labels, init.address);
        bench.write(|tx| control::init_cluster(tx, init)).unwrap();
        bench
    }

    fn refusal(bench: &Bench, address: &str) -> Option<String> {
        let checked = check_new_address(&bench.state, address.parse().unwrap());
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn public_path_is_encrypted_or_accepted_or_refused() {
        for (first, encrypts, is_encrypted, takes_public_node) in [
            (PUBLIC, None, true, true),
            (PUBLIC, Some("false"), false, true),
            (PRIVATE, None, false, false),
            (PRIVATE, Some("true"), true, true),
            (PRIVATE, Some("false"), false, true),
        ] {
            let bench = founded(first, encrypts);
            let ingress = bench.state.ingress().unwrap();
            assert_eq!(ingress.spec.is_encrypted(), is_encrypted, "{first}");
            assert_eq!(refusal(&bench, "172.16.0.2"), None);
            let refused = refusal(&bench, "203.0.113.2");
            assert_eq!(refused.is_none(), takes_public_node, "{first} {encrypts:?}");
        }
    }

    #[test]
    fn default_alone_does_not_encrypt_the_networks_that_exist() {
        let mut bench = founded(PRIVATE, None);
        let mut cluster = crate::objects::Cluster::clone(bench.state.cluster().unwrap());
        let labels = &mut cluster.spec.labels;
        labels.insert(ENCRYPT_NETWORKS.to_owned(), "true".to_owned());
        bench.change(|tx| tx.put(cluster));
        assert!(refusal(&bench, PUBLIC).unwrap().contains("plain text"));
    }

    #[test]
    fn member_moves_to_a_public_address_only_alone_or_encrypted_or_with_consent() {
        let (current, other) = (PRIVATE.parse().unwrap(), [172, 16, 0, 2].into());
        for (encrypts, is_alone, is_exposed) in [
            (None, false, true),
            (None, true, false),
            (Some("true"), false, false),
            (Some("false"), false, false),
        ] {
            let bench = founded(PRIVATE, encrypts);
            let assigned = crate::cluster::dispatch::assignment(&bench.state, &bench.node(0));
            let mut assigned = assigned.unwrap();
            if !is_alone {
                let network = std::sync::Arc::make_mut(&mut assigned.network);
                network.peers.insert(other);
            }
            let public = PUBLIC.parse().unwrap();
            assert_eq!(
                check_address_change(&assigned, current, public).is_err(),
                is_exposed
            );
            check_address_change(&assigned, current, [172, 16, 0, 9].into()).unwrap();
        }
    }

    #[test]
    fn network_that_hides_a_joining_host_is_named() {
        let refused = refusal(&founded(PRIVATE, None), "10.255.3.4").unwrap();
        assert!(refused.contains("ingress uses 10.255.0.0/16"), "{refused}");
    }

    #[test]
    fn automatic_networks_avoid_the_start_of_the_pool_and_the_nodes_private_network() {
        for (address, expected) in [
            ("10.0.101.5", "10.248.0.0/24"),
            ("10.248.7.5", "10.249.0.0/24"),
        ] {
            let mut bench = founded(address, None);
            let spec = network_spec("shop", None);
            let id = bench.write(|tx| control::create_network(tx, spec)).unwrap();
            let range = bench.state.network(&id).unwrap().subnets[0].range;
            assert_eq!(range.to_string(), expected);
            let pools = &bench.state.cluster().unwrap().address_pools;
            assert_eq!(pools[0].to_string(), "10.0.0.0/8");
        }
    }

    #[test]
    fn subnet_with_the_address_of_a_node_is_refused() {
        let mut bench = founded("10.0.0.20", None);
        let spec = network_spec("shop", Some("10.0.0.0/24"));
        let refused = bench.write(|tx| control::create_network(tx, spec));
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("10.0.0.20 of node n1"), "{refused}");
    }
}
