//! The order in which automatic ports are given.

use super::*;
use crate::objects::Network;
use crate::store::ObjectKey;

/// Creates a service with an automatic port, removes it, and returns the port.
fn come_and_go(bench: &mut Bench) -> u16 {
    let id = bench.create(publishing("branch", None, PublishMode::Ingress));
    let port = published(bench, &id)[0].unwrap();
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.simulate_nodes();
    port
}

#[test]
fn freed_port_is_given_again_only_after_all_others() {
    let mut bench = Bench::with_nodes(1);
    bench.create(publishing("staging", None, PublishMode::Ingress));
    assert_eq!([(); 2].map(|()| come_and_go(&mut bench)), [30_001, 30_002]);

    let ingress = Network::clone(bench.state.ingress().unwrap());
    assert_eq!(ingress.last_port, Some(30_002));
    bench.change(|tx| {
        tx.put(Network {
            last_port: Some(32_766),
            ..ingress
        });
    });
    assert_eq!([(); 2].map(|()| come_and_go(&mut bench)), [32_767, 30_001]);
}

#[test]
fn ports_are_random_without_an_ingress_network() {
    let mut bench = Bench::with_nodes(1);
    let ingress = bench.state.ingress().unwrap().id.clone();
    bench.change(|tx| tx.remove(ObjectKey::Network(ingress)));
    let network = bench.network("own", None);
    let ports = [(); 3].map(|()| {
        let spec = publishing("branch", None, PublishMode::Host);
        let id = bench.create(on_network(spec, &network));
        let port = published(&bench, &id)[0].unwrap();
        bench.write(|tx| control::remove_service(tx, &id)).unwrap();
        bench.simulate_nodes();
        port
    });
    assert!(ports[0] != ports[1] && ports[1] != ports[2], "{ports:?}");
}
