//! Tests with a real CFSSL as external CA.

use std::time::{Duration, SystemTime};

use orch_core::objects::Cluster;
use orch_core::objects::cluster::RootCa;
use orch_core::objects::node::Role;

use super::ca::{CertificateAuthority, new_root};
use super::credentials::{Credentials, NodeKey};
use super::fixtures::{Cfssl, cluster, identity, member, shake, signing as config};
use super::{rotation, signing};

const BOTH: &[&str] = &["digital signature", "server auth", "client auth"];
const HOURS: u32 = 2160;

fn authority() -> RootCa {
    new_root(SystemTime::now()).unwrap()
}

/// An authority as a cluster stores it that does not have the key.
fn without_key(root: &RootCa) -> RootCa {
    RootCa {
        key_pem: None,
        ..root.clone()
    }
}

/// A cluster with an authority of its own, and its manager.
fn own_cluster() -> (Cluster, Credentials) {
    let root = authority();
    let manager = member(&CertificateAuthority::open(&root).unwrap(), 1);
    (cluster(root), manager)
}

/// Issues a node's credentials, by the authority that signs in the cluster.
async fn certify(cluster: &Cluster, node: u128, role: Role, asking: &Credentials) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let request = key.request().unwrap();
    let issued = signing::sign(cluster, &request, &identity(node, role), Some(asking)).await;
    let credentials = Credentials::new(&key, issued.unwrap()).unwrap();
    assert_eq!(*credentials.identity(), identity(node, role));
    credentials
}

#[tokio::test]
async fn nodes_trust_each_other_during_rotations_to_an_external_ca_and_back() {
    let (mut cluster, manager) = own_cluster();
    let (own, external) = (cluster.root_ca.clone(), authority());
    let cfssl = Cfssl::start(&external, &[&own, &external], &config(BOTH, HOURS, true));
    cluster.spec.external_cas = vec![cfssl.named.clone()];
    let begun = rotation::prepare(&cluster, without_key(&external), &manager).await;
    cluster.rotation = Some(begun.unwrap());
    let renewed = certify(&cluster, 1, Role::Manager, &manager).await;
    let worker = certify(&cluster, 2, Role::Worker, &renewed).await;
    for (client, server) in [
        (&manager, &renewed),
        (&renewed, &manager),
        (&worker, &manager),
    ] {
        assert_eq!(shake(client, server), Ok(()));
    }

    // The rotation is complete.
    cluster.root_ca = cluster.rotation.take().unwrap().root_ca;
    let manager = certify(&cluster, 1, Role::Manager, &renewed).await;
    assert_eq!(manager.roots().len(), 1);
    assert_eq!(shake(&worker, &manager), Ok(()));
    let next = authority();
    let begun = rotation::prepare(&cluster, next, &manager).await.unwrap();
    cluster.rotation = Some(begun);
    let renewed = certify(&cluster, 1, Role::Manager, &manager).await;
    for (client, server) in [
        (&manager, &renewed),
        (&renewed, &manager),
        (&worker, &renewed),
    ] {
        assert_eq!(shake(client, server), Ok(()));
    }
}

#[tokio::test]
async fn unsuitable_external_ca_is_refused_with_a_reason() {
    let (mut cluster, manager) = own_cluster();
    let (own, external, other) = (cluster.root_ca.clone(), authority(), authority());
    let clients = [&own, &external];
    let cases = [
        (
            &external,
            &clients[..],
            config(BOTH, 8760, false),
            "this swarm allows 2160 h",
        ),
        (
            &external,
            &clients[..],
            config(&BOTH[..2], HOURS, false),
            "do not trust",
        ),
        (
            &other,
            &clients[..],
            config(BOTH, HOURS, false),
            "it cannot be trusted",
        ),
        (
            &external,
            &clients[1..],
            config(BOTH, HOURS, false),
            "did not sign",
        ),
    ];
    let mut named = Vec::new();
    for (root, clients, config, reason) in cases {
        let cfssl = Cfssl::start(root, clients, &config);
        let mut named_so = cfssl.named.clone();
        named_so.certificate_pem = Some(external.certificate_pem.clone());
        named.push(named_so.clone());
        cluster.spec.external_cas = vec![named_so];
        let refused = rotation::prepare(&cluster, without_key(&external), &manager).await;
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.starts_with("there must be at least one valid"),
            "{refused}"
        );
        assert!(refused.contains(reason), "{reason}: {refused}");
    }
    // Servers that do not answer are skipped: those before this one have stopped.
    let cfssl = Cfssl::start(&external, &clients, &config(BOTH, HOURS, false));
    named.push(cfssl.named.clone());
    cluster.spec.external_cas = named;
    let begun = rotation::prepare(&cluster, without_key(&external), &manager).await;
    begun.unwrap();

    // This one signs no authorities, and no external CA can cross-sign another external one.
    cluster.root_ca = without_key(&external);
    let refused = rotation::prepare(&cluster, authority(), &manager).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("current CA certificate"), "{refused}");
    let refused = rotation::prepare(&cluster, without_key(&other), &manager).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("is not supported"), "{refused}");
}

#[tokio::test]
async fn one_hour_certificate_of_an_external_ca_is_usable_for_more_than_20_minutes() {
    let (mut cluster, manager) = own_cluster();
    let own = cluster.root_ca.clone();
    let cfssl = Cfssl::start(&own, &[&own], &config(BOTH, 1, false));
    cluster.spec.external_cas = vec![cfssl.named.clone()];
    let lifetime = certify(&cluster, 1, Role::Manager, &manager)
        .await
        .lifetime()
        .unwrap();
    let left = lifetime.end.duration_since(lifetime.start).unwrap();
    assert!(left > Duration::from_secs(20 * 60), "{left:?}");
}
