//! Tests that all nodes accept each other's certificates during rotations, with all events in any
//! order.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::base::ids::NodeId;
use crate::control::{self, NewSecrets};
use crate::objects::cluster::{ExternalCa, JoinTokens, RootCa, Rotation};
use crate::objects::node::{Availability, Role};
use crate::testing::fixture::Bench;

const NODES: u8 = 4;

/// What a node has: the issuer of its certificate and its trusted roots, and the root that
/// cross-signed its authority, if that certificate is sent too.
#[derive(Debug, Clone, Default)]
struct Held {
    tls: TlsInfo,
    cross_signed_by: Option<Fingerprint>,
}

impl Held {
    /// Whether TLS accepts the other node's certificate.
    fn believes(&self, other: &Self) -> bool {
        let shown = [other.tls.issuer.as_ref(), other.cross_signed_by.as_ref()];
        let mut shown = shown.into_iter().flatten();
        shown.any(|root| self.tls.roots.contains(root))
    }
}

/// A cluster in which fingerprints stand for certificates.
struct World {
    bench: Bench,
    held: BTreeMap<NodeId, Held>,
    /// What each node was sent last, which may be outdated.
    last_sent: BTreeMap<NodeId, Trust>,
    made: u64,
}

fn root_ca(name: &str) -> RootCa {
    RootCa {
        certificate_pem: name.to_owned(),
        key_pem: None,
    }
}

fn tokens(of: &str) -> JoinTokens {
    JoinTokens {
        worker: format!("{of}-worker"),
        manager: format!("{of}-manager"),
    }
}

impl World {
    fn new() -> Self {
        let mut bench = Bench::with_nodes(NODES);
        let found = |tx: &mut Tx<'_>| {
            let mut cluster = Cluster::clone(tx.cluster().unwrap());
            cluster.root_ca = root_ca("first");
            cluster.join_tokens = tokens("first");
            tx.put(cluster);
            Ok(())
        };
        bench.write(found).unwrap();
        let mut world = Self {
            bench,
            held: BTreeMap::new(),
            last_sent: BTreeMap::new(),
            made: 0,
        };
        for index in 0..NODES {
            let node = world.bench.node(index.into());
            world.renew(&node);
            world.report(&node);
        }
        world
    }

    fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(self.bench.state.cluster().unwrap())
    }

    /// Gives a node a certificate, as a manager does on request.
    fn renew(&mut self, node: &NodeId) {
        let roots = for_nodes(&self.bench.state).unwrap().roots;
        let cluster = self.cluster();
        let signed = cluster.rotation.as_ref();
        let held = Held {
            tls: TlsInfo {
                issuer: roots.last().cloned(),
                roots,
                key: None,
            },
            cross_signed_by: signed.map(|_| cluster.root_ca.certificate_pem.clone()),
        };
        self.held.insert(node.clone(), held);
    }

    fn report(&mut self, node: &NodeId) {
        let tls = self.held[node].tls.clone();
        let report = |tx: &mut Tx<'_>| control::report_tls(tx, node, tls);
        self.bench.write(report).unwrap();
    }

    fn send_trust(&mut self, node: &NodeId) {
        let trust = for_nodes(&self.bench.state).unwrap();
        self.last_sent.insert(node.clone(), trust);
    }

    /// Lets a node take its next step.
    fn act(&mut self, node: &NodeId) {
        let Some(trust) = self.last_sent.get(node) else {
            return;
        };
        match next(&self.held[node].tls, &trust.roots) {
            Some(Step::Renew) => self.renew(node),
            Some(Step::Trust) => {
                let roots = trust.roots.clone();
                self.held.get_mut(node).unwrap().tls.roots = roots;
            }
            None => {}
        }
    }

    fn rotate(&mut self, to: &str) {
        let cluster = self.cluster();
        let rotation = Rotation {
            root_ca: root_ca(to),
            fingerprint: to.to_owned(),
            cross_signed_pem: String::new(),
            join_tokens: tokens(to),
        };
        let (version, spec) = (cluster.meta.version, cluster.spec.clone());
        let secrets = NewSecrets {
            rotation: Some(rotation),
            ..NewSecrets::default()
        };
        self.bench
            .write(|tx| control::update_cluster(tx, version, spec, secrets))
            .unwrap();
    }

    fn happen(&mut self, happening: &Happening) {
        let node = |index: &usize| {
            let nodes: Vec<&NodeId> = self.held.keys().collect();
            nodes[index % nodes.len()].clone()
        };
        match happening {
            Happening::Rotate => {
                self.made += 1;
                self.rotate(&format!("root{}", self.made));
            }
            Happening::GoBack => self.rotate(&self.cluster().root_ca.certificate_pem),
            Happening::SendTrust(index) => self.send_trust(&node(index)),
            Happening::Act(index) => self.act(&node(index)),
            Happening::RenewInTime(index) => self.renew(&node(index)),
            Happening::Report(index) => self.report(&node(index)),
            Happening::Decide => drop(self.bench.step()),
            Happening::Join => {
                let joined = NodeId::from_random(1000 + self.held.len() as u128);
                let admit = |tx: &mut Tx<'_>| {
                    control::admit_node(tx, &joined, Role::Worker, Availability::Active)?;
                    let description = Default::default();
                    control::open_session(
                        tx,
                        &joined,
                        description,
                        crate::testing::fixture::underlay(99),
                    )
                };
                self.bench.write(admit).unwrap();
                self.renew(&joined);
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        for (one, a) in &self.held {
            for (other, b) in &self.held {
                if !a.believes(b) {
                    return Err(format!("{one} {a:?} does not believe {other} {b:?}"));
                }
            }
        }
        Ok(())
    }

    /// Lets all nodes take their steps until there are none.
    fn settle(&mut self) {
        let nodes: Vec<NodeId> = self.held.keys().cloned().collect();
        for _ in 0..3 {
            for node in &nodes {
                self.send_trust(node);
                self.act(node);
                self.report(node);
                self.bench.step();
            }
        }
    }
}

#[derive(Debug, Clone)]
enum Happening {
    Rotate,
    GoBack,
    SendTrust(usize),
    Act(usize),
    RenewInTime(usize),
    Report(usize),
    Decide,
    Join,
}

fn happening() -> impl Strategy<Value = Happening> {
    use Happening as H;
    let node = || any::<usize>();
    prop_oneof![
        2 => Just(H::Rotate),
        1 => Just(H::GoBack),
        1 => Just(H::Join),
        12 => node().prop_map(H::SendTrust),
        12 => node().prop_map(H::Act),
        2 => node().prop_map(H::RenewInTime),
        12 => node().prop_map(H::Report),
        12 => Just(H::Decide),
    ]
}

proptest! {
    #[test]
    fn nodes_trust_each_other_at_every_moment_of_a_rotation(
        happenings in proptest::collection::vec(happening(), 0..150)
    ) {
        let mut world = World::new();
        for happening in &happenings {
            world.happen(happening);
            prop_assert_eq!(world.check(), Ok(()));
        }
        world.settle();
        prop_assert_eq!(world.check(), Ok(()));
        let cluster = world.cluster();
        prop_assert_eq!(&cluster.rotation, &None);
        let root = &cluster.root_ca.certificate_pem;
        prop_assert_eq!(&cluster.join_tokens, &tokens(root));
        for held in world.held.values() {
            prop_assert_eq!(&held.tls.roots, &vec![root.clone()]);
            prop_assert_eq!(held.tls.issuer.as_ref(), Some(root));
        }
    }
}

#[test]
fn new_authority_takes_over_only_when_every_node_has_its_certificate() {
    let mut world = World::new();
    let nodes: Vec<NodeId> = world.held.keys().cloned().collect();
    world.rotate("second");
    for node in &nodes[1..] {
        world.renew(node);
        world.report(node);
        world.bench.step();
    }
    assert_eq!(awaited(&world.bench.state).count(), 1);
    assert_eq!(world.cluster().root_ca, root_ca("first"));
    assert_eq!(world.cluster().join_tokens, tokens("first"));
    world.rotate("third");
    world.renew(&nodes[0]);
    world.report(&nodes[0]);
    world.bench.step();
    assert_eq!(awaited(&world.bench.state).count(), nodes.len() - 1);
    world.settle();
    assert_eq!(world.cluster().root_ca, root_ca("third"));
    assert_eq!(world.cluster().join_tokens, tokens("third"));
}

#[test]
fn external_cas_sign_only_for_the_root_that_they_belong_to() {
    let mut world = World::new();
    let named = |url: &str, root: Option<&str>| ExternalCa {
        url: url.to_owned(),
        certificate_pem: root.map(str::to_owned),
    };
    let name = |tx: &mut Tx<'_>| {
        let mut cluster = Cluster::clone(tx.cluster().unwrap());
        cluster.spec.external_cas = vec![
            named("of the present root", None),
            named("of another", Some("second")),
            named("of another too", Some("second")),
        ];
        tx.put(cluster);
        Ok(())
    };
    world.bench.write(name).unwrap();
    let signing = |world: &World| {
        let cluster = world.cluster();
        let urls = signs_outside(&cluster, wanted(&cluster));
        urls.join(", ")
    };
    assert_eq!(signing(&world), "of the present root");
    world.rotate("second");
    assert_eq!(signing(&world), "of another, of another too");
    world.settle();
    assert_eq!(world.cluster().root_ca, root_ca("second"));
    assert_eq!(signing(&world), "of another, of another too");
    world.rotate("third");
    world.settle();
    assert_eq!(signing(&world), "");
}

#[test]
fn join_tokens_stay_when_only_the_key_of_a_root_is_added() {
    let mut world = World::new();
    let cluster = world.cluster();
    let rotation = Rotation {
        root_ca: RootCa {
            key_pem: Some("key".to_owned()),
            ..cluster.root_ca.clone()
        },
        fingerprint: "first".to_owned(),
        cross_signed_pem: String::new(),
        join_tokens: tokens("new"),
    };
    let secrets = NewSecrets {
        rotation: Some(rotation),
        ..NewSecrets::default()
    };
    let (version, spec) = (cluster.meta.version, cluster.spec.clone());
    let update = |tx: &mut Tx<'_>| control::update_cluster(tx, version, spec, secrets);
    world.bench.write(update).unwrap();
    world.bench.step();
    let cluster = world.cluster();
    assert_eq!(cluster.rotation, None);
    assert_eq!(cluster.root_ca.key_pem.as_deref(), Some("key"));
    assert_eq!(cluster.join_tokens, tokens("first"));
}
