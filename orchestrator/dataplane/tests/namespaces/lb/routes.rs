//! The ports of a gateway by which the HTTP proxy reaches services in other networks.

use std::io::ErrorKind;

use orch_core::networking::network::{Backend, Frontend, Pool};
use orch_core::objects::encryption::Encryption;

use crate::cluster::{Cluster, PORT};
use crate::encryption::expect_sessions;
use crate::lab::{Lab, TWIN_VNI, VNI, overlay};
use crate::sockets::{Server, connect, greeting, talk};

const ROUTED: u16 = 20_000;

#[test]
fn only_the_proxy_reaches_a_routed_port_and_keeps_its_connection_when_the_route_goes() {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (proxy, near, far) = (
        one.container_on(TWIN_VNI, 9),
        one.container(2),
        two.container(3),
    );
    let _servers = [&near, &far].map(|task| Server::start(&task.namespace, "web", PORT));
    let mut cluster = Cluster::with_tasks(&lab, &[&proxy, &near, &far]);
    cluster
        .internal()
        .encryption(Encryption::Encrypted)
        .keys()
        .apply();
    expect_sessions(&lab);
    let frontend = Frontend::Route {
        vni: TWIN_VNI,
        address: overlay(1),
        port: ROUTED,
    };
    for address in [near.address, far.address, far.address_v6] {
        let backends = [Backend {
            vni: VNI,
            address,
            port: Some(PORT),
        }]
        .into();
        cluster.desired().frontends.insert(
            frontend,
            Pool {
                backends,
                ..Pool::default()
            },
        );
        cluster.apply();
        let stream = connect(&proxy.namespace, overlay(1), ROUTED).unwrap();
        let seen = greeting(&stream);
        assert!(
            address.is_ipv6() || seen == format!("web {}", one.address),
            "{seen}"
        );
        for (client, port) in [
            (&proxy.namespace, PORT),
            (&near.namespace, ROUTED),
            (&one.namespace, ROUTED),
        ] {
            let refused = connect(client, overlay(1), port).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        }
        cluster.desired().frontends.remove(&frontend);
        cluster.apply();
        talk(&stream, "still there");
    }
}
