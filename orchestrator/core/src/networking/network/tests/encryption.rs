//! Tests of encrypted networks and of the hosts' keys in the desired network.

use super::*;
use crate::control::Switch;
use crate::networking::network::EncryptingHost;
use crate::objects::encryption::Encryption;
use crate::testing::fixture::dual_stack_spec;
use crate::testing::fixture::encryption::tested;

/// The backends that the port of [`publish`] has if it leads to the tasks' addresses of this family
/// in this network.
fn served(bench: &Bench, id: &ServiceId, network: &NetworkId, family: Family) -> BTreeSet<Backend> {
    let mut served = BTreeSet::new();
    for task in bench.wanted(id) {
        let addresses: Vec<IpAddr> = task.addresses_in(network).collect();
        let address = addresses.into_iter().find(|a| Family::of(*a) == family);
        served.insert(Backend {
            vni: vni(bench, network),
            address: address.unwrap(),
            port: Some(80),
        });
    }
    served
}

#[test]
fn published_port_uses_the_encrypted_network_even_if_only_the_plain_one_has_ipv6() {
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let mut bench = Bench::with_nodes(1);
        bench.report_tested_tunnels();
        let spec = dual_stack_spec("plain", &["10.0.10.0/24", "fd00:10::/64"]);
        let plain = bench.write(|tx| control::create_network(tx, spec)).unwrap();
        let encrypted = bench.encrypted_network("encrypted");
        let spec = on_network(service_spec("web", 1), &plain);
        let id = bench.create(on_network(spec, &encrypted));
        bench.simulate_nodes();
        publish(&mut bench, &id, mode);
        bench.simulate_nodes();
        let found = |bench: &Bench, client: Family| {
            let frontend = Frontend::Published {
                protocol: Protocol::Tcp,
                port: 8080,
                address: client.unspecified(),
            };
            at(bench, 0).frontends[&frontend].backends.clone()
        };
        for client in Family::ALL {
            let expected = served(&bench, &id, &encrypted, Family::V4);
            assert_eq!(found(&bench, client), expected, "{mode:?} {client:?}");
        }
        bench.switch(&encrypted, Switch::Off).unwrap();
        for client in Family::ALL {
            let expected = served(&bench, &id, &plain, client);
            assert_eq!(found(&bench, client), expected, "{mode:?} {client:?}");
        }
    }
}

#[test]
fn hosts_need_their_tunnels_while_a_network_is_prepared_or_encrypted() {
    let (mut bench, network, _) = world();
    bench.report_tested_tunnels();
    for (step, encryption, is_needed) in [
        (Switch::Prepare, Encryption::Prepared, true),
        (Switch::On, Encryption::Encrypted, true),
        (Switch::Off, Encryption::Plain, false),
    ] {
        bench.switch(&network, step).unwrap();
        let desired = at(&bench, 0);
        let found = desired.networks[&vni(&bench, &network)].encryption;
        assert_eq!((found, desired.uses_encryption), (encryption, is_needed));
    }
}

#[test]
fn keys_of_a_down_node_stay_in_the_desired_network_and_those_of_a_removed_node_leave_it() {
    let (mut bench, ..) = world();
    bench.report_tested_tunnels();
    let hosts = |bench: &Bench| Vec::from_iter(at(bench, 0).encrypting);
    let host = |index: u8| {
        let (number, keys) = (u16::from(index) + 1, tested(index).keys);
        let has_fault = false;
        (
            underlay(index),
            EncryptingHost {
                number,
                keys,
                has_fault,
            },
        )
    };
    bench.set_node(1, NodeState::Down);
    assert_eq!(hosts(&bench), [host(0), host(1)]);
    let gone = bench.node(1);
    let removed = bench.write(|tx| control::remove_node(tx, &gone, false));
    removed.unwrap();
    assert_eq!(hosts(&bench), [host(0)]);
}

#[test]
fn desired_network_is_stricter_after_a_network_was_encrypted_or_a_key_has_changed() {
    let (mut bench, network, _) = world();
    bench.report_tested_tunnels();
    let mut is_stricter_after = |change: &dyn Fn(&mut Bench)| {
        let before = at(&bench, 0);
        change(&mut bench);
        at(&bench, 0).is_stricter_than(&before)
    };
    let switch = |step| {
        let network = network.clone();
        move |bench: &mut Bench| bench.switch(&network, step).unwrap()
    };
    assert!(is_stricter_after(&switch(Switch::On)));
    let plain_network = |bench: &mut Bench| _ = bench.network("more", None);
    assert!(!is_stricter_after(&plain_network));
    let new_key = |bench: &mut Bench| bench.report_tunnel(1, Some(tested(9))).unwrap();
    assert!(is_stricter_after(&new_key));
    assert!(!is_stricter_after(&switch(Switch::Off)));
}
